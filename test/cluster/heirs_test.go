package cluster_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// dueToken returns a cached token that the next request refreshes early. The front cannot verify new tokens into its cache from then on.
func (f *front) dueToken(user string) *client.Token {
	token := f.login(user, "phone", client.WithTTL(2*graceLength))
	time.Sleep(graceLength + 2*time.Second)
	f.intercept("/VerifyBatch", http.StatusServiceUnavailable, cutOffError)
	return token
}

// heirOf refreshes a token early, and returns a request with the new one.
func (f *front) heirOf(token *client.Token) *http.Request {
	f.t.Helper()
	_, w := serveGuarded(f.Require, f.request(http.MethodGet, token))
	cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie"))
	if succeed(f.t, err); cookie.Value == "" || cookie.Value == token.Reveal() {
		f.t.Fatal("there is no new access cookie")
	}
	r := f.request(http.MethodGet)
	r.AddCookie(cookie)
	return r
}

func TestAnEarlyRefreshRevivesNoLogoutThatOvertakesItsResponse(t *testing.T) {
	var other *service
	overtake := func(cfg *client.Config) {
		next := cfg.WrapTransport(nil)
		cfg.WrapTransport = func(http.RoundTripper) http.RoundTripper {
			return roundTrip(func(r *http.Request) (*http.Response, error) {
				res, err := next.RoundTrip(r)
				if err == nil && strings.HasSuffix(r.URL.Path, "/Refresh") {
					err = other.RevokeUser(r.Context(), "ada")
				}
				return res, err
			})
		}
	}
	inFront(t, func(t *testing.T, f *front) {
		other = newService(t, f.c, "other")
		heir := f.heirOf(f.dueToken("ada"))
		f.cutOff()
		if got, _ := serveGuarded(f.Require, heir); got != unavailable {
			t.Errorf("the new token got %s", got)
		}
	}, overtake)
}

// The cache drops verdicts by their keys, so it could not drop this one when a node refuses the token.
func TestATokenInheritsNoVerdictOnAnotherKey(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		old := f.dueToken("ada")
		_, err := f.c.Leader().Node().Services.Sessions.Rotate(cluster.As(t.Context()), &v1.RotateRequest{User: "ada", Session: "phone"})
		succeed(t, err)
		heir := f.heirOf(old)
		f.cutOff()
		f.expect(marked, "the old token", old)
		if got, _ := serveGuarded(f.Require, heir); got != unavailable {
			t.Errorf("the new token got %s", got)
		}
	})
}
