package gateway

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/token"
)

// appCall is a call of the application API, with the fields of its request. serve responds unless it returns an error.
type appCall struct {
	serve              func(*appRequest) error
	required, optional []string
}

var (
	realmFields   = []string{"audience", "cookieName"} // of every call
	browserFields = []string{"cookie", "authorization", "userAgent", "secureSessionSkipped"}
	loginFields   = slices.Concat(browserFields, []string{"claims", "remember", "idle", "maxAge", "ttl"})
	deviceFields  = []string{"cookie", "secureSessionId", "secureSessionResponse"}

	appCalls = map[string]appCall{
		"/v1/authenticate":       {(*appRequest).authenticate, nil, slices.Concat(browserFields, []string{"url", "grace"})},
		"/v1/demand":             {(*appRequest).demand, []string{"token"}, []string{"maxAge", "bound", "url", "cookie", "grace"}},
		"/v1/device":             {(*appRequest).device, []string{"url", "method"}, deviceFields},
		"/v1/login":              {(*appRequest).login, []string{"user"}, loginFields},
		"/v1/restart-login":      {(*appRequest).restartLogin, []string{"user"}, loginFields},
		"/v1/logout":             {(*appRequest).logout, nil, browserFields},
		"/v1/devices":            {verifying((*appRequest).devices), []string{"token"}, nil},
		"/v1/end-session":        {(*appRequest).endSession, []string{"user", "session"}, nil},
		"/v1/end-other-sessions": {verifying((*appRequest).endOtherSessions), []string{"token"}, nil},
		"/v1/end-all-sessions":   {(*appRequest).endAllSessions, []string{"user"}, nil},
		"/v1/set-claims":         {(*appRequest).setClaims, []string{"user", "claims"}, []string{"session"}},
		"/v1/watch":              {verifying((*appRequest).watch), []string{"token"}, nil},
	}
)

// browserResponse records what the client would have sent to the browser.
type browserResponse struct {
	header http.Header
	status int
	body   []byte
	// err is the reason for a refusal.
	err error
}

func newBrowserResponse() *browserResponse {
	return &browserResponse{header: http.Header{}, status: http.StatusOK}
}

func (b *browserResponse) Header() http.Header    { return b.header }
func (b *browserResponse) WriteHeader(status int) { b.status = status }

func (b *browserResponse) Write(p []byte) (int, error) {
	b.body = append(b.body, p...)
	return len(p), nil
}

// refuseOrRecord is the client's Config.Refuse. An application gets the status that a Go service would.
func (g *Gateway) refuseOrRecord(w http.ResponseWriter, r *http.Request, status int, err error) {
	if b, ok := w.(*browserResponse); ok {
		b.status, b.err = status, err
	} else {
		g.refuse(w, r, status, err)
	}
}

// lines returns the headers as pairs of name and value.
func (b *browserResponse) lines() [][2]string {
	lines := [][2]string{}
	for _, name := range slices.Sorted(maps.Keys(b.header)) {
		for _, value := range b.header[name] {
			lines = append(lines, [2]string{name, value})
		}
	}
	return lines
}

type appUser struct {
	ID         string          `json:"id"`
	Session    string          `json:"session"`
	Claims     json.RawMessage `json:"claims"`
	ExpiresAt  string          `json:"expiresAt"`
	Token      string          `json:"token"`
	InGrace    bool            `json:"inGrace"`
	LoggedInAt *string         `json:"loggedInAt"`
	Bound      bool            `json:"bound"`
}

func newAppUser(v *client.Verified) (*appUser, error) {
	user := &appUser{
		ID: v.User, Session: v.Session, ExpiresAt: timestamp(v.ExpiresAt), Token: v.Reveal(), InGrace: v.InGrace, Bound: v.Bound,
	}
	if !v.LoggedInAt.IsZero() {
		user.LoggedInAt = new(timestamp(v.LoggedInAt))
	}
	return user, v.Claims(&user.Claims)
}

// timestamp leaves out fractions of a second, which not every language can read.
func timestamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

type (
	authentication struct {
		User          *appUser      `json:"user"`
		Refusal       *appRefusal   `json:"refusal"`
		Guest         bool          `json:"guest"`
		NeedsProof    bool          `json:"needsProof"`
		SetCookie     []string      `json:"setCookie"`
		RefreshCookie *timedCookies `json:"refreshCookie"`
		CookieNames   [2]string     `json:"cookieNames"`
		NoStore       bool          `json:"noStore"`
	}
	appRefusal struct {
		Status  int         `json:"status"`
		Headers [][2]string `json:"headers"`
	}
	timedCookies struct {
		SetCookie []string `json:"setCookie"`
		WithinMs  int64    `json:"withinMs"`
	}
)

