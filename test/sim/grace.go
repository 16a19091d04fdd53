package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

const (
	// frontApp is the index of the application that has grace.
	frontApp = apps - 1
	// outageTimeout is the timeout of a front's strict requests and logouts during an outage, which would otherwise occupy its handlers.
	outageTimeout = 200 * time.Millisecond
	// The regular user sends requests every visitPause, and begins with them visitLead before an outage.
	visitPause, visitLead = 400 * time.Millisecond, 2 * visitPause
	// unmarkedAfter is how soon the marks must be gone after an outage, if there is no other fault.
	unmarkedAfter = 2 * time.Second
	// After idleFor, a client without grace would have returned its lease. One with grace gets another within nextLease.
	idleFor, nextLease = 13 * time.Second, 6 * time.Second
)

// planGrace gives one application a grace, and outages that are shorter and longer than that. In one seed of four, it is idle before
// the first. It leaves plans alone that are about other faults.
func (p *Plan) planGrace(seed uint64, opts Options) {
	if len(opts.Faults) > 0 && !opts.asks(AppOutage) {
		return
	}
	r := source(seed, "grace")
	draw := func(least, most int) time.Duration { return time.Duration(least+r.IntN(most-least)) * time.Millisecond }
	p.Grace = draw(2000, 5000)
	for at, idle := warmUp+draw(1000, 8000), seed%4 == 1; ; idle = false {
		// The lease lasts for up to 2.5 s more.
		s := Step{Fault: AppOutage, At: at, For: draw(3000, 5000) + p.Grace*time.Duration(r.IntN(2)), Who: firstApp + frontApp, Other: none}
		s.Hangs = r.IntN(2) == 0
		end := s.At + s.For
		if s.Idle = idle; idle {
			at, end = at+idleFor+nextLease, end+idleFor
		}
		if at += s.For + draw(2000, 12_000); end > p.Duration {
			return
		}
		p.Steps = append(slices.DeleteFunc(p.Steps, func(other Step) bool { // a new process would have nothing to keep while it is idle
			return idle && other.Who == s.Who && (other.Fault == AppRestart || other.Fault == AppBalanced) && other.At < end && other.At+other.For > s.At
		}), s)
	}
}

// outage is a time in which an application reaches no node. over is closed at its end.
type outage struct {
	hangs bool
	over  chan struct{}
}

// fail ends a request: at once, or when its caller gives up or the outage is over.
func (o *outage) fail(ctx context.Context) error {
	if o.hangs {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-o.over:
		}
	}
	return &net.OpError{Op: "dial", Err: errors.New("simulated: no route to host")}
}

// front is what the checks of P12 need to know about a process with grace.
type front struct {
	name  string
	grace time.Duration
	// requests selects the routes in turn.
	requests atomic.Int64

	mu              sync.Mutex
	leaseEnd, batch time.Time
}

// lent notes the latest end of a lease that is on its way to the process. It does not rely on the client, which counts from earlier.
func (f *front) lent(end time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if end.After(f.leaseEnd) {
		f.leaseEnd = end
	}
}

func (f *front) lastLent() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.leaseEnd
}

// batched notes that a batch of verdicts arrives.
func (f *front) batched() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.batch = time.Now()
}

// describe adds the front to an operation that is about to end.
func (f *front) describe(o *judge.Op, token held) {
	f.mu.Lock()
	defer f.mu.Unlock()
	o.Front.Process, o.Front.Grace, o.Front.Token = f.name, f.grace, token.raw
	o.Front.LeaseEnd, o.Front.Batch = f.leaseEnd, f.batch
}

// route is a kind of request to a front. The last has no method, and is a call of Verify.
type route struct {
	mode             client.GraceMode
	method, override string
	graceful         bool
}

