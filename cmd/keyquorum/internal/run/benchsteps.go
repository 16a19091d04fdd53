package run

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// cachedRounds and maxCachedCalls limit the cached verifications: for each token, and in all.
	cachedRounds, maxCachedCalls = 200, 2_000_000
	// benchSessionLife ends the sessions with refresh tokens that a killed run leaves.
	benchSessionLife = time.Hour
)

// bench is one run of "keyquorum bench".
type bench struct {
	flags    *Bench
	kq       *client.Client
	progress *cli.Progress
	users    []benchUser
	report   BenchReport
}

type benchUser struct {
	name  string
	token *client.Token
	// loggedIn means that the cluster may have a session of the user.
	loggedIn bool
}

// benchStep is the result of one kind of call.
type benchStep struct {
	Name      string  `json:"name"`
	Calls     int     `json:"calls"`
	PerSecond float64 `json:"perSecond"`
	P50       float64 `json:"p50Seconds"`
	P99       float64 `json:"p99Seconds"`
}

// benchCall makes the call with a number.
type benchCall func(ctx context.Context, i int) error

func newBench(flags *Bench, kq *client.Client, prefix string, p *cli.Progress) *bench {
	b := &bench{flags: flags, kq: kq, progress: p, users: make([]benchUser, flags.Users)}
	b.report = BenchReport{UserPrefix: prefix, Callers: flags.Callers}
	for i := range b.users {
		b.users[i].name = prefix + strconv.Itoa(i)
	}
	return b
}

// run measures all steps. Each uses the users that the step before it has reached in its time.
func (b *bench) run(ctx context.Context) (err error) {
	if b.report.Users, err = b.measure(ctx, "issue", len(b.users), b.issue); err != nil {
		return err
	}
	seen, err := b.measure(ctx, "first verify", b.report.Users, b.verify)
	if err != nil {
		return err
	}
	if err := b.measureCache(ctx, seen); err != nil {
		return err
	}
	if err := b.measureRefresh(ctx); err != nil {
		return err
	}
	_, err = b.measure(ctx, "revoke", b.report.Users, b.revoke)
	return err
}

func (b *bench) issue(ctx context.Context, i int) (err error) {
	u := &b.users[i]
	u.token, err = b.kq.Issue(ctx, u.name, nil)
	u.loggedIn = err == nil || errors.Is(err, client.ErrUnavailable)
	return err
}

func (b *bench) verify(ctx context.Context, i int) error {
	u := &b.users[i]
	v, err := b.kq.Verify(ctx, u.token.Reveal())
	switch {
	case errors.Is(err, client.ErrInvalidToken):
		return fmt.Errorf("%w: if it has expired, use a --duration well below the cluster's default-ttl", err)
	case err == nil && v.User != u.name:
		return fmt.Errorf("%w: a token was verified as that of another user", cli.ErrBadAnswer)
	}
	return err
}

func (b *bench) revoke(ctx context.Context, i int) error {
	err := b.kq.RevokeUser(ctx, b.users[i].name)
	b.users[i].loggedIn = err != nil
	return err
}

func (b *bench) measureCache(ctx context.Context, users int) error {
	b.progress.Step("filling the cache") // the client keeps verdicts only once it has a lease
	for end := time.Now().Add(b.flags.Duration); time.Now().Before(end); {
		misses := b.kq.Stats().Misses
		if _, err := b.each(ctx, users, time.Until(end), b.verify); err != nil {
			return err
		}
		if b.kq.Stats().Misses == misses {
			break
		}
	}
	hits := b.kq.Stats().Hits
	calls, err := b.measure(ctx, "cached verify", min(users*cachedRounds, maxCachedCalls),
		func(ctx context.Context, i int) error { return b.verify(ctx, i%users) })
	b.report.CacheHitRatio = float64(b.kq.Stats().Hits-hits) / float64(max(calls, 1))
	return err
}

// noRefreshTokens are the errors of a login that the cluster's format or version, its settings, or the limits of an
// API token do not allow.
var noRefreshTokens = []error{
	rpcclient.ErrFailedPrecondition, rpcclient.ErrUnimplemented,
	rpcclient.ErrInvalidArgument, rpcclient.ErrPermissionDenied,
}