// authenticate reports what Require has done, and what Optional would have. Calling both could refresh twice.
func (q *appRequest) authenticate() (err error) {
	a := authentication{SetCookie: []string{}, CookieNames: [2]string{q.kq.Cookie(nil).Name, q.kq.RefreshCookie(nil).Name}}
	r, response := q.browser(), newBrowserResponse()
	if q.grace && q.url != "" { // only a read is redirected for the early refresh of a bound session
		r.Method = http.MethodGet
	}
	q.gateway.cfg.guardOf(q.kq, q.grace).Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		a.User, err = newAppUser(client.FromContext(r.Context()))
	})).ServeHTTP(response, r)
	if err != nil {
		return err
	}
	for _, line := range response.header["Set-Cookie"] {
		if strings.HasPrefix(line, a.CookieNames[1]+"=") {
			// The application counts from before its call, so it never waits longer than the middleware would.
			a.RefreshCookie = &timedCookies{[]string{line}, rpcclient.MaxCookieDelay.Milliseconds()}
		} else {
			a.SetCookie = append(a.SetCookie, line)
		}
	}
	a.NeedsProof = errors.Is(response.err, client.ErrProof)
	a.NoStore = response.header["Cache-Control"] != nil
	result := resultUser
	if a.User == nil {
		delete(response.header, "Set-Cookie") // a guest's page needs these two as well
		delete(response.header, "Cache-Control")
		switch a.Refusal = q.refusal(response); {
		case a.Refusal.Status == http.StatusTemporaryRedirect:
			result = resultRedirect
		case a.Refusal.Status == http.StatusServiceUnavailable && !rpcclient.IsOverBudget(response.err):
			result = resultUnavailable
		default:
			result, a.Guest = resultGuest, true
		}
	}
	q.gateway.metrics.authentications.WithLabelValues(result).Inc()
	return sendJSON(q.w, http.StatusOK, &a)
}

// refusal returns what a guard has sent in place of a page.
func (q *appRequest) refusal(response *browserResponse) *appRefusal {
	if response.status == http.StatusTemporaryRedirect {
		response.status = checkRedirect(response.header, headerBytes(q.url))
	}
	return &appRefusal{response.status, response.lines()}
}

func (q *appRequest) login() error        { return q.logInWith(q.kq.LoginBrowser) }
func (q *appRequest) restartLogin() error { return q.logInWith(q.kq.RestartLogin) }

type loginFunc func(http.ResponseWriter, *http.Request, string, ...client.LoginOption) (*client.Verified, error)

func (q *appRequest) logInWith(login loginFunc) error {
	options := []client.LoginOption{client.LoginClaims(q.claims), client.LoginLimits(q.idle, q.maxAge), client.LoginTTL(q.ttl)}
	if q.remember != nil {
		options = append(options, client.RememberMe(*q.remember))
	}
	response := newBrowserResponse()
	v, err := login(response, q.browser(), q.user, options...)
	if err != nil {
		return err
	}
	user, err := newAppUser(v)
	if err != nil {
		return err
	}
	return sendJSON(q.w, http.StatusOK, struct {
		User    *appUser    `json:"user"`
		Headers [][2]string `json:"headers"`
	}{user, response.lines()})
}

func (q *appRequest) logout() error {
	response := newBrowserResponse()
	result, err := q.kq.LogoutBrowser(response, q.browser())
	if err != nil {
		return err
	}
	return sendJSON(q.w, http.StatusOK, struct {
		Sessions int         `json:"sessions"`
		Note     string      `json:"note"`
		Headers  [][2]string `json:"headers"`
	}{result.Sessions, result.Note, response.lines()})
}

func (q *appRequest) devices() error {
	type device struct {
		Session   string `json:"session"`
		Label     string `json:"label"`
		Current   bool   `json:"current"`
		StartedAt string `json:"startedAt"`
		RenewedAt string `json:"renewedAt"`
		Bound     bool   `json:"bound"`
	}
	found, err := q.kq.Devices(q.r.Context(), q.verified)
	if err != nil {
		return err
	}
	all := make([]device, len(found))
	for i, d := range found {
		all[i] = device{d.ID, d.Label, d.Current, timestamp(d.StartedAt), timestamp(d.RenewedAt), d.Bound}
	}
	return sendJSON(q.w, http.StatusOK, map[string][]device{"devices": all})
}

func (q *appRequest) endSession() error {
	return q.confirm(q.kq.RevokeSession(q.r.Context(), q.user, *q.session))
}

func (q *appRequest) endOtherSessions() error {
	return q.confirm(q.kq.LogoutOthers(q.r.Context(), q.verified))
}

func (q *appRequest) endAllSessions() error { return q.confirm(q.kq.RevokeUser(q.r.Context(), q.user)) }

// confirm responds to a call without a result, unless it has failed.
func (q *appRequest) confirm(err error) error {
	if err != nil {
		return err
	}
	return sendJSON(q.w, http.StatusOK, struct{}{})
}

func (q *appRequest) setClaims() error {
	var only client.ClaimsOption
	if q.session != nil {
		only = client.OnlySession(*q.session)
	}
	r, err := q.kq.SetClaims(q.r.Context(), q.user, q.claims, only)
	if err != nil {
		return err
	}
	note := token.ClaimsChange(r).Note(cmp.Or(q.audience, q.gateway.realm.Audience), false)
	return sendJSON(q.w, http.StatusOK, struct {
		Sessions      int    `json:"sessions"`
		Plain         int    `json:"plainSessions"`
		OtherAudience int    `json:"otherAudienceSessions"`
		Later         int    `json:"laterSessions"`
		Overtaken     int    `json:"overtakenSessions"`
		Note          string `json:"note"`
	}{r.Sessions, r.PlainSessions, r.OtherAudienceSessions, r.LaterSessions, r.OvertakenSessions, note})
}

func (q *appRequest) watch() error { return q.gateway.watch(q.w, q.r, q.kq, q.verified) }
