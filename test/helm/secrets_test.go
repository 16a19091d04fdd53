package helm

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// kubectl is a shell function that stores the files of "kubectl -n auth create secret generic NAME --from-file=...".
const kubectl = `kubectl() {
  [[ "${*:1:5}" == "-n auth create secret generic" ]]
  mkdir "$SECRETS/$6"
  for flag in "${@:7}"; do cp "${flag#--from-file=}" "$SECRETS/$6"; done
}
`

// createSecrets runs the manual's commands that create the Secrets, and returns the folder with the CA.
func createSecrets(t *testing.T, secrets string) string {
	t.Helper()
	commands := testkit.ReadPage(t, "docs/operating/kubernetes.md").Code(t, "2. Create the Secrets", "sh")[0]
	shell := exec.CommandContext(t.Context(), "bash", "-euc", kubectl+commands)
	shell.Dir, shell.Env = t.TempDir(), []string{"PATH=" + filepath.Dir(testkit.Binary(t)) + ":" + os.Getenv("PATH"), "SECRETS=" + secrets}
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("the manual's commands: %v: %s", err, out)
	}
	return filepath.Join(shell.Dir, "cluster", "root")
}

// lifetime returns how long a Certificate is valid: 90 days unless it says otherwise.
func (c *certificate) lifetime() time.Duration {
	return cmp.Or(c.Spec.Duration.Duration, 90*24*time.Hour)
}

// issue writes the Secret of a Certificate as a CA issuer does: with the names and usages that it asks for.
func issue(t *testing.T, c *certificate, caDir, secrets string) {
	t.Helper()
	ca, err := tls.LoadX509KeyPair(filepath.Join(caDir, "ca.crt"), filepath.Join(caDir, "ca.key"))
	must(t, err)
	now := time.Now()
	template := &x509.Certificate{DNSNames: c.Spec.DNSNames, NotBefore: now, NotAfter: now.Add(c.lifetime())}
	for _, text := range c.Spec.URIs {
		uri, err := url.Parse(text)
		must(t, err)
		template.URIs = append(template.URIs, uri)
	}
	for _, usage := range c.Spec.Usages {
		switch usage {
		case "digital signature":
			template.KeyUsage = x509.KeyUsageDigitalSignature
		case "client auth":
			template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
		case "server auth":
			template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		default:
			t.Fatalf("%s: unknown usage %q", c.Name, usage)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	leaf, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	must(t, err)
	private, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	dir := filepath.Join(secrets, c.Spec.SecretName)
	must(t, os.Mkdir(dir, 0o700))
	for name, block := range map[string]*pem.Block{
		"ca.crt":  {Type: "CERTIFICATE", Bytes: ca.Leaf.Raw},
		"tls.crt": {Type: "CERTIFICATE", Bytes: leaf},
		"tls.key": {Type: "EC PRIVATE KEY", Bytes: private},
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600))
	}
}
