package gateway_test

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const appSecret = "the-secret-of-the-application"

func withApp(c *gateway.Config) { c.AppSecret = []byte(appSecret) }

type fields = map[string]any

// appAnswer has the fields of all responses.
type appAnswer struct {
	User *struct {
		ID, Session, Token    string
		Claims                json.RawMessage
		ExpiresAt, LoggedInAt time.Time
		Bound                 bool
	}
	Refusal *struct {
		Status  int
		Headers [][2]string
	}
	RefreshCookie *struct {
		SetCookie []string
		WithinMs  int
	}
	Guest, NoStore         bool
	SetCookie, CookieNames []string
	Headers                [][2]string
	Sessions, Status       int
	Note, Body             string
	Devices                []struct {
		Session, Label string
		Current        bool
	}
	Error struct{ Code, Message, Field string }

	status int
	text   string
}

// cookies returns what a browser sends after a login.
func (a appAnswer) cookies() (header string) {
	for _, line := range a.Headers {
		if pair, _, _ := strings.Cut(line[1], ";"); line[0] == "Set-Cookie" {
			header += pair + "; "
		}
	}
	return header
}

// askApp sends a request to the application API. The header fields, as pairs, replace the usual ones.
func (r *rig) askApp(method, url, body string, header ...string) *httptest.ResponseRecorder {
	req := httptest.NewRequestWithContext(r.Context(), method, url, strings.NewReader(body))
	if url[0] == '/' {
		req.Host = "127.0.0.1:7404"
	}
	req.Header.Set("Authorization", "Bearer "+appSecret)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	r.gateway.ServeApp(w, req)
	return w
}

func (r *rig) try(name, body string) (a appAnswer) {
	r.Helper()
	res := r.askApp("POST", "/v1/"+name, body)
	a.status, a.text = res.Code, res.Body.String()
	if err := json.Unmarshal(res.Body.Bytes(), &a); err != nil || res.Header().Get("Content-Length") != strconv.Itoa(len(a.text)) {
		r.Fatalf("%s: %v: %s", name, err, dump(res))
	}
	return a
}

func asJSON(f fields) string {
	text, _ := json.Marshal(f)
	return string(text)
}

func (r *rig) call(name string, f fields) appAnswer {
	r.Helper()
	a := r.try(name, asJSON(f))
	if a.status != http.StatusOK {
		r.Fatalf("%s: %d %s", name, a.status, a.text)
	}
	return a
}

// loggedIn checks which browsers are still logged in.
func (r *rig) loggedIn(want bool, logins ...appAnswer) {
	r.Helper()
	for i, login := range logins {
		if a := r.call("authenticate", fields{"cookie": login.cookies()}); (a.User != nil) != want {
			r.Errorf("browser %d: want logged in = %v: %s", i, want, a.text)
		}
	}
}

