package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// stopAt collects output, and ends a command when a text has come.
type stopAt struct {
	strings.Builder
	text string
	stop func()
}

func (w *stopAt) Write(b []byte) (int, error) {
	if strings.Contains(string(b), w.text) {
		w.stop()
	}
	return w.Builder.Write(b)
}

func TestAuditFollowResumesAtItsCursor(t *testing.T) {
	t.Parallel()
	node, _ := startDev(t)
	sh, file := at(t, node), filepath.Join(t.TempDir(), "cursor")
	var all string
	for _, user := range []string{"ada", "bob", "eve"} {
		sh.must(0, "revoke", user, "--timeout", "2m")
		ctx, cancel := context.WithTimeout(t.Context(), 3*testkit.Timeout)
		out := &stopAt{text: "REVOKED  " + user, stop: cancel}
		code := runWith(ctx, []string{"audit", "--follow", "--cursor-file", file, "--addr", node}, nil, out, t.Output(), noEnv)
		if cancel(); code != 0 {
			t.Fatalf("exit %d", code)
		}
		all += out.String()
	}
	if want := sh.must(0, "audit", "--from", "1", "--timeout", "2m").out; !strings.HasPrefix(want, all) || !strings.Contains(all, "REVOKED  eve") {
		t.Errorf("three runs printed\n%s\nwant\n%s", all, want)
	}
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	wants(t, sh.must(2, "audit", "--follow", "--cursor-file", file).errors, "is not a cursor")
	wants(t, sh.must(2, "audit", "--cursor-file", file).errors, "needs --follow")
	wants(t, sh.must(1, "audit", "--follow", "--cursor-file", filepath.Join(file+"s", "c")).errors, "--cursor-file")
}

func TestConsoleFindsAUserBehindOtherLogins(t *testing.T) {
	t.Parallel()
	node, _ := startDev(t)
	sh := at(t, node)
	raw := strings.TrimSpace(sh.must(0, "issue", "ada", "--timeout", "2m").out)
	sh.must(0, "revoke", "ada", "--timeout", "2m")
	api, err := rpcclient.New([]string{node}, rpcclient.WithTimeout(3*testkit.Timeout))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	logins := testkit.ByLevel(200, 1100, 1100) // more than the first step of a search
	for i := range logins {                    // two records each
		if _, err := api.Issue(t.Context(), &v1.IssueRequest{User: fmt.Sprint("user", i)}); err != nil {
			t.Fatal(err)
		}
	}
	u := openConsole(t, "--addr", node)
	u.await("audit", fmt.Sprint("TOKEN_ISSUED user", logins-1))
	wants(t, u.get("user?name=ada"), "REVOKED ada", "KEY_MADE ada")
	wants(t, u.post("token", url.Values{"token": {raw}}), "What may have ended it", "REVOKED ada")
}
