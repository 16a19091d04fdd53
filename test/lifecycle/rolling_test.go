//go:build unix

package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

// callers is the number of ways in which logInAndOut uses the cluster.
const callers = 6

// rollout is a cluster whose nodes change their build while callers of both builds use it.
type rollout struct {
	*e2e.Cluster
	t            *testing.T
	from         released.Release
	old, current *generation
	load         *e2e.Load
	// ledger has a valid and a revoked token from each phase.
	ledger *e2e.Ledger
	// loggedIn and loggedOut have a refresh token from each phase, if the release has such tokens.
	loggedIn, loggedOut []string
}

// Each release since 0.0.2 needs a service in testdata that was written against it.
func TestRollingUpgrade(t *testing.T) {
	testkit.Full(t)
	for _, from := range slices.Backward(released.All[1:]) {
		t.Run(from.Version, func(t *testing.T) {
			r := startRollout(t, released.Get(t, from.Version))
			r.replaceTheBinaries()
			returning := r.Nodes
			if from.Version != released.Latest() {
				returning = r.Nodes[:testkit.ByLevel(1, 1, len(r.Nodes))]
			}
			r.roll("back", r.old, returning...)
			r.roll("forward again", r.current, returning...)
			r.upgrade()
			r.load.Stop()
			r.killAllNodes()
			r.oldCallersLogOut()
			r.goBackAfterTheUpgrade(r.Nodes[2])
			for _, n := range r.Nodes {
				testkit.Await(t, "the old command line to verify the audit chain of "+n.Name, func() bool {
					_, err := r.old.do(t.Context(), "audit", "verify", filepath.Join(n.Dir, "audit"))
					return err == nil
				})
			}
		})
	}
}

// startRollout founds a cluster with a release, and starts the callers.
func startRollout(t *testing.T, from released.Checkout) *rollout {
	r := &rollout{Cluster: e2e.New(t, 3), t: t, from: from.Release, ledger: e2e.NewLedger()}
	for _, n := range r.Nodes {
		n.Flags = []string{"--snapshot-interval=1s", "--snapshot-threshold=32", "--trailing-logs=256"}
		installBinary(n, from.Binary)
	}
	r.Found()
	r.old = startGeneration(t, r.Cluster, from.Version, from.Dir, from.Binary)
	r.current = startGeneration(t, r.Cluster, from.Version, testkit.Root(), testkit.Binary(t))
	r.load = e2e.StartLoad(t, callers, r.logInAndOut)
	r.addSessions("founded")
	return r
}

// changesFormat reports whether "keyquorum upgrade" has anything to do.
func (r *rollout) changesFormat() bool { return r.from.Format < fsm.NewestFormat }

// replaceTheBinaries takes all nodes to the current build. Before the last one follows, it has to lead the new nodes,
// and to read a snapshot of theirs.
func (r *rollout) replaceTheBinaries() {
	last := r.Nodes[2]
	r.newFeaturesAreRefused()
	r.roll("forward", r.current, r.Nodes[:2]...)
	r.handLeadershipTo(last)
	r.newFeaturesAreRefused()
	r.catchUpBySnapshot(last)
	switch _, err := r.current.do(r.t.Context(), "upgrade"); {
	case !r.changesFormat():
		r.check(err)
	case err == nil || !strings.Contains(err.Error(), last.Name):
		r.t.Fatalf("upgrade must be refused because of %s: %v", last.Name, err)
	}
	r.roll("forward", r.current, last)
	r.newFeaturesAreRefused()
}

func (r *rollout) handLeadershipTo(n *e2e.Node) {
	testkit.Await(r.t, n.Name+" to lead", func() bool {
		r.Leader().API().TransferLeadership(r.t.Context(), &v1.TransferLeadershipRequest{Node: n.Name})
		return r.Leader() == n
	})
}

// upgrade switches to the newest format, after several attempts that are killed.
func (r *rollout) upgrade() {
	if status := r.must(r.current, "status"); strings.Contains(status, "keyquorum upgrade") != r.changesFormat() {
		r.t.Errorf("status must advise the upgrade exactly if there is a newer format:\n%s", status)
	}
	for _, n := range r.Nodes {
		if hasJournal(n) && r.from.Format < 3 {
			r.t.Errorf("%s has a journal before the upgrade", n.Name)
		}
	}
	r.load.Phase("upgrade")
	for _, killedAfter := range []time.Duration{10, 20, 40, 80} {
		ctx, cancel := context.WithTimeout(r.t.Context(), killedAfter*time.Millisecond)
		r.current.do(ctx, "upgrade")
		cancel()
	}
	r.must(r.current, "upgrade")
	for _, n := range r.Nodes {
		testkit.Await(r.t, "the journal of "+n.Name, func() bool { return hasJournal(n) })
	}
	r.newFeaturesWork()
	r.roll("upgraded", r.current, r.Leader())
	if status := r.must(r.current, "status"); strings.Contains(status, "keyquorum upgrade") {
		r.t.Errorf("status still advises the upgrade:\n%s", status)
	}
	r.must(r.old, "status")
}

func hasJournal(n *e2e.Node) bool {
	_, err := os.Stat(filepath.Join(n.Dir, "raft.db.journal"))
	return err == nil
}

