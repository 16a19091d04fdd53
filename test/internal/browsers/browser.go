// Package browsers simulates browsers that stay logged in with refresh tokens, and checks P11 from what they see:
// nobody is logged out by mistake, and a copied token stops working. It works in virtual and in real time.
package browsers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

// Cluster is what a browser calls, such as a *rpcclient.Client. judge.OutcomeOf must understand its errors.
type Cluster interface {
	Login(context.Context, *v1.LoginRequest) (*v1.LoginResponse, error)
	Refresh(context.Context, *v1.RefreshRequest) (*v1.RefreshResponse, error)
}

// Config describes a browser and its network. P11 holds if 2*Delay + Timeout is at most RoundTrip.
type Config struct {
	// User must be used by no other caller.
	User string
	// TTL is the lifetime of access tokens.
	TTL time.Duration
	// Tabs is the largest number of parallel refreshes in one visit.
	Tabs int
	// Loss is the share of responses that do not reach the cookie jar.
	Loss float64
	// Theft is the probability that the refresh token is copied before a visit. That happens once in a session.
	Theft float64
	// Delay is the longest delay of a request, and of a response. Timeout limits each call.
	Delay, Timeout time.Duration
}

// Browser has tabs that share a cookie jar. It is safe for concurrent use.
type Browser struct {
	cluster Cluster
	cfg     Config

	mu        sync.Mutex
	rng       *rand.Rand
	sessions  []*session
	current   *session // nil while logged out
	loggingIn bool
}

// New returns a browser that is logged out. It takes over rng.
func New(cluster Cluster, cfg Config, rng *rand.Rand) *Browser {
	return &Browser{cluster: cluster, cfg: cfg, rng: rng}
}

// Run makes visits, and uses the copy if there is one, until the given time or the end of ctx. pause is the mean time
// between two visits, which can overlap.
func (b *Browser) Run(ctx context.Context, until time.Time, pause time.Duration) {
	var all sync.WaitGroup
	for _, act := range []func(context.Context){b.Visit, b.UseCopy} {
		all.Go(func() {
			for sleep(ctx, min(b.upTo(2*pause), time.Until(until))) && time.Now().Before(until) {
				all.Go(func() { act(ctx) })
			}
		})
	}
	all.Wait()
}

// Visit refreshes in some tabs at once, or logs in if the browser is logged out.
func (b *Browser) Visit(ctx context.Context) {
	s := b.session()
	if s == nil {
		b.logIn(ctx)
		return
	}
	if b.draw() < b.cfg.Theft {
		s.copyJar()
	}
	var tabs sync.WaitGroup
	for range 1 + int(b.draw()*float64(b.cfg.Tabs)) {
		tabs.Go(func() { b.refresh(ctx, s) })
	}
	tabs.Wait()
}

// UseCopy lets the holder of the session's copied token refresh, if there is one.
func (b *Browser) UseCopy(ctx context.Context) {
	if s := b.session(); s != nil {
		b.useCopy(ctx, s)
	}
}

// Calm ends thefts, losses and delays, and reports whether a copy may still work. The browser must be at rest.
func (b *Browser) Calm() bool {
	b.cfg.Theft, b.cfg.Loss, b.cfg.Delay = 0, 0, 0
	return b.current != nil && b.current.copied != "" && !b.current.copyRefused
}

func (b *Browser) session() *session {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.current
}

func (b *Browser) logIn(ctx context.Context) {
	b.mu.Lock()
	if b.loggingIn || b.current != nil {
		b.mu.Unlock()
		return
	}
	b.loggingIn = true
	id := fmt.Sprintf("%016x", b.rng.Uint64())
	b.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, b.cfg.Timeout)
	defer cancel()
	began := time.Now()
	req := &v1.LoginRequest{User: b.cfg.User, Session: id, RequestId: id, Ttl: durationpb.New(b.cfg.TTL)}
	res, err := b.cluster.Login(ctx, req)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.loggingIn = false
	if err == nil {
		b.current = newSession(b.cfg.User+"/"+id, began, res.GetRefreshToken())
		b.current.firstKey, _ = fsm.ParseKeyID(res.GetKeyId())
		b.current.stubborn = b.rng.IntN(3) == 0
		b.sessions = append(b.sessions, b.current)
	}
}

// refresh is one request of one tab.
func (b *Browser) refresh(ctx context.Context, s *session) {
	r := s.fromJar()
	b.travel(ctx)
	switch offer, outcome := b.send(ctx, s, r); {
	case outcome == judge.Conflict:
		b.useCopy(ctx, s) // it must have ended too
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.current == s {
			b.current = nil
		}
	case outcome != judge.OK:
	case b.draw() < b.cfg.Loss:
		s.lose()
	default:
		b.travel(ctx)
		s.deliver(r, offer)
	}
}

func (b *Browser) useCopy(ctx context.Context, s *session) {
	if r, ok := s.fromCopy(); ok {
		b.send(ctx, s, r)
	}
}

func (b *Browser) send(ctx context.Context, s *session, r request) (offer string, outcome judge.Outcome) {
	ctx, cancel := context.WithTimeout(ctx, b.cfg.Timeout)
	defer cancel()
	res, err := b.cluster.Refresh(ctx, &v1.RefreshRequest{RefreshToken: r.token})
	switch outcome = judge.OutcomeOf(err); outcome {
	case judge.OK:
		s.served(r, res.GetRefreshToken())
	case judge.Conflict:
		s.refused(r, err)
	default:
		s.failed(r, err)
	}
	return res.GetRefreshToken(), outcome
}

// travel delays half of the messages.
func (b *Browser) travel(ctx context.Context) { sleep(ctx, b.upTo(2*b.cfg.Delay)-b.cfg.Delay) }

func (b *Browser) upTo(d time.Duration) time.Duration { return time.Duration(b.draw() * float64(d)) }

func (b *Browser) draw() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rng.Float64()
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
