//go:build linux

package compare

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/test/e2e"
)

// The row site.
const (
	apps, siteCallers = 4, 64
	// siteTurns is how many times longer its turns are than others.
	siteTurns        = 4
	logoutsPerSecond = 5
	// Lifetimes of access tokens are spread evenly up to the default, so that they expire all through a short run.
	shortestTTL, longestTTL = 2 * time.Second, 15 * time.Minute
)

// visitors are the browsers of one side. Each belongs to one caller, and sends each request to any of the processes.
type visitors struct {
	browsers []browser
	lines    [apps][]line
	// took has the times of each caller's pages in the present turn, and p99 a figure in milliseconds for each past turn.
	took [siteCallers][]time.Duration
	p99  sample
	// nextLogout is in nanoseconds since the Unix epoch.
	nextLogout         atomic.Int64
	logouts, refreshes atomic.Int64
}

// newVisitors starts the processes of an application, and logs in.
func (s *site) newVisitors(n int, name string, args ...string) *visitors {
	v := &visitors{browsers: make([]browser, n-n%siteCallers)}
	const loginCallers = 4 * siteCallers
	var logins [apps][]line
	for app := range apps {
		address := s.startApp(name, args...)
		v.lines[app], logins[app] = s.lines(address, siteCallers), s.lines(address, loginCallers/apps)
	}
	s.prepare(loginCallers, len(v.browsers), func(i int) error {
		v.browsers[i].user = userOf(i)
		return v.logIn(&logins[i%apps][i%loginCallers/apps], i)
	})
	return v
}

func (v *visitors) logIn(l *line, k int) error {
	b := &v.browsers[k]
	ttl := shortestTTL + (longestTTL-shortestTTL)*time.Duration(k)/time.Duration(len(v.browsers))
	return b.post(l, "/login", fmt.Sprintf("user=%s&ttl=%s", b.user, ttl.Truncate(time.Second)), http.StatusOK)
}

// line returns the connection of a browser's caller to a process.
func (v *visitors) line(k, app int) *line { return &v.lines[app%apps][k%siteCallers] }

func (v *visitors) page(k, app int) error {
	b := &v.browsers[k]
	a, err := b.ask(v.line(k, app), "/", "")
	if err != nil {
		return err
	}
	if len(a.header["Set-Cookie"]) > 0 {
		v.refreshes.Add(1)
	}
	return a.shows(b.user)
}

// logOut checks that every process refuses the old cookies at once, and then logs in again.
func (v *visitors) logOut(k, app int) error {
	b := &v.browsers[k]
	old := b.cookies
	if err := b.post(v.line(k, app), "/logout", "sure=yes", http.StatusOK); err != nil {
		return err
	}
	for other := range apps {
		a, err := v.line(k, other).ask("/", old, "")
		if err == nil {
			err = a.refuses()
		}
		if err != nil {
			return err
		}
	}
	v.logouts.Add(1)
	return v.logIn(v.line(k, app), k)
}

// visit requests a page with one of the caller's browsers, which then logs out if it is time for that.
func (v *visitors) visit(i int) error {
	caller := i % siteCallers
	k, app := caller+siteCallers*rand.IntN(len(v.browsers)/siteCallers), rand.IntN(apps)
	begun := time.Now()
	if err := v.page(k, app); err != nil {
		return err
	}
	v.took[caller] = append(v.took[caller], time.Since(begun))
	due, now := v.nextLogout.Load(), begun.UnixNano()
	if now < due || !v.nextLogout.CompareAndSwap(due, now+int64(time.Second/logoutsPerSecond)) {
		return nil
	}
	logOut := call(func(int) error { return v.logOut(k, app) })
	if *patient {
		logOut = logOut.repeated() // no other visit can use a browser that is half logged out
	}
	return logOut(i)
}

// nextTurn ends the record of a turn, if there was one.
func (v *visitors) nextTurn() call {
	if took := slices.Concat(v.took[:]...); len(took) > 0 {
		slices.Sort(took)
		v.p99 = append(v.p99, e2e.Quantile(took, 0.99).Seconds()*1000)
	}
	for caller := range v.took {
		v.took[caller] = v.took[caller][:0]
	}
	return v.visit
}

// wholeSite measures pages over HTTP, as fast as the callers get them, while tokens expire and users log out.
func (s *site) wholeSite(n int) []result {
	if s.mode {
		s.t.Logf("%s: left out, as it runs only without TLS", s.row)
		return nil
	}
	theirs, ours := s.newVisitors(n, "scs", "-app-redis", s.redis.address), s.newVisitors(n, "applications")
	s.warmUp(siteCallers, func(i int) error { return theirs.page(i%len(theirs.browsers), i/siteCallers) })
	// As on a site that has been up for a while, each process has seen each browser.
	s.prepare(siteCallers, apps*len(ours.browsers), func(i int) error {
		return ours.page(i%len(ours.browsers), i/len(ours.browsers))
	})
	ours.refreshes.Store(0)
	length := siteTurns * *turnTime
	our, their := s.byTurns(load{siteCallers, unlimited, length}, ours.nextTurn, theirs.nextTurn)
	ours.nextTurn()
	theirs.nextTurn()
	perSecond := func(v *visitors, count *atomic.Int64) string {
		return rounded(float64(count.Load())/length.Seconds()/float64(len(v.p99)), 2)
	}
	note := fmt.Sprintf("The site had %s refreshes and %s logouts a second; with scs, %s logouts.",
		perSecond(ours, &ours.refreshes), perSecond(ours, &ours.logouts), perSecond(theirs, &theirs.logouts))
	s.t.Log(note)
	if !*patient && length > shortestTTL && (ours.refreshes.Load() == 0 || ours.logouts.Load() == 0 || theirs.logouts.Load() == 0) {
		s.t.Fatal("the comparison needs refreshes and logouts")
	}
	what := fmt.Sprintf("A site with %d processes and %s sessions", apps, grouped(n))
	return []result{
		{what: what + ", requests", peer: scsWithRedis, ours: our, theirs: their, note: note},
		{
			what: what + ", p99", peer: scsWithRedis, cost: "ms",
			ours: score{figures: our.counted(ours.p99)}, theirs: score{figures: their.counted(theirs.p99)},
		},
	}
}
