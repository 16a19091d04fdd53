package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
	"github.com/keyquorum/keyquorum/test/judge"
)

const (
	// apps is the number of applications, and handlers how many verifications one makes at a time. between is the mean time between two of
	// a handler.
	apps     = 3
	handlers = 2
	between  = 120 * time.Millisecond
)

// app is an application that verifies the same tokens again and again, also from its own memory. It stays while its processes come and
// go.
type app struct {
	world *World
	host  string
	rng   *rand.Rand
	// follows is the host of the node that gave the last lease.
	follows atomic.Pointer[string]
	// barred is the host of a node that refuses connections; nil for none.
	barred atomic.Pointer[string]
	// balanced is set while requests go to the nodes in turn, whichever they are addressed to. turn counts them.
	balanced atomic.Bool
	turn     atomic.Int64
	// remembered counts the tokens that were accepted from memory.
	remembered atomic.Int64
	// grace is that of its processes, and marked counts the tokens that they accepted in it.
	grace  time.Duration
	marked atomic.Int64
	// regular has the tokens of a user who comes for each outage.
	regular book
	// idle is set while it gets no requests.
	idle atomic.Bool
	// outage is the one in progress, and reconnected the end of the last one; nil for none.
	outage      atomic.Pointer[outage]
	reconnected atomic.Pointer[time.Time]
	starts      atomic.Int64
	restarting  sync.Mutex

	mu      sync.Mutex
	process *process // nil if none runs
	// latest has the token that was accepted last, by user.
	latest map[string]held
}

// process is a process of an application.
type process struct {
	*client.Client
	transport *http.Transport
	front     front
}

func (w *World) newApp(index int) *app {
	host := place(firstApp + index)
	a := &app{world: w, host: host, rng: w.random(host), latest: make(map[string]held)}
	if index == frontApp {
		a.grace, a.regular.user = w.plan.Grace, "regular"
	}
	a.start()
	return a
}

