package sim

import (
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

const (
	// cookiePrefix begins the names of the users who send cookies to the front, and cookieUsers is how many do so at a time.
	cookiePrefix, cookieUsers = "cookies-", 2
	// cookieTTL is the life of their tokens.
	cookieTTL = 6 * time.Second
	// refreshDelay delays the responses to their refreshes, so that a logout can overtake one. The middleware waits for 250 ms.
	refreshDelay = 120 * time.Millisecond
)

// FrontCounts shows that the application with grace has refreshed early, and has been idle.
type FrontCounts struct {
	// Logins counts the sessions with cookies.
	Logins int
	// Early counts the early refreshes, EarlyMarked the acceptances in grace of their tokens, and EarlyEnded the requests with one after
	// its logout had returned.
	Early, EarlyMarked, EarlyEnded int
	// Idle counts the times that it got a lease after the idle limit, and IdleMarked the outages right after that in which it gave grace.
	Idle, IdleMarked int
}

// Add adds other counts.
func (c *FrontCounts) Add(other FrontCounts) {
	c.Logins += other.Logins
	c.Early += other.Early
	c.EarlyMarked += other.EarlyMarked
	c.EarlyEnded += other.EarlyEnded
	c.Idle += other.Idle
	c.IdleMarked += other.IdleMarked
}

func (w *World) countFront(more FrontCounts) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.front.Add(more)
}

// jar is a browser with the cookies of one session. It sends one request at a time to the application with grace.
type jar struct {
	*worker
	app   *app
	login *v1.LoginResponse
	began time.Time

	access  held
	refresh string
	// early is set if access is from an early refresh, and ending once the logout has begun.
	early, ending bool
	// ended is closed if the logout has succeeded.
	ended chan struct{}
}

// sendCookies has one user after another log in, browse and log out, until the given time.
func (a *app) sendCookies(name string, until time.Time) {
	w := a.world
	r, members := w.random(name), w.anyMember(name)
	for i := 0; time.Now().Before(until) && w.sleep(visitPause); i++ {
		j := &jar{worker: &worker{world: w, book: &book{user: fmt.Sprint(name, "-", i)}, rng: r}, app: a, began: time.Now(), ended: make(chan struct{})}
		ctx, cancel := bounded(2 * time.Second)
		login, err := members.Login(ctx, &v1.LoginRequest{User: j.book.user, Session: "browser", Ttl: durationpb.New(cookieTTL), RequestId: j.book.user})
		if cancel(); err == nil {
			j.login, j.refresh = login, login.GetRefreshToken()
			j.access = held{raw: login.GetToken(), session: login.GetSession(), key: j.key(login.GetKeyId()), expires: login.GetExpiresAt().AsTime()}
			w.countFront(FrontCounts{Logins: 1})
			j.browse(until)
		}
	}
}

// browse goes on for some time after the logout. Half of the logouts race with a request that is due to refresh early.
func (j *jar) browse(until time.Time) {
	var logout sync.WaitGroup
	defer logout.Wait()
	before, after, races := 10+j.rng.IntN(20), 8, j.rng.IntN(2) == 0
	for ; after > 0 && time.Now().Before(until) && j.world.sleep(visitPause); before-- {
		due := time.Until(j.access.expires) < min(j.app.grace, cookieTTL/2)
		if j.ending {
			after--
		} else if j.ending = before <= 0 && (due || !races); j.ending {
			c := &worker{world: j.world, book: j.book, rng: rand.New(rand.NewPCG(j.rng.Uint64(), 0))}
			logout.Go(func() { j.logOut(c) })
		}
		j.request()
	}
}

func (j *jar) logOut(c *worker) {
	time.Sleep(time.Duration(c.rng.IntN(60)) * time.Millisecond)
	ctx, cancel := bounded(5 * time.Second)
	defer cancel()
	o := j.world.history.Begin(judge.Revoke, j.book.user)
	o.Session = j.login.GetSession()
	at := j.world.members[c.rng.IntN(len(j.world.members))]
	res, err := callTokens(ctx, at, tokenService.Revoke, &v1.RevokeRequest{User: o.User, Session: &o.Session})
	o.Outcome, o.Revision, o.Sessions = outcomeOf(err), res.GetRevision(), int(res.GetSessions())
	if j.world.history.End(o); err == nil {
		close(j.ended)
	}
}