// killAllNodes kills the nodes while they write, so the last logins and logouts are only in their journals. The services
// and gateways of both builds must then go on without a restart.
func (r *rollout) killAllNodes() {
	r.addSessions("before the kill")
	ctx, stop := context.WithCancel(r.t.Context())
	defer stop()
	api := r.Client()
	var written atomic.Int64
	var writers sync.WaitGroup
	for writer := range 4 {
		writers.Go(func() {
			for i := 0; r.ledger.Issue(ctx, api, fmt.Sprint("killed-", writer, "-", i), time.Hour) == nil; i++ {
				written.Add(1)
			}
		})
	}
	testkit.Await(r.t, "writes", func() bool { return written.Load() >= 50 })
	for _, n := range r.Nodes {
		n.Kill()
	}
	stop()
	writers.Wait()
	for _, n := range r.Nodes {
		n.Start()
	}
	for _, n := range r.Nodes {
		n.AwaitReady()
	}
	for caller := range callers {
		testkit.Await(r.t, "the callers to find the cluster again", func() bool { return r.logInAndOut(r.t.Context(), caller, 0) == nil })
	}
	r.checkSessions(r.Nodes...)
}

// goBackAfterTheUpgrade starts a node with the old build. If the format has changed, that is refused and harms nothing.
func (r *rollout) goBackAfterTheUpgrade(n *e2e.Node) {
	n.Terminate()
	installBinary(n, r.old.binary)
	if r.changesFormat() {
		if said := n.Refuses(); !strings.Contains(said, "newer format") {
			r.t.Errorf("the old build does not name the format:\n%s", said)
		}
		installBinary(n, r.current.binary)
	}
	n.Start()
	r.checkSessions(r.Nodes...)
}

func installBinary(n *e2e.Node, binary string) {
	n.Setup = fmt.Sprintf(`shift; set -- %q "$@"`, binary)
}

func (r *rollout) must(g *generation, args ...string) string {
	r.t.Helper()
	out, err := g.do(r.t.Context(), args...)
	if err != nil {
		r.t.Fatal(err)
	}
	return strings.Join(strings.Fields(out), " ")
}

// logInAndOut has all services and gateways accept a new token, and refuse it after the logout.
func (r *rollout) logInAndOut(ctx context.Context, caller, _ int) error {
	g, user := []*generation{r.old, r.current}[caller%2], fmt.Sprint("user", caller)
	if caller >= 4 && r.oldCallersRefresh() {
		return r.refreshAndLogOut(ctx, g, user)
	}
	do := g.app.do
	if caller < 2 {
		do = g.do
	}
	token, err := do(ctx, "issue", user)
	if err != nil {
		return err
	}
	if err := r.authenticate(ctx, token, http.StatusOK); err != nil {
		return err
	}
	if _, err := do(ctx, "revoke", user); err != nil {
		return err
	}
	return r.authenticate(ctx, token, http.StatusUnauthorized)
}

// authenticate fails unless all services and gateways answer a token with the status.
func (r *rollout) authenticate(ctx context.Context, token string, status int) error {
	for _, s := range []httpService{r.old.app, r.old.gateway, r.current.app, r.current.gateway} {
		if _, err := s.post(ctx, "/auth", token, status); err != nil {
			return err
		}
	}
	return nil
}

// roll restarts one node after another with a build.
func (r *rollout) roll(direction string, to *generation, nodes ...*e2e.Node) {
	for _, n := range nodes {
		phase := direction + " " + n.Name
		r.load.Phase(phase)
		n.Terminate()
		installBinary(n, to.binary)
		n.Start()
		if version := n.AwaitReady().GetNode().GetVersion(); (version == r.from.Version) != (to == r.old) {
			r.t.Fatalf("%s: the node runs version %s", phase, version)
		}
		r.addSessions(phase)
		r.load.Await(5)
		r.checkSessions(r.Nodes...)
	}
}

// addSessions adds valid and revoked sessions, which every later phase checks.
func (r *rollout) addSessions(phase string) {
	api, ctx := r.Client(), r.t.Context()
	err := errors.Join(r.ledger.Issue(ctx, api, phase, time.Hour), r.ledger.Revoke(ctx, api, phase),
		r.ledger.Issue(ctx, api, phase, time.Hour))
	if err != nil {
		r.t.Fatalf("%s: %v", phase, err)
	}
	if r.oldCallersRefresh() {
		r.addRefreshSessions()
	}
}

func (r *rollout) checkSessions(at ...*e2e.Node) {
	r.ledger.Check(r.t, at...)
	r.checkRefreshSessions()
}

// catchUpBySnapshot keeps a node away until the others have truncated the entries that it lacks.
func (r *rollout) catchUpBySnapshot(n *e2e.Node) {
	r.load.Phase("snapshot to " + n.Name)
	n.Terminate()
	logged, leader := len(n.Log()), r.Leader()
	needed := leader.AwaitReady().GetCommitIndex() + 256
	testkit.Await(r.t, "the leader to truncate its log", func() bool {
		snapshots, _ := os.ReadDir(filepath.Join(leader.Dir, "snapshots"))
		later := 0
		for _, s := range snapshots {
			var term, index uint64
			if fmt.Sscanf(s.Name(), "%d-%d-", &term, &index); index > needed {
				later++
			}
		}
		return later >= 2 // the log is truncated after a snapshot, and before the next
	})
	n.Start()
	n.AwaitReady()
	testkit.Await(r.t, "the gap in the audit records that only a snapshot leaves", func() bool {
		return strings.Contains(n.Log()[logged:], "audit records are missing here")
	})
	r.checkSessions(n)
}