var routes = []route{
	{client.GraceForReads, http.MethodGet, "", true},
	{client.GraceNever, http.MethodGet, "", false},
	{client.GraceForReads, http.MethodHead, "", true},
	{client.GraceForReads, http.MethodPost, "", false},
	{client.GraceForAllMethods, http.MethodPost, "", true},
	{client.GraceForReads, http.MethodGet, http.MethodDelete, false},
	{client.GraceForReads, http.MethodGet, "", true},
	{client.GraceForAllMethods, "", "", false},
}

func (to route) request(ctx context.Context) *http.Request {
	r := httptest.NewRequestWithContext(ctx, to.method, "/", http.NoBody)
	if to.override != "" {
		r.Header.Set("X-Http-Method-Override", to.override)
	}
	return r
}

func bearer(r *http.Request, token held) *http.Request {
	r.Header.Set("Authorization", "Bearer "+token.raw)
	return r
}

// serve sends a request with the token to the next route of a process with grace.
func (a *app) serve(ctx context.Context, p *process, o *judge.Op, token held) {
	a.route(ctx, p, o, routes[int(p.front.requests.Add(1))%len(routes)], func(ctx context.Context, view *client.Client, to route) {
		if to.method == "" {
			o.Verified(ctx, view, token.raw)
		} else {
			o.Guarded(view, bearer(to.request(ctx), token))
		}
	})
	a.served(p, o, token)
}

// route describes the route and the state of the process in o, and then has the request sent.
func (a *app) route(ctx context.Context, p *process, o *judge.Op, to route, send func(context.Context, *client.Client, route)) {
	if !to.graceful && a.outage.Load() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, outageTimeout)
		defer cancel()
	}
	stats := p.Stats()
	if o.Front.Graceful, o.Front.Leased = to.graceful, stats.LeaseAge >= 0; stats.InGrace {
		a.checkOutage(o)
	}
	send(ctx, p.WithGrace(to.mode), to)
}

// served completes the operation of a request.
func (a *app) served(p *process, o *judge.Op, token held) {
	if p.front.describe(o, token); o.Front.Marked {
		a.marked.Add(1)
		a.checkOutage(o)
	}
}

// hasOnlyOutages reports whether the application finds the cluster at all other times.
func (a *app) hasOnlyOutages() bool { return a.grace != 0 && len(a.world.opts.Faults) == 1 }

// checkOutage checks that grace is used only in an outage. Other faults can cause one at any time.
func (a *app) checkOutage(o *judge.Op) {
	if !a.hasOnlyOutages() || a.outage.Load() != nil {
		return
	}
	if end := a.reconnected.Load(); end == nil || o.Began.After(end.Add(unmarkedAfter)) {
		a.world.violation("P12: a request of %s has met grace without an outage", o.User)
	}
}

// visit is what the regular user does around one outage. No other caller ends that user's sessions, so their tokens last into outages.
type visit struct {
	*worker
	app   *app
	calls sync.WaitGroup
	// id is part of the ids of its sessions.
	id string
}

// The sessions of a visit, by how they end.
const (
	endsBefore  = "before"  // a logout at a node, before the outage
	endsDuring  = "during"  // the same during the outage
	endsAtFront = "front"   // a logout at the application during the outage, which fails
	endsExpired = "expired" // its token expires within the grace
)

// appOutage cuts an application off from all nodes, while the regular user goes on sending requests, and logs out.
func (w *World) appOutage(s Step) string {
	a := w.apps[s.Who-firstApp]
	v := &visit{worker: &worker{world: w, book: &a.regular, rng: w.random(fmt.Sprint("visit ", s.At))}, app: a, id: fmt.Sprint(s.At.Milliseconds())}
	defer v.calls.Wait()
	before, cut := a.marked.Load(), &outage{hangs: s.Hangs, over: make(chan struct{})}
	for _, end := range []string{endsBefore, endsDuring, endsAtFront, endsExpired} {
		v.logIn(end)
	}
	v.browse(visitLead)
	rested := s.Idle && a.rest()
	v.logOutAtNode(endsBefore)
	w.sleep(visitPause)
	a.outage.Store(cut)
	a.idle.Store(false)
	v.logOutAtNode(endsDuring)
	v.browse(s.For / 2)
	v.logOutAtFront()
	v.browse(s.For / 2)
	a.reconnected.Store(new(time.Now()))
	a.outage.Store(nil)
	close(cut.over)
	n := a.marked.Load() - before
	if n == 0 {
		return ""
	}
	if rested {
		w.countFront(FrontCounts{IdleMarked: 1})
	}
	return fmt.Sprintf("it accepted %d tokens in grace", n)
}