// measureRefresh gives the users a second session, with a refresh token, where that is allowed.
func (b *bench) measureRefresh(ctx context.Context) error {
	users, err := b.measure(ctx, "issue with refresh", b.report.Users, func(ctx context.Context, i int) (err error) {
		u := &b.users[i]
		u.token, err = b.kq.Issue(ctx, u.name, nil, client.WithRefresh(0, benchSessionLife))
		return err
	})
	if refusal, ok := errors.AsType[*rpcclient.Error](err); ok && cli.IsAny(err, noRefreshTokens...) {
		b.report.RefreshSkipped = refusal.Message
		return nil
	}
	if err != nil {
		return err
	}
	_, err = b.measure(ctx, "refresh", users, func(ctx context.Context, i int) error {
		_, err := b.kq.Refresh(ctx, b.users[i].token.RevealRefresh())
		return err
	})
	return err
}

func (b *bench) loggedIn() (users []*benchUser) {
	for i := range b.users {
		if b.users[i].loggedIn {
			users = append(users, &b.users[i])
		}
	}
	return users
}

// removeUsers ends all sessions that are left. It gives up at the first failure, which the client has retried.
func (b *bench) removeUsers(ctx context.Context) error {
	left := b.loggedIn()
	b.progress.Step(fmt.Sprintf("removing %d users", len(left)))
	_, err := timeCalls(ctx, max(b.flags.Callers, 64), len(left), func(i int) error {
		_, err := b.flags.Client.Revoke(ctx, &v1.RevokeRequest{User: left[i].name})
		left[i].loggedIn = err != nil
		return err
	})
	return err
}

// measure adds a step to the report, and returns how many calls it has made.
func (b *bench) measure(ctx context.Context, name string, calls int, call benchCall) (int, error) {
	b.progress.Step("measuring " + name)
	begun := time.Now()
	took, err := b.each(ctx, calls, b.flags.Duration, call)
	if err != nil {
		return 0, err
	}
	b.report.Steps = append(b.report.Steps, newBenchStep(name, took, time.Since(begun)))
	return len(took), nil
}

func newBenchStep(name string, took []time.Duration, elapsed time.Duration) benchStep {
	slices.Sort(took)
	percentile := func(p int) float64 { return took[(len(took)*p+99)/100-1].Seconds() }
	return benchStep{name, len(took), float64(len(took)) / max(elapsed, 1).Seconds(), percentile(50), percentile(99)}
}

// each makes calls until the limit has passed or ctx ends. It lets open calls finish: a cancelled login could be
// applied after its user's removal.
func (b *bench) each(ctx context.Context, calls int, limit time.Duration, call benchCall) ([]time.Duration, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	starting, stop := context.WithTimeout(ctx, limit)
	defer stop()
	open := context.WithoutCancel(ctx)
	if b.flags.Timeout > 0 { // one deadline for all: a timer would cost more than a cached verification
		var cancel context.CancelFunc
		open, cancel = context.WithTimeout(open, limit+b.flags.Timeout)
		defer cancel()
	}
	took, err := timeCalls(starting, b.flags.Callers, calls, func(i int) error { return call(open, i) })
	if err == nil {
		err = ctx.Err()
	}
	return took, err
}

// timeCalls makes the calls from 0 on, without gaps, and returns what each took. After an error or the end of ctx it
// starts no more, except the first.
func timeCalls(ctx context.Context, callers, calls int, call func(i int) error) ([]time.Duration, error) {
	took := make([]time.Duration, calls)
	var next atomic.Int64
	all, ctx := errgroup.WithContext(ctx)
	for range callers {
		all.Go(func() error {
			for ctx.Err() == nil || next.Load() == 0 {
				i := int(next.Add(1)) - 1
				if i >= calls {
					break
				}
				begun := time.Now()
				if err := call(i); err != nil {
					return err
				}
				took[i] = time.Since(begun)
			}
			return nil
		})
	}
	err := all.Wait()
	return took[:min(int(next.Load()), calls)], err
}
