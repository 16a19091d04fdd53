package e2e_test

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/internal/image"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

const keyringPage = "docs/operating/keyring.md"

// vault stands in for a Vault with version 2 of the key-value engine, as its HTTP API is documented. The server that the manual
// names is a standby, which redirects to the active one.
type vault struct {
	// fields has the secret; nil while the Vault is sealed.
	fields atomic.Pointer[map[string]string]
}

func (v *vault) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch fields := v.fields.Load(); {
	case fields == nil:
		http.Error(w, `{"errors":["Vault is sealed"]}`, http.StatusServiceUnavailable)
	case r.Host == "vault.internal:8200":
		w.Header().Set("Location", "https://active.internal:8200"+r.URL.Path)
		w.WriteHeader(http.StatusTemporaryRedirect)
	case r.Header.Get("X-Vault-Token") != "hvs.valid":
		http.Error(w, `{"errors":["permission denied"]}`, http.StatusForbidden)
	case r.Method != http.MethodGet || r.URL.Path != "/v1/secret/data/keyquorum":
		http.Error(w, `{"errors":[]}`, http.StatusNotFound)
	default:
		data, _ := json.Marshal(fields)
		fmt.Fprintf(w, `{"data":{"data":%s,"metadata":{"deletion_time":"","destroyed":false,"version":1}}}`, data)
	}
}

func (v *vault) put(t *testing.T, field, file string) {
	t.Helper()
	v.fields.Store(&map[string]string{field: string(contentOf(t, file))})
}

