//go:build unix

package lifecycle

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

func TestRelease010NeverRefreshesABoundSession(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	from := released.Get(t, "0.1.0")
	r := &rollout{Cluster: e2e.New(t, 3), t: t}
	last := r.Nodes[2]
	for _, n := range r.Nodes {
		installBinary(n, from.Binary)
	}
	r.Found()
	r.old = startGeneration(t, r.Cluster, from.Version, from.Dir, from.Binary, "--refresh")
	r.current = &generation{binary: testkit.Binary(t), env: r.old.env}
	replace := func(n *e2e.Node) {
		n.Terminate()
		installBinary(n, r.current.binary)
		n.Start()
		n.AwaitReady()
	}

	replace(r.Nodes[0])
	replace(r.Nodes[1])
	for _, leader := range []*e2e.Node{last, r.Nodes[0]} {
		r.handLeadershipTo(leader)
		for _, n := range r.Nodes {
			t.Run("through "+n.Name+" to "+leader.Name, func(t *testing.T) { r.nothingIsBound(t, n) })
		}
	}

	replace(last)
	testkit.Eventually(t, func() error { _, err := r.current.do(t.Context(), "upgrade"); return err })
	for _, n := range r.Nodes {
		testkit.Await(t, n.Name+" to have the new format", func() bool { return n.AwaitReady().GetFormat() >= 3 })
	}
	for kind, bind := range bindings {
		r.oldCallersCannotRefresh(bind(t, r.Client(), kind))
		for way, logOut := range r.oldLogouts() {
			d := bind(t, r.Client(), kind+"-"+way)
			logOut(d.user, d.login)
			if err := d.refresh(t); !errors.Is(err, rpcclient.ErrConflict) {
				t.Errorf("%s: a refresh after the logout: %v", d.user, err)
			}
		}
	}
}

// nothingIsBound logs in through one node of a cluster that cannot bind yet.
func (r *rollout) nothingIsBound(t *testing.T, n *e2e.Node) {
	env := r.Env()
	kq, err := client.New(client.Config{
		Addrs: []string{n.Addr()}, BindSessions: true,
		CAFile: env["KEYQUORUM_TLS_CA"], CertFile: env["KEYQUORUM_TLS_CERT"], KeyFile: env["KEYQUORUM_TLS_KEY"],
	})
	must(t, err)
	defer kq.Close()
	w := httptest.NewRecorder()
	_, err = kq.LoginBrowser(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/login", http.NoBody), "browser")
	must(t, err)
	if w.Header().Get("Secure-Session-Registration") != "" {
		t.Error("a browser is offered a binding")
	}
	_, err = kq.Refresh(t.Context(), refreshTokenIn.FindString(fmt.Sprint(w.Header()["Set-Cookie"])))
	must(t, err)

	thumbprint := softkey.New().Thumbprint()
	_, inGo := kq.Issue(t.Context(), "app", nil, client.WithRefresh(0, 0), client.BindToKey(thumbprint))
	_, typed := r.current.do(t.Context(), "issue", "app", "--refresh", "--dpop-jkt", thumbprint, "--addr", n.Addr())
	for _, err := range []error{inGo, typed} {
		if !strings.Contains(fmt.Sprint(err), "keyquorum upgrade") {
			t.Errorf("a login with a key must fail, and name the command: %v", err)
		}
	}
	if res, err := r.Leader().API().Sessions(t.Context(), &v1.SessionsRequest{User: "app"}); err != nil || len(res.GetSessions()) > 0 {
		t.Errorf("the refused logins have left %v (%v)", res.GetSessions(), err)
	}
}

var refreshTokenIn = regexp.MustCompile(`kqr_[\w-]+`)

// oldCallersCannotRefresh tries each way in which 0.1.0 refreshes. An unbound session proves that the way works.
func (r *rollout) oldCallersCannotRefresh(d *device) {
	header := func(to httpService, name, prefix string) func(string) string {
		return func(token string) string { return r.send(to, name, prefix+token, nil) }
	}
	grant := func(token string) string {
		form := url.Values{
			"grant_type": {"refresh_token"}, "refresh_token": {token}, "client_id": {"shop"}, "client_secret": {gatewaySecret},
		}
		return r.send(r.old.gateway+"/token", "Content-Type", "application/x-www-form-urlencoded", form)
	}
	const cookie, unauthorized = "__Host-refresh=", "401 Unauthorized"
	for way, c := range map[string]struct {
		refresh func(token string) string
		refusal string
	}{
		"the command line":     {r.refreshByOldCommand, "exit status 1"},
		"the client's Refresh": {header(r.old.app+"/refresh", "Authorization", "Bearer "), unauthorized},
		"the client's Require": {header(r.old.app+"/auth", "Cookie", cookie), unauthorized},
		"the gateway's /auth":  {header(r.old.gateway+"/auth", "Cookie", cookie), unauthorized},
		"the gateway's /token": {grant, "invalid_grant"},
	} {
		const accessToken = "eyJhbGci"
		if got := c.refresh(r.logIn("unbound", "1h").RefreshToken); !strings.Contains(got, accessToken) {
			r.t.Errorf("%s does not refresh an unbound session: %s", way, got)
		}
		if got := c.refresh(d.RefreshToken); strings.Contains(got, accessToken) || !strings.Contains(got, c.refusal) {
			r.t.Errorf("%s must refuse the bound session of the %s with %q: %s", way, d.user, c.refusal, got)
		}
		r.oldCallersAccept(d.Token)
		r.check(d.refresh(r.t))
	}
	r.oldCallersAccept(d.Token)
}

func (r *rollout) oldCallersAccept(token string) {
	r.t.Helper()
	r.must(r.old, "verify", token)
	for _, s := range []httpService{r.old.app, r.old.gateway} {
		_, err := s.post(r.t.Context(), "/auth", token, http.StatusOK)
		r.check(err)
	}
}

func (r *rollout) refreshByOldCommand(token string) string {
	out, err := r.old.do(r.t.Context(), "refresh", token)
	return fmt.Sprint(out, err)
}

// send posts a form with one header, and returns the status, the headers and the body as one text.
func (r *rollout) send(to httpService, header, value string, form url.Values) string {
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodPost, string(to), strings.NewReader(form.Encode()))
	r.check(err)
	req.Header.Set(header, value)
	res, err := http.DefaultClient.Do(req)
	r.check(err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	r.check(err)
	return fmt.Sprintln(res.Status, res.Header, string(body))
}