func TestAuthenticateAgreesWithTheMiddleware(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, func(c *gateway.Config) { c.Client.MaxKept = -1 })
	kq := r.cluster.Client(client.Config{Audience: "shop", CookieName: "session", MaxKept: -1})
	change := &v1.UpdateSettingsRequest{Settings: &v1.Settings{RefreshesPerMinute: new(uint32(1))}}
	if _, err := r.nodes.UpdateSettings(t.Context(), change); err != nil {
		t.Fatal(err)
	}
	ada, bob, greedy := r.issue("shop", "ada", nil), r.issue("shop", "bob", nil), refreshCookie(r.logIn("shop", "eve"))
	r.call("authenticate", fields{"cookie": greedy})
	compare := func(name, cookie, authorization string, want int) {
		serve := func(guard func(http.Handler) http.Handler) *httptest.ResponseRecorder {
			req, w := httptest.NewRequestWithContext(t.Context(), "GET", "/", nil), httptest.NewRecorder()
			req.Header.Set("Cookie", cookie)
			req.Header.Set("Authorization", authorization)
			guard(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, req)
			return w
		}
		a, required := r.call("authenticate", fields{"cookie": cookie, "authorization": authorization}), serve(kq.Require)
		status, header := http.StatusOK, http.Header{}
		if a.Refusal != nil {
			status = a.Refusal.Status
			for _, line := range a.Refusal.Headers {
				header.Add(line[0], line[1])
			}
		}
		if status != want || required.Code != want || (a.User != nil) != (want == http.StatusOK) ||
			a.Guest != (a.User == nil && serve(kq.Optional).Code == http.StatusOK) ||
			fmt.Sprint(a.SetCookie) != fmt.Sprint(required.Header()["Set-Cookie"]) ||
			a.NoStore != (required.Header().Get("Cache-Control") != "") ||
			header.Get("WWW-Authenticate") != required.Header().Get("WWW-Authenticate") ||
			(header.Get("Retry-After") != "") != (want == http.StatusServiceUnavailable) || header["Set-Cookie"] != nil {
			t.Errorf("%s: want %d: %s\nRequire: %s", name, want, a.text, dump(required))
		}
	}
	compare("nothing", "", "", 401)
	compare("a cookie", "theme=dark; session="+ada, "", 200)
	compare("a Bearer token", "", "Bearer "+ada, 200)
	compare("a forged cookie", "session="+forge(ada), "", 401)
	compare("a forged cookie and a Bearer token", "session="+forge(ada), "Bearer "+ada, 200)
	compare("another audience", "", "Bearer "+r.issue("bank", "ada", nil), 401)
	compare("two users", "session="+ada, "Bearer "+bob, 400)
	compare("over budget", greedy, "", 503)
	r.contains(r.askApp("GET", "/metrics", "").Body.String(), `authentications_total{result="user"} 4`,
		`authentications_total{result="guest"} 5`, `requests_total{endpoint="/v1/authenticate",status="200"} 9`)
}

func TestAnApplicationLogsInRefreshesAndLogsOut(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp)
	login := r.call("login", fields{"user": "ada", "claims": fields{"id": 1<<53 - 1}, "ttl": 60, "maxAge": 7200, "idle": nil})
	r.contains(login.text, `"claims":{"id":9007199254740991}`, `["Cache-Control","no-store"]`, "Max-Age=7200;")
	a := r.call("authenticate", fields{"cookie": login.cookies()})
	if a.User.Token != login.User.Token || a.NoStore || len(a.SetCookie) > 0 || a.RefreshCookie != nil ||
		fmt.Sprint(a.CookieNames) != "[session session-refresh]" || time.Until(a.User.ExpiresAt) > 2*time.Minute {
		t.Errorf("with a valid cookie: %s", a.text)
	}

	r.cluster.Advance(quiet)
	// The proxy was not set up for refreshed cookies.
	r.contains(dump(r.ask("GET", "/auth", "", "Cookie", login.cookies())), "401 ")
	a = r.call("authenticate", fields{"cookie": login.cookies()})
	if a.User.Token == login.User.Token || !a.NoStore || a.RefreshCookie == nil || a.RefreshCookie.WithinMs != 100_000 ||
		len(a.SetCookie) != 1 || !strings.HasPrefix(a.SetCookie[0], "session="+a.User.Token+";") ||
		!strings.HasPrefix(a.RefreshCookie.SetCookie[0], "session-refresh=kqr_") {
		t.Fatalf("with an expired cookie: %s", a.text)
	}
	r.contains(dump(r.ask("GET", "/auth", "", "Cookie", "session="+a.User.Token+"; "+login.cookies())), "200 ")

	out := r.call("logout", fields{"cookie": login.cookies()})
	r.contains(out.text, `"sessions":1,"note":""`, `"session=; `, `"session-refresh=; `)
	r.loggedIn(false, login)
	if again := r.call("logout", fields{}); again.Sessions != 0 || again.Note == "" {
		t.Error(again.text)
	}
}

