package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// gatewayFiles writes two rule files and a secret. It returns a function that splits a command line, in which @ is
// their directory.
func gatewayFiles(t *testing.T) func(line string) []string {
	dir := t.TempDir() + string(filepath.Separator)
	for name, text := range map[string]string{
		"a":      "rules: [{path: /login, access: public}, {host: bank.example, path: /loans, audience: bank}]",
		"b":      "rules: [{path: /orgs/:id, methods: POST, claims: {role: [admin, owner]}}]",
		"c":      "rules: [{path: /admin, grace: never}, {path: /graphql, grace: all}]",
		"d":      "rules: [{path: /, headers: {X-Auth-Grace: days}}]",
		"recent": "rules: [{path: /, recent: 1h}, {path: /keys, recent: 5 min, bound: true}]",
		"secret": "\ufeffsixteen-characters\r\n",
	} {
		if err := os.WriteFile(dir+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return func(line string) (args []string) {
		for arg := range strings.FieldsSeq(line) {
			args = append(args, strings.ReplaceAll(arg, "@", dir))
		}
		return args
	}
}

func TestGatewaySettingsAreExplainedOffline(t *testing.T) {
	args := gatewayFiles(t)
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"rules --rules @a --rules @b https://a/login?x", 0, "access: public"},
		{"rules --rules @a,@b https://a/orgs/7 --method post", 0, `role is "admin" or "owner"`},
		{"rules --rules @b /orgs/7", 0, "No rule applies"},
		{"rules --rules @a https://bank.example/loans/.. --json", 0, `"refused"`},
		{"rules --rules @a", 0, "rule 2: bank.example/loans"},
		{"rules --rules @a /loans", 2, "https://HOST/loans"},
		{"rules --rules @c /admin/x", 0, "\ngrace: never"},
		{"rules --rules @c", 0, "/graphql\n  grace: all"},
		{"rules --rules @recent /keys", 0, "\nrecent: 5m\nbound: true\n"},
		{"rules --rules @recent", 0, "\n  recent: 5m\n  bound: true\n"},
		{"rules --rules @recent /a --json", 0, `"recentSeconds"`},
		{"gateway --listen 127.0.0.1:0 --rules @c", 2, "grace: all needs --url-from"},
		{"gateway --listen 127.0.0.1:0 --rules @d --grace 5m", 2, "sets X-Auth-Grace itself"},
		{"gateway --listen 127.0.0.1:0 --grace 5m --max-cached 0", 2, "--grace: needs the cache"},
		{"gateway --listen 127.0.0.1:0 --grace 61m", 2, "at most 1h"},
		{"gateway --listen 127.0.0.1:0 --grace=-1s", 2, "--grace"},
		{"dev --listen 127.0.0.1:0 --grace 2h", 2, "at most 1h"},
		{"start @folder --app-api --grace 2h", 2, "at most 1h"},
		{"rules /loans", 2, "--rules"},
		{"gateway --listen 0.0.0.0:0", 2, "--listen-beyond-loopback"},
		{"gateway --listen 127.0.0.1:0 --rules @a", 2, "--url-from"},
		{"gateway --listen 127.0.0.1:0 --cors-origin *", 2, "--cors-origin"},
		{"gateway --listen 127.0.0.1:0 --public-refresh --timeout 2m", 2, "--timeout"},
		{"gateway --listen 127.0.0.1:0 --retryable-token-errors", 2, "needs --public-refresh"},
		{"gateway --listen 127.0.0.1:0 --max-watches 0", 2, "--max-watches"},
		{"gateway --listen 127.0.0.1:0 --max-connections 1", 2, "--max-connections"},
		{"gateway --listen 127.0.0.1:0 --max-cached=-1", 2, "--max-cached"},
		{"gateway --listen 127.0.0.1:0 --cookie-name __Host-a --cookie-domain a.example", 2, "--cookie-name"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
		var out strings.Builder
		code := runWith(ctx, args(c.line), nil, &out, &out, gatewayEnv)
		if code != c.code || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: exit %d: %s", c.line, code, &out)
		}
		cancel()
	}
}

// askGateway returns the status, headers and body of the response to a request for the host "gateway".
func askGateway(ctx context.Context, url, cookie string) string {
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+url, strings.NewReader("token=x"))
	req.Host, req.Close = "gateway:7480", true
	req.Header = http.Header{
		"Cookie": {cookie}, "Origin": {"https://app.example"}, "Content-Type": {"application/x-www-form-urlencoded"},
	}
	req.SetBasicAuth("shop", "sixteen-characters")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return fmt.Sprint(res.Status, res.Header, string(body))
}

func TestTheGatewaysFlagsHaveTheirEffect(t *testing.T) {
	t.Parallel()
	args, cluster := gatewayFiles(t), clienttest.New(t)
	kq := cluster.Client(client.Config{})
	token, err := kq.Issue(t.Context(), "ada", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := kq.RevokeUser(t.Context(), "ada"); err != nil {
		t.Fatal(err)
	}
	at, probes := e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1")
	ctx, stop := context.WithCancel(t.Context())
	var log strings.Builder
	code := make(chan int, 1)
	go func() {
		code <- runWith(ctx, args("gateway --addr "+cluster.Addrs()[0]+" --listen "+at+" --probe-listen "+probes+`
--listen-beyond-loopback --rules @a --rules @b --url-from path --method-from request --json
--cookie-domain shop.example --cookie-path /app --cookie-same-site strict --secret-file @secret
--grace 5m --refresh --retryable-token-errors --cors-origin https://App.example/`), nil, io.Discard, &log, gatewayEnv)
	}()
	testkit.Await(t, "the gateway to be ready", func() bool {
		return runWith(ctx, args("health --addr http://"+probes), nil, io.Discard, io.Discard, noEnv) == 0
	})
	for url, want := range map[string]string{
		at + "/auth/login":     "200 OK",
		at + "/auth/app":       "=; Path=/app; Domain=shop.example; Max-Age=0; HttpOnly; Secure; SameSite=Strict",
		at + "/auth/api":       "Allow-Origin:[https://app.example]",
		at + "/introspect":     `{"active":false}`,
		at + "/token":          `{"error_description":"grant_type: `,
		probes + "/metrics":    "keyquorum_gateway_rules 3",
		probes + "/auth/login": "404 Not Found",
	} {
		if got := askGateway(ctx, url, "__Secure-session="+token.Reveal()); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", url, got, want)
		}
	}
	if err := os.WriteFile(args("@b")[0], []byte("rules: [{path: /login}]"), 0o600); err != nil {
		t.Error(err)
	}
	testkit.Await(t, "a reload", func() bool { return strings.HasPrefix(askGateway(ctx, at+"/auth/login", ""), "401") })
	stop()
	exit := <-code
	first, rest, _ := strings.Cut(log.String(), "\n")
	if exit != 0 || !strings.Contains(first, `"rules":3`) || !strings.Contains(rest, "no TLS") ||
		!strings.Contains(rest, "grace is on") {
		t.Errorf("exit %d: %s", exit, &log)
	}
}