// bash runs commands as root in the current namespaces.
func bash(t *testing.T, dir, commands string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", commands)
	cmd.Dir, cmd.Env = dir, []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func mustBash(t *testing.T, dir, commands string) string {
	t.Helper()
	out, err := bash(t, dir, commands)
	if err != nil {
		t.Fatalf("%s: %v\n%s", commands, err, out)
	}
	return out
}

// machineWithVault isolates the test on a machine that has the package's user and binary, a Vault, and the manual's token and
// script. Overlays take all changes to the system. It returns a folder to work in.
func machineWithVault(t *testing.T) (v *vault, dir string) {
	t.Helper()
	for _, program := range []string{"bash", "curl", "jq", "useradd"} {
		testkit.Program(t, program)
	}
	binary, ca, dir, layers := testkit.Binary(t), certstest.New(t), t.TempDir(), t.TempDir()
	isolate(t)
	succeed(t, syscall.Mount("tmpfs", layers, "tmpfs", 0, ""))
	t.Cleanup(func() { succeed(t, syscall.Unmount(layers, syscall.MNT_DETACH)) })
	mustBash(t, layers, `for dir in etc usr var; do
		mkdir -m 0755 $dir $dir.work
		mount -t overlay overlay -o lowerdir=/$dir,upperdir=$PWD/$dir,workdir=$PWD/$dir.work /$dir
	done
	rm -rf /etc/keyquorum /var/lib/keyquorum /etc/hosts
	id keyquorum || useradd --system --no-log-init --home-dir /nonexistent keyquorum
	install -d -o keyquorum -g keyquorum -m 0700 /etc/keyquorum /var/lib/keyquorum
	install `+binary+` /usr/bin/keyquorum
	echo 127.0.0.1 localhost vault.internal active.internal > /etc/hosts
	cat `+ca.File+` >> /etc/ssl/certs/ca-certificates.crt`)

	files := ca.Node(t, "vault", "vault.internal", "active.internal")
	pair, err := tls.LoadX509KeyPair(files.Certificate, files.Key)
	succeed(t, err)
	port, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:8200")
	succeed(t, err)
	v = new(vault)
	server := &httptest.Server{Listener: port, Config: &http.Server{Handler: v}, TLS: &tls.Config{Certificates: []tls.Certificate{pair}}}
	server.StartTLS()
	t.Cleanup(server.Close)

	page := testkit.ReadPage(t, keyringPage)
	mustBash(t, dir, "echo hvs.valid > vault-token\n"+page.Code(t, "With the package", "sh")[1])
	succeed(t, os.WriteFile(filepath.Join(dir, "script"), []byte(page.Code(t, "With the package", "text")[0]), 0o600))
	mustBash(t, dir, "install -m 0755 script /etc/keyquorum/fetch-keyring")
	return v, dir
}

// startUnit runs the command of the package's unit as its user, with what systemd makes of ProtectSystem, ProtectHome, PrivateTmp,
// NoNewPrivileges and CapabilityBoundingSet, and without HOME. It has no filter for system calls.
func startUnit(t *testing.T, unit string) *process.Process {
	t.Helper()
	setting := func(name string) string {
		return regexp.MustCompile(`(?m)^` + name + `=(.*)$`).FindStringSubmatch(unit)[1]
	}
	cmd := process.Command(testkit.Program(t, "unshare"), "--mount", "sh", "-ec", fmt.Sprintf(`
		mount --bind /var/lib/%[1]s /var/lib/%[1]s
		for dir in / /etc /usr /var; do mount -o remount,bind,ro $dir; done
		for dir in /home /root; do mount -t tmpfs -o ro,mode=0 tmpfs $dir; done
		mount -t tmpfs tmpfs /tmp
		umask %[2]s
		exec setpriv --reuid %[3]s --regid %[3]s --init-groups --no-new-privs --bounding-set -all --inh-caps -all %[4]s`,
		setting("StateDirectory"), setting("UMask"), setting("User"), setting("ExecStart")))
	cmd.Dir, cmd.Env = "/", []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	return process.Start(t, cmd)
}

func awaitLog(t *testing.T, p *process.Process, text string) {
	t.Helper()
	testkit.Await(t, "the log to say: "+text, func() bool { return strings.Contains(p.Log.String(), text) || p.Ended() })
	if p.Ended() {
		t.Fatalf("it has ended with exit code %d", p.Wait())
	}
}

func TestTheUnitGetsItsKeyringFromVault(t *testing.T) {
	testkit.Program(t, "setpriv")
	unit := string(contentOf(t, testkit.Root("deploy/packages/keyquorum.service")))
	v, dir := machineWithVault(t)
	mustBash(t, dir, `keyquorum setup cluster --node n1=127.0.0.1
		install -o keyquorum -g keyquorum -m 0600 cluster/n1/{keyring,tls.crt,tls.key,ca.crt} /etc/keyquorum`)
	environ := []string{"KEYQUORUM_CONFIG=" + filepath.Join(dir, "cluster", "operator", "client.yaml")}
	keyring := filepath.Join(dir, "cluster", "root", "keyring")
	configure := func(keyring, data string) {
		succeed(t, os.WriteFile("/etc/keyquorum/serve.yaml", []byte("name: n1\ntls-cert: /etc/keyquorum/tls.crt\ntls-key: /etc/keyquorum/tls.key\n"+
			"tls-ca: /etc/keyquorum/ca.crt\ndata-dir: "+data+"\n"+keyring), 0o644))
	}
	configure("keyring: /etc/keyquorum/keyring", "/var/lib/keyquorum")
	node := startUnit(t, unit)
	awaitLog(t, node, "keyquorum starts")
	mustBash(t, dir, environ[0]+" keyquorum init wanted-voters=1")
	reloaded := func(code int, texts ...string) {
		t.Helper()
		hangUp(t, node.PID(), node.Log.String)
		awaitStatus(t, environ, code, texts...)
	}

	// The running node tries its new settings.
	fromVault := testkit.ReadPage(t, keyringPage).Code(t, "With the package", "yaml")[0]
	configure(fromVault, "/var/lib/keyquorum")
	reloaded(1, "DO NOT RESTART", "503")
	v.put(t, "misspelled", keyring)
	reloaded(1, "DO NOT RESTART", "has no field keyring")
	mustBash(t, dir, "keyquorum keyring init foreign")
	v.put(t, "keyring", filepath.Join(dir, "foreign"))
	reloaded(1, "DO NOT RESTART", "would not work: keyring:")
	v.put(t, "keyring", keyring)
	configure(fromVault, "/var/lib/typo")
	reloaded(1, "DO NOT RESTART", "does not run from /var/lib/typo")
	configure(`keyring: "command:/root/fetch-keyring"`, "/var/lib/keyquorum")
	reloaded(1, "DO NOT RESTART", "sandbox", "keyring.md")
	configure(fromVault, "/var/lib/keyquorum")
	succeed(t, os.Remove("/etc/keyquorum/keyring"))
	reloaded(0, "healthy", "keyring-unreadable")

	// A start waits for a sealed Vault.
	node.Terminate()
	v.fields.Store(nil)
	node = startUnit(t, unit)
	awaitLog(t, node, "cannot start yet")
	v.put(t, "keyring", keyring)
	awaitStatus(t, environ, 0, "healthy")

	undo := overwrite(t, "/etc/keyquorum/vault-token", []byte("hvs.expired"))
	reloaded(1, "DO NOT RESTART", "403")
	undo()
	mustBash(t, dir, "keyquorum keyring rotate "+keyring)
	v.put(t, "keyring", keyring)
	reloaded(0, "healthy")
	awaitLog(t, node, "all members hold the newest master key")

	succeed(t, os.Chmod("/var/lib/keyquorum/raft.db", 0o400))
	reloaded(1, "DO NOT RESTART", "raft.db cannot be written to")
}

func TestTheImageGetsItsKeyringFromVault(t *testing.T) {
	name := image.Build(t, fmt.Sprintf("keyquorum-vault-%d", os.Getpid()))
	defer run(t, "docker", "rmi", name)
	v, dir := machineWithVault(t)
	page := testkit.ReadPage(t, keyringPage)
	// The docker daemon does not see the test's mounts, but it sees dir.
	here := strings.NewReplacer("/run/keyquorum", filepath.Join(dir, "keys"))
	fetch := here.Replace(page.Code(t, "With the container image", "sh")[0])
	flag := func(name string) string {
		return here.Replace(regexp.MustCompile("`(" + name + " /[^`]+)`").FindStringSubmatch(page.Prose)[1])
	}
	keyring := filepath.Join(dir, "keyring")
	mustBash(t, dir, "keyquorum keyring init keyring")
	v.put(t, "keyring", keyring)
	mustBash(t, dir, fetch)

	container := strings.Fields(fmt.Sprint("run --rm --name ", name, " --network none --read-only --volume /data ", flag("--volume"), " ", name,
		" serve --insecure --name n1 --data-dir /data --keyring-interval 1s ", flag("--keyring")))
	node := process.Start(t, exec.CommandContext(t.Context(), "docker", container...))
	defer node.Terminate()
	awaitLog(t, node, "keyquorum starts")
	run(t, "docker", "exec", name, "/keyquorum", "init", "--addr", "http://127.0.0.1:7400")

	v.put(t, "misspelled", keyring)
	if out, err := bash(t, dir, fetch); err == nil {
		t.Errorf("it took a secret without a keyring: %s", out)
	}
	mustBash(t, dir, "diff -B keyring keys/keyring >/dev/null; keyquorum keyring rotate keyring")
	v.put(t, "keyring", keyring)
	mustBash(t, dir, fetch)
	awaitLog(t, node, "all members hold the newest master key")
}