func TestAnApplicationManagesDevices(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp)
	logIn := func(agent string) appAnswer { return r.call("login", fields{"user": "ada", "userAgent": agent}) }
	// "é" as UTF-8 read as Latin-1, as one byte of Latin-1, and from a runtime that reads headers as UTF-8.
	phone, laptop, tablet := logIn("phone \u00c3\u00a9"), logIn("laptop é"), logIn("tablet é€")
	listed := r.call("devices", fields{"token": laptop.User.Token})
	r.contains(listed.text, `"phone é","current":false`, `"laptop é","current":true`, `"tablet é€"`)

	r.call("end-session", fields{"user": "ada", "session": phone.User.Session})
	r.loggedIn(false, phone)
	r.loggedIn(true, laptop, tablet)
	r.call("end-other-sessions", fields{"token": laptop.User.Token})
	r.loggedIn(false, tablet)
	r.loggedIn(true, laptop)

	kiosk := r.call("login", fields{"user": "ada", "remember": false})
	restarted := r.call("restart-login", fields{"user": "ada", "cookie": kiosk.cookies()})
	r.lacks(kiosk.text+restarted.text, "Max-Age")
	r.loggedIn(false, kiosk, laptop)
	bob := r.call("login", fields{"user": "bob", "cookie": restarted.cookies()})
	r.loggedIn(false, restarted)
	r.loggedIn(true, bob)
	r.call("end-all-sessions", fields{"user": "bob"})
	r.loggedIn(false, bob)
	if a := r.try("devices", asJSON(fields{"token": bob.User.Token})); a.status != 401 || a.Error.Code != "invalid_token" {
		t.Error(a.text)
	}
}

func TestAnApplicationChangesClaimsForItsAudience(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp)
	first, second := r.call("login", fields{"user": "ada"}), r.call("login", fields{"user": "ada"})
	bank := r.call("login", fields{"user": "ada", "audience": "bank", "cookieName": "bank"})
	r.issue("shop", "ada", nil)
	r.contains(r.call("authenticate", fields{"cookie": bank.cookies(), "audience": "bank", "cookieName": "bank"}).text,
		`"id":"ada"`, `["bank","bank-refresh"]`)
	r.contains(r.call("authenticate", fields{"cookie": bank.cookies(), "cookieName": "bank"}).text, `"user":null`)

	r.contains(r.call("set-claims", fields{"user": "ada", "claims": fields{"role": "a"}}).text,
		`"sessions":2,"plainSessions":1,"otherAudienceSessions":1`,
		"1 session without the request's audience; 1 session without a refresh token")
	r.contains(r.call("set-claims", fields{"user": "ada", "claims": fields{"role": "b"}, "session": second.User.Session}).text,
		`"sessions":1,`, `"note":""`)
	r.contains(r.call("authenticate", fields{"cookie": first.cookies()}).text, `"claims":{"role":"a"}`)
	r.contains(r.call("authenticate", fields{"cookie": second.cookies()}).text, `"claims":{"role":"b"}`)
	r.contains(r.call("set-claims", fields{"user": "nobody", "claims": fields{}}).Note, "no session")
}

func TestAnOutageIsNoLogoutForAnApplication(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp)
	login := r.call("login", fields{"user": "ada"})
	r.cluster.Stop(0)
	r.gateway = r.sibling(withApp, func(c *gateway.Config) { c.Timeout = 20 * time.Millisecond }).gateway
	a := r.call("authenticate", fields{"cookie": login.cookies()})
	if a.Guest || a.Refusal.Status != 503 || len(a.SetCookie) > 0 {
		t.Error(a.text)
	}
	for name, f := range map[string]fields{
		"login": {"user": "ada"}, "logout": {"cookie": login.cookies()}, "watch": {"token": login.User.Token},
	} {
		if a := r.try(name, asJSON(f)); a.status != 503 || a.Error.Code != "unavailable" || a.Headers != nil {
			t.Errorf("%s: %d %s", name, a.status, a.text)
		}
	}
	r.contains(r.metrics(), `authentications_total{result="unavailable"} 1`)
}