// rest keeps all requests from the application, and reports whether its process still gets leases after the idle limit.
func (a *app) rest() bool {
	p := a.running()
	a.idle.Store(true)
	if !a.world.sleep(idleFor) || p == nil {
		return false
	}
	last := p.front.lastLent()
	if a.world.await(nextLease, func() bool { return p.front.lastLent().After(last) }) {
		a.world.countFront(FrontCounts{Idle: 1})
		return true
	}
	if a.hasOnlyOutages() {
		a.world.violation("P12: the idle front has no lease, and so misses logouts")
	}
	return false
}

// atNode makes a call at a random node, and does not wait for it.
func (v *visit) atNode(call func(context.Context, *worker, service)) {
	c := &worker{world: v.world, book: v.book, rng: rand.New(rand.NewPCG(v.rng.Uint64(), 0))}
	at := service{member: v.world.members[v.rng.IntN(len(v.world.members))]}
	v.calls.Go(func() {
		ctx, cancel := bounded(5 * time.Second)
		defer cancel()
		call(ctx, c, at)
	})
}

func (v *visit) logIn(end string) {
	req := &v1.IssueRequest{User: v.book.user, Session: end + v.id, Ttl: durationpb.New(time.Minute)}
	if end == endsExpired {
		req.Ttl = durationpb.New(4 * time.Second)
	}
	v.atNode(func(ctx context.Context, c *worker, at service) { c.request(ctx, at, req, held{}) })
}

func (v *visit) logOutAtNode(end string) {
	req := &v1.RevokeRequest{User: v.book.user, Session: new(end + v.id)}
	v.atNode(func(ctx context.Context, c *worker, at service) { c.revokeAt(ctx, at, req, held{}) })
}

// browse sends the tokens of this visit to the application for some time, and those whose logout failed in earlier ones.
func (v *visit) browse(d time.Duration) {
	for range d / visitPause {
		v.world.sleep(visitPause)
		v.book.mu.Lock()
		tokens := slices.Clone(v.book.tokens)
		v.book.mu.Unlock()
		for _, token := range tokens {
			if strings.HasSuffix(token.session, v.id) || strings.HasPrefix(token.session, endsAtFront) {
				v.calls.Go(func() { v.app.verify(v.book.user, token) })
			}
		}
	}
}

// logOutAtFront asks the application to end a session. The call reaches no node, so it has no effect on the cluster.
func (v *visit) logOutAtFront() {
	token, ok := v.book.find(func(h held) bool { return h.session == endsAtFront+v.id })
	p := v.app.running()
	if !ok || p == nil {
		return
	}
	ctx, cancel := bounded(outageTimeout)
	defer cancel()
	o := v.world.history.Begin(judge.Revoke, v.book.user)
	var err error
	switch v.rng.IntN(3) {
	case 0:
		err = p.RevokeSession(ctx, o.User, token.session)
	case 1:
		err = p.RevokeToken(ctx, token.raw)
	default:
		_, err = p.LogoutBrowser(httptest.NewRecorder(), bearer(route{method: http.MethodPost}.request(ctx), token))
	}
	if err == nil {
		v.world.violation("P12: the logout of %s has succeeded without a cluster", token.session)
		return
	}
	o.Process, o.Session, o.Outcome, o.Err = v.app.host, token.session, judge.Failed, err.Error()
	p.front.describe(o, token)
	v.world.history.End(o)
}
