package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// watchWorld has streams that begin and end while faults, chosen by a seed, hit one node or one watcher at a time.
type watchWorld struct {
	*cluster.Cluster
	t        *testing.T
	random   *rand.Rand
	app      *service
	watchers []*service
	streams  []*stream
	users    int
}

// watchFault happens to a member or a watcher, and is over after about the given time.
type watchFault struct {
	name string
	// keepsLeases is set if watches must still be cancelled before the logout returns.
	keepsLeases bool
	run         func(m *cluster.Member, watcher string, d time.Duration)
}

func (w *watchWorld) faults() []watchFault {
	return []watchFault{
		{"none", true, func(*cluster.Member, string, time.Duration) {}},
		{"everything", true, func(*cluster.Member, string, time.Duration) {
			if err := switchMode(w.t.Context(), w.Cluster); err != nil {
				w.t.Error(err)
			}
		}},
		{"new leader", true, func(m *cluster.Member, _ string, _ time.Duration) {
			req := &v1.TransferLeadershipRequest{}
			if _, err := m.Node().Services.Cluster.TransferLeadership(cluster.As(w.t.Context()), req); err != nil {
				w.t.Error(err)
			}
		}},
		{"restart", true, func(m *cluster.Member, _ string, d time.Duration) {
			w.Shutdown(m)
			time.Sleep(d)
			w.Restart(m)
		}},
		{"crash", false, func(m *cluster.Member, _ string, d time.Duration) {
			w.Kill(m)
			time.Sleep(d)
			w.Restart(m)
		}},
		{"partition", false, func(m *cluster.Member, _ string, d time.Duration) {
			w.Partition(m)
			time.Sleep(3 * d)
		}},
		{"hung node", false, func(m *cluster.Member, _ string, d time.Duration) {
			w.Net.Freeze(m.Host)
			time.Sleep(3 * d)
		}},
		{"hung watcher", false, func(_ *cluster.Member, host string, d time.Duration) {
			w.Net.Freeze(host)
			time.Sleep(d)
		}},
	}
}

// After a logout Check fails, and the context is cancelled: before the logout returns, unless a lease was lost. No
// other stream is ever cancelled. In three of four seeds, the clients use call streams, as they do by default.
func TestWatchesUnderFaults(t *testing.T) {
	for seed := range uint64(repeats(40)) {
		streams, calls := seed%4 != 3, func(cfg *client.Config) { cfg.CallStream = client.CallStreamOn }
		if !streams {
			calls = func(cfg *client.Config) { cfg.CallStream = client.CallStreamOff }
		}
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{})
				w := &watchWorld{Cluster: c, t: t, random: rand.New(rand.NewPCG(seed, 0))}
				w.app = newService(t, c, "app", calls)
				w.watchers = []*service{
					newWatcher(t, c, "a", calls), newWatcher(t, c, "b", calls), newWatcher(t, c, "c", calls, withoutCache),
				}
				w.watchers[0].openStream(t, "first", lasting(0)...).stop()
				if separate := w.watchers[0].followed.Load(); streams != (separate == 0) {
					t.Fatalf("call streams: %t, but the first lease took %d requests of their own", streams, separate)
				}
				faults := w.faults()
				for _, i := range w.random.Perm(2 * len(faults)) {
					w.round(faults[i/2])
				}
			})
		})
	}
}

func (w *watchWorld) upTo(d time.Duration) time.Duration {
	return time.Duration(w.random.Int64N(int64(d)))
}

func (w *watchWorld) round(fault watchFault) {
	const streams, logouts = 18, 6
	for ; len(w.streams) < streams; w.users++ {
		options := [][]client.IssueOption{lasting(0), {client.WithTTL(time.Hour)}}[w.random.IntN(2)]
		w.streams = append(w.streams, w.watchers[w.users%3].openStream(w.t, fmt.Sprint("user-", w.users), options...))
	}
	w.random.Shuffle(streams, func(i, j int) { w.streams[i], w.streams[j] = w.streams[j], w.streams[i] })
	if s := w.streams[logouts]; s.token.RevealRefresh() != "" && time.Since(s.token.ExpiresAt) < 4*time.Minute {
		s.refresh()
	}
	var ending sync.WaitGroup
	for i, s := range w.streams[:logouts] {
		after, claims := w.upTo(50*time.Millisecond<<i), w.random.IntN(3) == 0
		ending.Go(func() { time.Sleep(after); w.end(s, claims, fault) })
	}
	time.Sleep(w.upTo(50 * time.Millisecond))
	fault.run(w.Members()[w.random.IntN(3)], w.watchers[w.random.IntN(3)].host, w.upTo(4*time.Second))
	w.Heal()
	ending.Wait()
	w.AwaitSettled()
	time.Sleep(3 * time.Second)
	w.awaitLeases(w.streams[logouts:], 0)
	for _, s := range w.streams[:logouts] {
		s.want(client.ErrInvalidToken, "after "+fault.name)
	}
	w.streams = w.streams[logouts:]
	for _, s := range w.streams {
		s.want(nil, "after "+fault.name)
	}
	if !fault.keepsLeases { // a lease from before the fault may still run out, and the next fault would get the blame
		w.awaitLeases(w.streams, fsm.DefaultSettings().MaxStaleness)
	}
}

// awaitLeases waits until the clients of these streams have had leases for a time without a gap. A client without
// watches returns its lease.
func (w *watchWorld) awaitLeases(streams []*stream, steady time.Duration) {
	since := time.Now()
	w.Await("leases", func() bool {
		if slices.ContainsFunc(streams, func(s *stream) bool { return s.at.Stats().LeaseAge < 0 }) {
			since = time.Now()
			return false
		}
		return time.Since(since) >= steady
	})
}

// end ends a stream by a logout or by new claims, and checks it as soon as that has returned.
func (w *watchWorld) end(s *stream, claims bool, fault watchFault) {
	err := client.ErrUnavailable
	for try := 0; try < 100 && errors.Is(err, client.ErrUnavailable); try++ {
		if time.Sleep(time.Duration(try) * 10 * time.Millisecond); claims {
			_, err = w.app.SetClaims(w.t.Context(), s.user, map[string]int{"level": 1}, client.RevokePlain())
		} else {
			err = w.app.RevokeUser(w.t.Context(), s.user)
		}
	}
	if err != nil {
		w.t.Errorf("%s: %v", fault.name, err)
	}
	if fault.keepsLeases && context.Cause(s.ctx) == nil {
		w.t.Errorf("%s: the logout of %s has returned before %s cancelled its watch", fault.name, s.user, s.at.host)
	}
	if s.at.Check(s.ctx) == nil {
		w.t.Errorf("%s: Check passes at %s after the logout of %s", fault.name, s.at.host, s.user)
	}
}
