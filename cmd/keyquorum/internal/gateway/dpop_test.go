package gateway_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/softkey"
)

// logInWithKey begins a session of an app that has a key.
func (r *rig) logInWithKey(key *softkey.Key) string {
	r.Helper()
	kq := r.cluster.Client(client.Config{Audience: "shop"})
	t, err := kq.Issue(r.Context(), "ada", nil, client.WithRefresh(0, 0), client.BindToKey(key.Thumbprint()))
	if err != nil {
		r.Fatal(err)
	}
	return t.RevealRefresh()
}

const noncePattern = `^400 (?s:.*)"error":"use_dpop_nonce"(?s:.*)Dpop-Nonce:\[(.+?)\]`

func TestAProofNamesThePublishedURL(t *testing.T) {
	t.Parallel()
	const published, inner = "https://auth.example/oauth/token", "http://gateway:7480/token"
	r := start(t, "", public, func(c *gateway.Config) { c.OAuthIssuer = "https://auth.example/oauth/" })
	key := softkey.New()
	body := grant + r.logInWithKey(key)
	send := func(at *rig, url, nonce string) string {
		return at.form(inner+"?audience=shop", body, "DPoP", key.DPoP("POST", url, nonce), "Origin", appOrigin,
			"X-Forwarded-Proto", "https", "X-Forwarded-Host", "auth.example")
	}
	first := send(r, published, "")
	r.contains(first, "Access-Control-Expose-Headers:[DPoP-Nonce]", "Access-Control-Allow-Origin:["+appOrigin)
	nonce := r.find(noncePattern, first)
	r.contains(send(r, inner, nonce), "400 ", "invalid_dpop_proof", published)
	direct := r.sibling(public)
	r.contains(send(direct, published, nonce), "400 ", "invalid_dpop_proof", inner)
	r.contains(direct.log.String(), "--oauth-issuer")
	r.lacks(direct.log.String(), nonce, "eyJ")
	r.contains(send(r, published, nonce), "200 ", `"token_type":"Bearer"`)
	r.contains(dump(r.ask("OPTIONS", inner, "", "Origin", appOrigin, "Access-Control-Request-Method", "POST",
		"Access-Control-Request-Headers", "dpop")), "204 ", "Access-Control-Allow-Headers:[dpop]")
}

func TestOnlyTheNonceIsAnErrorThatKeepsALogin(t *testing.T) {
	t.Parallel()
	const url = "http://127.0.0.1:7480/token"
	r := start(t, "", public, retryable)
	key := softkey.New()
	body := grant + r.logInWithKey(key)
	nonce := r.find(noncePattern, r.form(url, body, "DPoP", key.DPoP("POST", url, "")))
	for _, header := range [][]string{
		nil, {"DPoP", ""}, {"DPoP", "\xff.\xff.\xff"}, {"DPoP", strings.Repeat("a", 60<<10)}, {"DPoP", key.DPoP("POST", "https://shop.example/token", nonce)},
	} {
		got := r.form(url, body, header...)
		r.contains(got, "400 ", "DPoP: ")
		r.lacks(got, errorField)
	}
	r.contains(r.form(url, body, "DPoP", key.DPoP("POST", url, nonce)), "200 ")
}

// Some libraries send a proof with every request, and it must do no harm before the cluster's upgrade.
func TestAProofIsIgnoredByAClusterThatCannotBind(t *testing.T) {
	t.Parallel()
	r := start(t, "")
	ada := r.logIn("shop", "ada").RevealRefresh()
	for _, code := range []string{"unimplemented", "failed_precondition", "aborted"} {
		old := start(t, "", public, behind(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if strings.Contains(req.URL.Path, "DeviceService") {
				refusing(code).ServeHTTP(w, req)
			} else {
				r.node().ServeHTTP(w, req)
			}
		})))
		r.contains(old.form("/token", grant+ada, "DPoP", softkey.New().DPoP("POST", "http://127.0.0.1:7480/token", "")), "200 ")
	}
}
