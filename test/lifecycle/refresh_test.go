//go:build unix

package lifecycle

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// login is what "issue --refresh --json" prints.
type login struct{ Token, RefreshToken string }

func parseLogin(t testing.TB, printed string) (l login) {
	t.Helper()
	if err := json.Unmarshal([]byte(printed), &l); err != nil || l.RefreshToken == "" {
		t.Fatalf("no refresh token in %s: %v", printed, err)
	}
	return l
}

func awaitDormant(t testing.TB, c *e2e.Cluster, user string) {
	t.Helper()
	testkit.Await(t, "the session of "+user+" to lose its keys", func() bool {
		res, _ := c.Leader().API().ListSessions(t.Context(), &v1.SessionServiceListRequest{PageSize: 1000})
		return slices.ContainsFunc(res.GetSessions(), func(s *v1.Session) bool {
			return s.GetUser() == user && s.GetKeyId() == ""
		})
	})
}

// features has, for each format, a command for each feature that needs it.
var features = map[int][]string{2: {
	"issue ada --session phone --refresh",
	"issue ada --session laptop --label Laptop",
	`set-claims ada --claims {"role":"admin"}`,
	"revoke ada --except phone",
	"settings max-session=240h",
	"settings sessions-per-user=50",
	"settings adopt-until=" + time.Now().Add(time.Hour).UTC().Format(time.RFC3339),
	"api-token create --ttl 1h --role refresher",
	"api-token create --ttl 1h --role issuer --max-session 24h",
}, 3: {
	"settings refreshes-per-minute=1000",
	"issue eve --refresh --dpop-jkt " + softkey.New().Thumbprint(),
}}

// featuresAfter returns the commands that need a later format than this one.
func featuresAfter(format int) (lines []string) {
	for format++; format <= fsm.NewestFormat; format++ {
		lines = append(lines, features[format]...)
	}
	return lines
}

func (r *rollout) newFeaturesAreRefused() {
	r.t.Helper()
	for _, line := range featuresAfter(r.from.Format) {
		_, err := r.current.do(r.t.Context(), strings.Fields(line)...)
		if err == nil || !strings.Contains(strings.Join(strings.Fields(err.Error()), " "), "keyquorum upgrade") {
			r.t.Errorf("%s must fail, and name the command: %v", line, err)
		}
	}
}

func (r *rollout) newFeaturesWork() {
	for _, line := range featuresAfter(1) {
		r.must(r.current, strings.Fields(line)...)
	}
	if list := r.must(r.old, "sessions", "ada"); !strings.Contains(list, "phone") || strings.Contains(list, "laptop") {
		r.t.Errorf("the old command line lists: %s", list)
	}
	ada := r.logIn("ada", "1h")
	r.expect(ada.Token, http.StatusOK)
	r.must(r.current, "set-claims", "ada", "--claims", `{"role":"demoted"}`)
	r.expect(ada.Token, http.StatusUnauthorized)
	token, err := r.refresh(ada)
	r.check(err)
	r.expect(token, http.StatusOK)
	if said := r.must(r.old, "verify", token); !strings.Contains(said, "demoted") {
		r.t.Errorf("the old command line does not show the new claims: %s", said)
	}
}

// oldCallersRefresh reports whether the release has refresh tokens, so that they work in every phase.
func (r *rollout) oldCallersRefresh() bool { return r.from.Format >= 2 }

// logIn begins a session that can refresh, through a service.
func (s httpService) logIn(ctx context.Context, user string) (l login, err error) {
	body, err := s.do(ctx, "login", user)
	if err != nil {
		return l, err
	}
	err = json.Unmarshal([]byte(body), &l)
	return l, err
}

// refreshEverywhere has the services of both builds refresh a session that is still valid, or else refuse to. It
// returns the newest tokens.
func (r *rollout) refreshEverywhere(ctx context.Context, token string, valid bool) (login, error) {
	newest, status := login{RefreshToken: token}, http.StatusUnauthorized
	if valid {
		status = http.StatusOK
	}
	for _, g := range []*generation{r.old, r.current} {
		body, err := g.app.post(ctx, "/refresh", newest.RefreshToken, status)
		if err != nil {
			return login{}, err
		}
		if !valid {
			continue
		}
		var next login
		if err := json.Unmarshal([]byte(body), &next); err != nil {
			return login{}, err
		}
		newest = login{next.Token, cmp.Or(next.RefreshToken, newest.RefreshToken)}
	}
	return newest, nil
}

// refreshAndLogOut is logInAndOut for a session that can refresh.
func (r *rollout) refreshAndLogOut(ctx context.Context, g *generation, user string) error {
	l, err := g.app.logIn(ctx, user)
	if err != nil {
		return err
	}
	if l, err = r.refreshEverywhere(ctx, l.RefreshToken, true); err != nil {
		return err
	}
	if err := r.authenticate(ctx, l.Token, http.StatusOK); err != nil {
		return err
	}
	if _, err := g.app.do(ctx, "revoke", user); err != nil {
		return err
	}
	_, err = r.refreshEverywhere(ctx, l.RefreshToken, false)
	return errors.Join(err, r.authenticate(ctx, l.Token, http.StatusUnauthorized))
}