func TestTheApplicationAPINamesTheBadField(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp)
	ada := r.call("login", fields{"user": "ada"})
	for _, c := range [][3]string{
		{"login", `{}`, "user"},
		{"login", `{"user":7}`, "user"},
		{"login", `{"user":"a\nb"}`, "user"},
		{"login", `{"user":"\ud800"}`, "user"},
		{"login", `{"user":"a","user":"b"}`, "user"},
		{"login", `{"User":"a"}`, "User"},
		{"login", `{"user":"a","remember":"no"}`, "remember"},
		{"login", `{"user":"a","ttl":"60"}`, "ttl"},
		{"login", `{"user":"a","ttl":-1}`, "ttl"},
		{"login", `{"user":"a","ttl":999999}`, "ttl"},
		{"login", `{"user":"a","idle":1e15}`, "idle"},
		{"login", `{"user":"a","maxAge":999999999}`, "maxAge"},
		{"login", `{"user":"a","claims":[]}`, "claims"},
		{"login", `{"user":"a","claims":{"sub":"b"}}`, "claims.sub"},
		{"login", `{"user":"a","claims":{"n":9007199254740993}}`, "claims.n"},
		{"login", `{"user":"a","audience":"\n"}`, "audience"},
		{"login", `{"user":"a","cookieName":"a b"}`, "cookieName"},
		{"restart-login", `{"user":"ada","claims":{"sub":1e99}}`, "claims.sub"},
		{"end-session", `{"user":"ada"}`, "session"},
		{"end-session", `{"user":"ada","session":null}`, "session"},
		{"end-session", `{"user":"ada","session":""}`, "session"},
		{"end-all-sessions", `{"user":"ada","session":"phone"}`, "session"},
		{"end-all-sessions", `{"user":""}`, "user"},
		{"set-claims", `{"user":"ada"}`, "claims"},
		{"watch", `{}`, "token"},
		{"demand", `{"bound":true}`, "token"},
		{"demand", `{"token":"a","bound":1}`, "bound"},
		{"demand", `{"token":"a","maxAge":-1}`, "maxAge"},
		{"device", `{"url":"/_keyquorum/device/refresh"}`, "method"},
		{"device", `{"url":"/login","method":"POST"}`, "url"},
		{"device", `{"url":"%","method":"POST"}`, "url"},
		{"authenticate", `{"cookie":["a=b"]}`, "cookie"},
		{"authenticate", ``, ""},
		{"authenticate", `{}{}`, ""},
		{"authenticate", `{"cookie":"` + strings.Repeat("a", 512<<10) + `"}`, ""},
		{"log-in", `{}`, ""},
	} {
		a := r.try(c[0], c[1])
		if a.status != 400 || a.Error.Code != "invalid_argument" || a.Error.Field != c[2] || !strings.Contains(a.Error.Message, c[2]+": ") {
			t.Errorf("%s %.60s: want the field %q: %d %s", c[0], c[1], c[2], a.status, a.text)
		}
	}
	r.contains(dump(r.askApp("GET", "/v1/logout", "{}")), "400 ", "send POST")
	r.loggedIn(true, ada)
}

func TestOnlyAnApplicationReachesItsAPI(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp)
	const body = `{"user":"ada"}`
	for _, header := range [][]string{
		{"Authorization", ""},
		{"Authorization", "Bearer "},
		{"Authorization", appSecret},
		{"Authorization", "Bearer " + secret},
		{"Authorization", "Bearer " + appSecret + "x"},
		{"Origin", "http://127.0.0.1:7404"},
		{"Sec-Fetch-Site", "same-origin"},
	} {
		r.contains(dump(r.askApp("POST", "/v1/login", body, header...)), "401 ", `"unauthenticated"`)
		r.contains(dump(r.askApp("GET", "/metrics", "", header...)), "401 ")
	}
	r.contains(dump(r.askApp("POST", "http://rebound.example:7404/v1/login", body)), "401 ", "other host names")
	r.contains(dump(r.askApp("POST", "http://localhost/v1/login", body, "Sec-Fetch-Mode", "cors")), "200 ") // Node's fetch
	r.contains(dump(r.ask("POST", "/v1/login", body, "Authorization", "Bearer "+appSecret)), "404 ")
	r.contains(r.form("/introspect", "token=x", "Authorization", "Bearer "+appSecret), "401 ")
	r.contains(dump(r.sibling().askApp("POST", "/v1/login", body, "Authorization", "Bearer ")), "401 ")
	r.lacks(r.log.String(), appSecret)
}