// start starts a process with a clock of its own, which is up to 10% fast or slow.
func (a *app) start() {
	p := &process{transport: &http.Transport{DialContext: a.world.net.Dialer(a.host), DisableCompression: true}}
	p.front.name, p.front.grace = fmt.Sprintf("%s#%d", a.host, a.starts.Add(1)), a.grace
	rate := 0.9 + 0.2*a.rng.Float64()
	var hosts []string
	streams := a.host == "app-1" && a.world.seed%4 == 0
	cfg := client.Config{Grace: a.grace, BindSessions: true, Refuse: judge.Refuse, WrapTransport: func(http.RoundTripper) http.RoundTripper {
		rng := rand.New(rand.NewPCG(a.rng.Uint64(), 0))
		network := &answers{app: a, front: &p.front, hosts: hosts, next: p.transport, rate: rate, rng: rng}
		if streams { // its verdicts have no headers, so they are judged like those from memory
			return network
		}
		return judge.Answers(network)
	}}
	if streams {
		cfg.CallStream = client.CallStreamOn
	}
	for _, m := range a.world.members {
		hosts = append(hosts, m.host+":7400")
		cfg.Addrs = append(cfg.Addrs, "http://"+m.host+":7400")
	}
	var err error
	if p.Client, err = client.New(cfg); err != nil {
		a.world.violation("the client of an application: %v", err)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.process = p
}

// stop ends the process. If it crashes, it does not say goodbye.
func (a *app) stop(crash bool) {
	a.mu.Lock()
	p := a.process
	a.process = nil
	a.mu.Unlock()
	if crash {
		a.world.net.Stop(a.host)
	}
	p.Close()
	p.transport.CloseIdleConnections()
}

// restart replaces the process, which crashes half of the time, unless another fault is replacing it already.
func (a *app) restart() {
	if a.restarting.TryLock() {
		defer a.restarting.Unlock()
		a.stop(a.rng.IntN(2) == 0)
		a.start()
	}
}

// handle verifies tokens until the given time: mostly those that were accepted before.
func (a *app) handle(r *rand.Rand, until time.Time) {
	for time.Now().Before(until) {
		b := a.world.books[r.IntN(len(a.world.books))]
		if token, ok := b.pick(r); ok && r.IntN(4) == 0 {
			a.verify(b.user, token)
		} else {
			a.verifyAgain(b.user)
		}
		time.Sleep(time.Duration(r.Int64N(int64(2 * between))))
	}
}

// verifyAgain verifies the user's token that was accepted last.
func (a *app) verifyAgain(user string) {
	a.mu.Lock()
	token, ok := a.latest[user]
	a.mu.Unlock()
	if ok {
		a.verify(user, token)
	}
}

// running returns the application's process; nil if none runs, or it is to get no requests.
func (a *app) running() *process {
	if a.idle.Load() {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.process
}

func (a *app) verify(user string, token held) {
	p := a.running()
	if p == nil {
		return
	}
	ctx, cancel := bounded(4 * time.Second)
	defer cancel()
	h := a.world.history
	o := h.Begin(judge.Verify, user)
	o.Process, o.Session, o.Key, o.Expires = a.host, token.session, token.key, token.expires
	if a.grace == 0 {
		o.Verified(ctx, p.Client, token.raw)
	} else {
		a.serve(ctx, p, o, token)
	}
	if o.Outcome == judge.OK {
		o.Early, o.Late = a.world.leniency(o)
	}
	if o.FromMemory {
		a.remembered.Add(1)
	}
	h.End(o)
	if o.Outcome == judge.OK && o.Reason == v1.VerifyResponse_NONE {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.latest[user] = token
	}
}

// verifyByApps has all applications verify the token of a user that they accepted last.
func (w *World) verifyByApps(user string) {
	for _, a := range w.apps {
		w.running.Go(func() { a.verifyAgain(user) })
	}
}

// answers is the network of an application. Some answers are late.
type answers struct {
	app   *app
	front *front
	hosts []string
	next  http.RoundTripper
	// rate is that of the application's clock. Go has only one clock here, so leases last longer where the clock is slow, and shorter
	// where it is fast.
	rate float64

	mu  sync.Mutex
	rng *rand.Rand
}

func (t *answers) RoundTrip(r *http.Request) (*http.Response, error) {
	if cut := t.app.outage.Load(); cut != nil {
		return nil, cut.fail(r.Context())
	}
	res, err := t.exchange(r)
	if cut := t.app.outage.Load(); cut != nil && err == nil {
		_ = res.Body.Close()
		return nil, cut.fail(r.Context())
	}
	if err == nil && r.URL.Path == keyquorumv1connect.TokenServiceVerifyBatchProcedure {
		t.front.batched()
	}
	if err == nil && r.URL.Path == keyquorumv1connect.LoginServiceRefreshProcedure {
		time.Sleep(refreshDelay)
	}
	return res, err
}

func (t *answers) exchange(r *http.Request) (*http.Response, error) {
	sent := time.Now()
	if barred := t.app.barred.Load(); barred != nil && *barred == r.URL.Hostname() {
		return nil, &net.OpError{Op: "dial", Err: errors.New("simulated: connection refused")}
	}
	r = r.Clone(r.Context())
	if t.app.balanced.Load() {
		r.URL.Host = t.hosts[int(t.app.turn.Add(1))%len(t.hosts)]
		r.Host = r.URL.Host
	}
	r.Header.Del("Accept-Encoding")
	res, err := t.app.world.overhear(r, t.next).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if r.URL.Path == keyquorumv1connect.CallServiceStreamProcedure { // only the network delays these answers
		t.app.follows.Store(new(r.URL.Hostname()))
		return res, nil
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err != nil {
		return nil, err
	}
	most := 500 * time.Millisecond // the client then asks another node
	if strings.HasSuffix(r.URL.Path, "/Follow") && res.StatusCode == http.StatusOK {
		if body, most, err = t.lease(r, sent, body); err != nil {
			return nil, err
		}
	}
	res.Body, res.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	if err := t.late(r.Context(), most); err != nil {
		return nil, err
	}
	return res, nil
}

// lease changes the lease of an answer by the rate of the clock. It also returns how late the answer may be.
func (t *answers) lease(r *http.Request, sent time.Time, body []byte) (_ []byte, most time.Duration, _ error) {
	var res v1.FollowResponse
	if err := proto.Unmarshal(body, &res); err != nil {
		return nil, 0, fmt.Errorf("an answer to Follow: %w", err)
	}
	if res.Lease != nil {
		t.app.follows.Store(new(r.URL.Hostname()))
		res.Lease = durationpb.New(time.Duration(float64(res.GetLease().AsDuration()) / t.rate))
	}
	if length := res.GetLease().AsDuration(); length > 0 {
		t.front.lent(sent.Add(length))
	}
	if most = 3 * time.Second; res.Lease == nil && t.app.hasOnlyOutages() { // late greetings from all nodes would be an outage
		most = time.Millisecond
	}
	body, err := proto.Marshal(&res)
	return body, most, err
}

// late delays one answer in ten.
func (t *answers) late(ctx context.Context, most time.Duration) error {
	t.mu.Lock()
	late, by := t.rng.IntN(10) == 0, time.Duration(t.rng.Int64N(int64(most)))
	t.mu.Unlock()
	if !late {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(by):
		return nil
	}
}

// ofApp changes something about an application for a time, and returns proof that the application answered from its memory meanwhile.
func (w *World) ofApp(s Step, do func(*app)) string {
	a := w.apps[s.Who-firstApp]
	before := a.remembered.Load()
	do(a)
	if n := a.remembered.Load() - before; n > 0 {
		return fmt.Sprintf("it accepted %d tokens from its memory", n)
	}
	return ""
}

func (w *World) appPause(s Step) string {
	return w.ofApp(s, func(a *app) {
		w.net.Freeze(a.host)
		w.sleep(s.For)
		w.net.Thaw(a.host)
	})
}

func (w *World) appMove(s Step) string {
	return w.ofApp(s, func(a *app) {
		from := a.follows.Load()
		if from == nil {
			return
		}
		a.barred.Store(from)
		w.net.Reset(a.host, *from)
		w.sleep(s.For)
		a.barred.Store(nil)
	})
}

// appBalanced ends with a restart, as the client would not try caching again for the rest of the run.
func (w *World) appBalanced(s Step) string {
	return w.ofApp(s, func(a *app) {
		a.balanced.Store(true)
		w.sleep(s.For)
		a.balanced.Store(false)
		a.restart()
	})
}

func (w *World) appRestart(s Step) string {
	return w.ofApp(s, func(a *app) {
		a.restart()
		w.sleep(s.For)
	})
}
