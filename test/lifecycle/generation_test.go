//go:build unix

package lifecycle

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

const gatewaySecret = "the-secret-of-the-gateway"

// generation is the command line, a gateway and a Go service of one version, all connected to a cluster.
type generation struct {
	binary       string
	env          []string
	app, gateway httpService
}

// startGeneration builds the service that was written against a release with the client in a checkout.
func startGeneration(t *testing.T, c *e2e.Cluster, writtenAgainst, checkout, binary string, gatewayFlags ...string) *generation {
	app := filepath.Join(t.TempDir(), "app")
	source := testkit.Root("test", "lifecycle", "testdata", "app-"+writtenAgainst, "main.go")
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-ldflags", "-s -w", "-o", app, source)
	build.Dir, build.Env = checkout, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the service in %s: %v\n%s", checkout, err, out)
	}
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, n.Addr())
	}
	g := &generation{binary: binary, env: []string{"KEYQUORUM_ADDR=" + strings.Join(addresses, ",")}}
	for name, value := range c.Env() {
		g.env = append(g.env, name+"="+value)
	}
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(gatewaySecret), 0o600); err != nil {
		t.Fatal(err)
	}
	gateway := slices.Concat([]string{"gateway", "--secret-file", secret}, gatewayFlags, []string{"--listen"})
	g.app, g.gateway = g.serve(t, app), g.serve(t, binary, gateway...)
	return g
}

// serve runs a program until the test ends, with a free address as its last argument.
func (g *generation) serve(t *testing.T, program string, args ...string) httpService {
	address := e2e.FreeAddress("127.0.0.1")
	cmd := exec.Command(program, append(args, address)...)
	cmd.Env, cmd.Stderr = g.env, t.Output()
	t.Cleanup(process.Launch(t, cmd, syscall.SIGKILL).Kill)
	s := httpService("http://" + address)
	testkit.Await(t, program+" to listen", func() bool {
		_, err := s.post(t.Context(), "/auth", "", http.StatusUnauthorized)
		return err == nil
	})
	return s
}

// do runs the command line, and returns its standard output.
func (g *generation) do(ctx context.Context, args ...string) (string, error) {
	var complaint strings.Builder
	cmd := exec.CommandContext(ctx, g.binary, args...)
	cmd.Env, cmd.Stderr = g.env, &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s%s", g.binary, args[0], err, out, &complaint)
	}
	return strings.TrimSpace(string(out)), nil
}

// httpService is the URL of a gateway, or of a service in testdata.
type httpService string

// do gives a service in testdata the arguments that the command line takes.
func (s httpService) do(ctx context.Context, args ...string) (string, error) {
	return s.post(ctx, "/"+strings.Join(args, "/"), "", http.StatusOK)
}

func (s httpService) post(ctx context.Context, path, token string, want int) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, string(s)+path, http.NoBody)
	if err != nil {
		return "", err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if res.StatusCode != want {
		return "", fmt.Errorf("%s: status %d, want %d: %s", req.URL, res.StatusCode, want, body)
	}
	return string(body), err
}
