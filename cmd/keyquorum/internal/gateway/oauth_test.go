package gateway_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// post sends a token to an OAuth endpoint, and returns the status and the body.
func (r *rig) post(url, token string) string {
	res := r.ask("POST", url, "token="+token,
		"Content-Type", "application/x-www-form-urlencoded", "Authorization", "Bearer "+secret)
	return fmt.Sprint(res.Code, " ", res.Body)
}

func TestIntrospectionIsForOneAudienceAndKeepsClaims(t *testing.T) {
	t.Parallel()
	r := start(t, shopRules)
	shop, bank := r.issue("shop", "7", map[string]string{"username": "ada"}), r.issue("bank", "eve", nil)
	r.contains(r.post("/introspect", shop), `"active":true`, `"username":"ada"`, `"sub":"7"`)
	r.contains(r.post("/introspect", bank), `200 {"active":false}`)
	r.contains(r.post("/introspect", r.issue("", "eve", nil)), `200 {"active":false}`)
	r.contains(r.post("/introspect?audience=bank", bank), `"active":true`, `"username":"eve"`)
	r.contains(r.post("/introspect?audience=bank", shop), `200 {"active":false}`)
	r.contains(r.post("/introspect?audience=other", shop), "400 ")
	r.contains(r.post("/introspect", shop+"&audience=bank"), `200 {"active":false}`)
	r.contains(r.post("/introspect?aud=bank", shop), `200 {"active":false}`)
	r.contains(r.post("/introspect?audience=bank", bank+"&audience=bank"), `"active":true`)
	r.contains(r.post("/introspect?audience=shop&audience=bank", shop), "400 ", "audience: ")
	r.contains(r.post("/introspect?audience=", shop), "400 ", "audience: ")
	r.contains(r.post("/revoke", shop+"&token="+bank), "400 ")
	r.contains(r.post("/token", shop), "400 ", "unsupported_grant_type")
}

func TestARevocationThatEndsNothingIsLogged(t *testing.T) {
	t.Parallel()
	r := start(t, "")
	token := r.issue("shop", "ada", nil)
	if r.contains(r.post("/revoke", token), "200 "); strings.Contains(r.log.String(), "ended no session") {
		t.Errorf("a revocation that ended a session is logged: %s", &r.log)
	}
	for shown, note := range map[string]string{
		token: "revoke the newest token", "x": "the token is malformed", "%FF": "not UTF-8",
	} {
		r.contains(r.post("/revoke", shown), "200 ")
		r.contains(r.log.String(), "a revocation ended no session", note)
	}
	if r.contains(r.log.String(), "claimed_user=ada"); strings.Contains(r.log.String(), token) {
		t.Error("the log has the token")
	}
}

// refusing is a node that refuses every call with a Connect code.
func refusing(code string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, `{"code":%q}`, code)
	}
}

// behind makes the gateway call a handler in place of the cluster.
func behind(t *testing.T, handler http.Handler) func(*gateway.Config) {
	t.Helper()
	node := httptest.NewUnstartedServer(handler)
	node.Config.Protocols = new(http.Protocols)
	node.Config.Protocols.SetHTTP1(true)
	node.Config.Protocols.SetUnencryptedHTTP2(true)
	node.Start()
	t.Cleanup(node.Close)
	return func(c *gateway.Config) { c.Client.Addrs = []string{node.URL} }
}

func TestErrorsThatLastAreNotRetryable(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]string{
		"permission_denied": `403 {"error":"unauthorized_client"`, "unauthenticated": `500 {"error":"server_error"`,
	} {
		r := start(t, "", behind(t, refusing(code)))
		token := r.issue("shop", "ada", nil)
		r.contains(r.post("/revoke", token), want)
		r.contains(r.post("/introspect", token), want)
	}
}

const systemPython = "/usr/bin/python3"

func needAuthlib(t *testing.T) {
	t.Helper()
	testkit.Full(t)
	err := exec.CommandContext(t.Context(), systemPython, "-c", "import authlib, requests").Run()
	if err != nil && os.Getenv("CI") == "" {
		t.Skip("needs python3-authlib and python3-requests")
	}
}

func TestAuthlibAcceptsTheMetadata(t *testing.T) {
	t.Parallel()
	python := func(code string) *exec.Cmd { return exec.CommandContext(t.Context(), systemPython, "-c", code) }
	needAuthlib(t)
	for host, issuer := range map[string]string{"localhost:7480": "", "gateway:7480": "https://auth.example/"} {
		r := start(t, "", func(c *gateway.Config) { c.OAuthIssuer, c.AnyHost = issuer, true })
		validate := python(`import json, sys
from authlib.oauth2.rfc8414 import AuthorizationServerMetadata
AuthorizationServerMetadata(json.load(sys.stdin)).validate()`)
		validate.Stdin = r.ask("GET", "http://"+host+"/.well-known/oauth-authorization-server", "").Body
		if out, err := validate.CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", host, err, out)
		}
	}
}
