package browser

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// nginx passes everything on, so the package serves the two paths and sends the redirects.
func TestBoundSessionsWithNginxAndDjango(t *testing.T) { testBinding(t, &djangoSite{}) }

// With the documented configuration, the gateway does both, and Django logs in and out.
func TestBoundSessionsWithForwardAuthAndDjango(t *testing.T) {
	if !testkit.ByLevel(false, false, true) {
		t.Skip("only with KQ_TESTS=deep")
	}
	testBinding(t, &djangoSite{forwardAuth: true})
}

// djangoSite is testdata/django_site.py behind nginx.
type djangoSite struct {
	forwardAuth bool
	django      string // its address
}

func (s *djangoSite) serve(t *testing.T, c *e2e.Cluster) string {
	s.django = e2e.FreeAddress("127.0.0.1")
	front, gateway, api := e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1")
	secret := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(secret, []byte(rand.Text()), 0o600))
	cmd := process.Command(testkit.Binary(t), "gateway", "--bind-sessions", "--listen", gateway, "--app-listen", api, "--app-secret-file", secret)
	cmd.Env = append(cmd.Env, c.Environ()...)
	config := fmt.Sprintf("server { listen %s; location / { proxy_pass http://%s; proxy_set_header Host $http_host; } }", front, s.django)
	if s.forwardAuth {
		cmd.Args = append(cmd.Args, "--refresh", "--rules", "testdata/django_rules.yaml",
			"--url-from", "x-forwarded-uri", "--method-from", "x-forwarded-method")
		config = documentedNginx(t, front, "localhost", gateway, s.django)
	}
	process.Start(t, cmd).AwaitPort(api)

	_, port, _ := net.SplitHostPort(s.django)
	cmd = process.Command(testkit.Program(t, "/usr/bin/python3"), "-B", testkit.Root("test/browser/testdata/django_site.py"), port)
	cmd.Dir = t.TempDir()
	cmd.Env = append(cmd.Env, "KEYQUORUM_APP_URL=http://"+api, "KEYQUORUM_APP_SECRET_FILE="+secret,
		"PYTHONPATH="+testkit.Root("client/python/src")+":"+testkit.Root("client/python/tests/conformance"))
	process.Start(t, cmd).AwaitPort(s.django)
	startNginx(t, front, config)
	return front
}

// setRole asks Django, which has a claim of its own to keep.
func (s *djangoSite) setRole(t *testing.T, _ *e2e.Cluster, role string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.django+"/role?role="+role, nil)
	must(t, err)
	res, err := http.DefaultClient.Do(r)
	must(t, err)
	if res.Body.Close(); res.StatusCode != http.StatusOK {
		t.Fatal("setting the role:", res.Status)
	}
}