// addRefreshSessions has the service of each build begin two sessions that can refresh, and end one of them.
func (r *rollout) addRefreshSessions() {
	for _, g := range []*generation{r.old, r.current} {
		ctx, number := r.t.Context(), strconv.Itoa(len(r.loggedIn))
		stays, err1 := g.app.logIn(ctx, "stays-"+number)
		leaves, err2 := g.app.logIn(ctx, "leaves-"+number)
		_, err3 := g.app.do(ctx, "revoke", "leaves-"+number)
		r.check(errors.Join(err1, err2, err3))
		r.loggedIn, r.loggedOut = append(r.loggedIn, stays.RefreshToken), append(r.loggedOut, leaves.RefreshToken)
	}
}

// checkRefreshSessions checks that the sessions of all phases refresh with their claims, unless they have ended.
func (r *rollout) checkRefreshSessions() {
	for i, token := range r.loggedIn {
		l, err := r.refreshEverywhere(r.t.Context(), token, true)
		r.check(err)
		r.loggedIn[i] = l.RefreshToken
		r.expect(l.Token, http.StatusOK)
		claims, _ := base64.RawURLEncoding.DecodeString(strings.Split(l.Token, ".")[1])
		if !strings.Contains(string(claims), `"role":"admin"`) {
			r.t.Errorf("a refresh gives the claims %s", claims)
		}
	}
	for _, token := range r.loggedOut {
		_, err := r.refreshEverywhere(r.t.Context(), token, false)
		r.check(err)
	}
}

// oldLogouts has each way in which 0.0.2 and later releases can end the session "phone" of a user.
func (r *rollout) oldLogouts() map[string]func(user string, l login) {
	return map[string]func(user string, l login){
		"command": func(user string, _ login) { r.must(r.old, "revoke", user, "--session", "phone") },
		"client": func(user string, _ login) {
			_, err := r.old.app.do(r.t.Context(), "revoke", user, "phone")
			r.check(err)
		},
		"gateway-access":  func(_ string, l login) { r.revokeAtOldGateway(l.Token) },
		"gateway-refresh": func(_ string, l login) { r.revokeAtOldGateway(l.RefreshToken) },
	}
}

// oldCallersLogOut ends an active and a dormant session in each way.
func (r *rollout) oldCallersLogOut() {
	for way, logOut := range r.oldLogouts() {
		active, dormant := r.logIn(way, "1h"), r.logIn(way+"-dormant", "1s")
		r.expect(active.Token, http.StatusOK)
		r.must(r.old, "verify", active.Token)
		awaitDormant(r.t, r.Cluster, way+"-dormant")
		r.must(r.old, "sessions", way+"-dormant")
		for user, l := range map[string]login{way: active, way + "-dormant": dormant} {
			logOut(user, l)
			r.expect(l.Token, http.StatusUnauthorized)
			if _, err := r.refresh(l); !errors.Is(err, rpcclient.ErrConflict) {
				r.t.Errorf("%s: a refresh after the logout: %v", user, err)
			}
		}
	}
}

func (r *rollout) logIn(user, ttl string) login {
	r.t.Helper()
	return parseLogin(r.t, r.must(r.current, "issue", user, "--session=phone", "--refresh", "--json", "--ttl", ttl))
}

func (r *rollout) refresh(l login) (accessToken string, err error) {
	res, err := r.Client().Refresh(r.t.Context(), &v1.RefreshRequest{RefreshToken: l.RefreshToken})
	return res.GetToken(), err
}

func (r *rollout) revokeAtOldGateway(token string) {
	form := url.Values{"token": {token}, "client_id": {"shop"}, "client_secret": {gatewaySecret}}
	res, err := http.PostForm(string(r.old.gateway)+"/revoke", form)
	r.check(err)
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		r.t.Errorf("the old gateway's /revoke: %s", res.Status)
	}
}

func (r *rollout) expect(token string, status int) {
	r.t.Helper()
	r.check(r.authenticate(r.t.Context(), token, status))
}

func (r *rollout) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// logInForWeeks begins sessions that can refresh, and returns them by user.
func (d *disaster) logInForWeeks() map[string]login {
	logins := make(map[string]login)
	for user, ttl := range map[string]string{"active": "1h", "dormant": "5s", "revoked": "1h"} {
		const issue = `keyquorum issue --refresh --json --claims '{"role":"admin"}' --ttl `
		logins[user] = parseLogin(d.t, d.sh(issue+ttl+" "+user))
	}
	d.sh("keyquorum revoke revoked")
	awaitDormant(d.t, d.Cluster, "dormant")
	return logins
}

func (d *disaster) checkRefreshTokens(app *client.Client, logins map[string]login, keepSessions bool) {
	for user, l := range logins {
		switch token, err := app.Refresh(d.t.Context(), l.RefreshToken); {
		case !keepSessions || user == "revoked":
			if !errors.Is(err, client.ErrInvalidToken) {
				d.t.Errorf("the %s session must be gone: %v", user, err)
			}
		case err != nil:
			d.t.Errorf("the %s session: %v", user, err)
		case !strings.Contains(d.sh("keyquorum verify "+token.Reveal()), "admin"):
			d.t.Errorf("the %s session has lost its claims", user)
		}
	}
}