// request sends both cookies to a random route, and records the token with which the handler runs, if it does.
func (j *jar) request() {
	w, p := j.world, j.app.running()
	if p == nil {
		return
	}
	select {
	case <-j.ended:
		if j.early {
			w.countFront(FrontCounts{EarlyEnded: 1})
		}
	default:
	}
	ctx, cancel := bounded(4 * time.Second)
	defer cancel()
	o := w.history.Begin(judge.Verify, j.book.user)
	o.Process, o.Level, o.FromMemory = j.app.host, judge.Bounded, true // a refresh names no state either
	var user *client.Verified
	var status int
	j.app.route(ctx, p, o, routes[j.rng.IntN(len(routes)-1)], func(ctx context.Context, view *client.Client, to route) {
		user, status = j.send(view, to.request(ctx))
	})
	if status == http.StatusUnauthorized && !j.ending {
		w.suspect(j.login, j.began, "P11: the front has logged out %s", o.User)
	}
	if user == nil {
		return
	}
	if user.User != o.User || user.Session != j.access.session {
		w.violation("P11: the cookies of %s have passed as %s", o.User, user.User)
	}
	o.Outcome, o.Session, o.Key, o.Expires, o.Front.Marked = judge.OK, user.Session, j.access.key, j.access.expires, user.InGrace
	o.Early, o.Late = w.leniency(o)
	j.app.served(p, o, j.access)
	if w.history.End(o); user.InGrace && j.early {
		w.countFront(FrontCounts{EarlyMarked: 1})
	}
}

// send keeps the cookies that the response sets. It ignores deletions, as a tab does whose request is already under way.
func (j *jar) send(view *client.Client, r *http.Request) (user *client.Verified, status int) {
	access, refresh := view.Cookie(nil), view.RefreshCookie(nil)
	access.Value, refresh.Value = j.access.raw, j.refresh
	r.AddCookie(access)
	r.AddCookie(refresh)
	w, asked := httptest.NewRecorder(), time.Now()
	view.Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		user = client.FromContext(r.Context())
	})).ServeHTTP(w, r)
	for _, line := range w.Header().Values("Set-Cookie") {
		switch cookie, err := http.ParseSetCookie(line); {
		case err != nil:
			j.world.violation("a cookie of the front: %v", err)
		case cookie.Value == "":
		case cookie.Name == refresh.Name:
			j.refresh = cookie.Value
		case user != nil:
			j.replace(cookie.Value, user.ExpiresAt, asked)
		}
	}
	return user, w.Code
}

// replace takes a new access token. Its refresh was early if the old one had the same key and time left, and so was valid.
func (j *jar) replace(token string, expires, asked time.Time) {
	old := j.access
	j.access = held{raw: token, session: old.session, key: j.key(keyIDOf(token)), expires: expires}
	if j.early = j.access.key == old.key && old.expires.Sub(asked) > time.Second; j.early {
		j.world.countFront(FrontCounts{Early: 1})
	}
}

func hasCookies(o *judge.Op) bool { return strings.HasPrefix(o.User, cookiePrefix) }

// checkHistory judges the users with cookies apart from the others. Their logins and refreshes are not in the history, which P1 needs.
func checkHistory(rules judge.Rules, history []*judge.Op) []judge.Violation {
	others := slices.DeleteFunc(slices.Clone(history), hasCookies)
	theirs := slices.DeleteFunc(slices.Clone(history), func(o *judge.Op) bool { return !hasCookies(o) && o.Kind != judge.RevokeEverybody })
	return append(judge.Check(rules, others), slices.DeleteFunc(judge.Check(rules, theirs), func(v judge.Violation) bool {
		return strings.HasPrefix(v.What, "P1: ")
	})...)
}

// keyIDOf returns the id of the key in a token's header.
func keyIDOf(token string) string {
	encoded, _, _ := strings.Cut(token, ".")
	header, _ := base64.RawURLEncoding.DecodeString(encoded)
	_, rest, _ := strings.Cut(string(header), `"kid":"`)
	id, _, _ := strings.Cut(rest, `"`)
	return id
}
