package oauthclient_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/docs/examples/integrations/oauthclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startGateway returns the URL of a new gateway.
func startGateway(t *testing.T, node, password string) string {
	t.Helper()
	args := []string{"gateway", "--json", "--listen", "127.0.0.1:0", "--addr", node, "--refresh", "--public-refresh"}
	if password != "" {
		file := filepath.Join(t.TempDir(), "secret")
		must(t, os.WriteFile(file, []byte(password), 0o600))
		args[len(args)-1] = "--secret-file=" + file
	}
	cmd := exec.CommandContext(t.Context(), testkit.Binary(t), args...)
	cmd.Env = []string{} // or a warning about a variable could be the first line
	log, err := cmd.StderrPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	var started struct{ At string }
	must(t, json.NewDecoder(log).Decode(&started))
	return "http://" + started.At
}

func TestASourceStaysLoggedInUntilACopyIsUsed(t *testing.T) {
	for name, password := range map[string]string{"public": "", "confidential": "a password + 100% more"} {
		t.Run(name, func(t *testing.T) {
			cluster := clienttest.New(t)
			gateway := startGateway(t, cluster.Addrs()[0], password)
			kq := cluster.Client(client.Config{})
			login, err := kq.Issue(t.Context(), "ada", nil, client.WithRefresh(0, 0))
			must(t, err)
			source := oauthclient.Source(t.Context(), gateway, password, login.RevealRefresh())
			source = oauth2.ReuseTokenSourceWithExpiry(nil, source, time.Hour) // each call refreshes
			held := login.RevealRefresh()
			for _, pause := range []time.Duration{0, 6 * time.Minute, 0, 6 * time.Minute} {
				cluster.Advance(pause)
				token, err := source.Token()
				must(t, err)
				_, err = kq.Verify(t.Context(), token.AccessToken)
				must(t, err)
				if kept := token.RefreshToken == held; kept != (pause == 0) || token.Expiry.IsZero() {
					t.Fatalf("after %v: refresh token kept: %t, expiry %v", pause, kept, token.Expiry)
				}
				held = token.RefreshToken
			}
			copied := oauthclient.Source(t.Context(), gateway, password, login.RevealRefresh())
			for _, ended := range []oauth2.TokenSource{copied, source} {
				if _, err := ended.Token(); !oauthclient.IsLoggedOut(err) {
					t.Errorf("after the copy was used: %v", err)
				}
			}
		})
	}
}