// watchApp opens a watch at the API's URL.
func (r *rig) watchApp(url, token string) io.Reader {
	r.Helper()
	req, _ := http.NewRequestWithContext(r.Context(), http.MethodPost, url+"/v1/watch", strings.NewReader(asJSON(fields{"token": token})))
	req.Header.Set("Authorization", "Bearer "+appSecret)
	res, err := (&http.Client{Timeout: testkit.Timeout}).Do(req)
	if err != nil || res.StatusCode != http.StatusOK {
		r.Fatal(res, err)
	}
	r.Cleanup(func() { _ = res.Body.Close() })
	return res.Body
}

func TestAnApplicationsWatchesAreLimitedAndEnd(t *testing.T) {
	t.Parallel()
	r := start(t, "", withApp, func(c *gateway.Config) { c.MaxWatches = 1 })
	server := httptest.NewServer(http.HandlerFunc(r.gateway.ServeApp))
	defer server.Close()
	ada := r.call("login", fields{"user": "ada"})
	watch, again := r.watchApp(server.URL, ada.User.Token), asJSON(fields{"token": ada.User.Token})
	r.contains(dump(r.askApp("POST", "/v1/watch", again)), "503 ", `"unavailable"`, "--max-watches")
	r.call("logout", fields{"cookie": ada.cookies()})
	r.endsWith(watch, "watching\n\ndata: ended")
	r.contains(dump(r.askApp("POST", "/v1/watch", again)), "401 ", `"invalid_token"`)
}

func TestTheEmbeddedAPIReturnsItsLease(t *testing.T) {
	t.Parallel()
	r := start(t, "")
	app, err := gateway.Embed(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer app.Close()
	cfg := client.Config{Addrs: r.cluster.Addrs(), Audience: "shop"}
	if err := app.Serve(t.Context(), cfg, []byte(appSecret), slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	holders := func() uint32 {
		status, err := r.nodes.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return status.GetLeaseHoldersTotal()
	}
	watch := r.watchApp(app.URL, r.logIn("shop", "ada").Reveal())
	testkit.Await(t, "a lease", func() bool { return holders() == 1 })
	app.Close()
	if n := holders(); n != 0 {
		t.Errorf("%d holders of a lease after Close", n)
	}
	r.endsWith(watch, "watching\n\ndata: shutdown")
}

// BenchmarkAuthenticate measures the handler for a cached token, without a connection.
func BenchmarkAuthenticate(b *testing.B) {
	r := start(b, "", withApp)
	login := r.call("login", fields{"user": "ada", "claims": fields{"role": "member", "name": "Ada Lovelace"}})
	body := asJSON(fields{"cookie": login.cookies(), "userAgent": strings.Repeat("Mozilla/5.0 ", 10)})
	testkit.Await(b, "a cached token", func() bool {
		r.loggedIn(true, login)
		return !strings.Contains(r.metrics(), "_hits_total 0\n")
	})
	req := httptest.NewRequestWithContext(b.Context(), "POST", "http://localhost/v1/authenticate", nil)
	req.Header.Set("Authorization", "Bearer "+appSecret)
	b.ReportAllocs()
	for b.Loop() {
		w := &httptest.ResponseRecorder{}
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
		if r.gateway.ServeApp(w, req); w.Code != http.StatusOK {
			b.Fatal(w.Code)
		}
	}
}
