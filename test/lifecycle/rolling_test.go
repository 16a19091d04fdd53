//go:build lifecycle && unix

package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// rollout is a cluster whose nodes change their build while callers of both builds use it.
type rollout struct {
	*e2e.Cluster
	t            *testing.T
	old, current *generation
	load         *e2e.Load
	// ledger has a valid and a revoked token from each phase.
	ledger *e2e.Ledger
}

func TestRollingUpgradeFrom69070c3(t *testing.T) {
	checkout := released(t, "69070c3")
	oldBinary := filepath.Join(checkout, "bin", "keyquorum")
	r := &rollout{Cluster: e2e.New(t, 3), t: t, ledger: e2e.NewLedger()}
	for _, n := range r.Nodes {
		n.Flags = []string{"--snapshot-interval=1s", "--snapshot-threshold=32", "--trailing-logs=256"}
		installBinary(n, oldBinary)
	}
	r.Found()
	r.old = startGeneration(t, r.Cluster, checkout, oldBinary)
	r.current = startGeneration(t, r.Cluster, "../..", e2e.Binary(t))
	r.load = e2e.StartLoad(t, 6, r.logInAndOut)
	last := r.Nodes[2]

	r.newFeaturesAreRefused()
	r.roll("forward", r.current, r.Nodes[:2]...)
	e2e.Await(t, "the old node to lead", func() bool {
		r.Leader().API().TransferLeadership(t.Context(), &v1.TransferLeadershipRequest{Node: last.Name})
		return r.Leader() == last
	})
	r.newFeaturesAreRefused()
	r.catchUpBySnapshot(last)
	if _, err := r.current.do(t.Context(), "upgrade"); err == nil || !strings.Contains(err.Error(), last.Name) {
		t.Fatalf("upgrade must be refused because of %s: %v", last.Name, err)
	}
	r.roll("forward", r.current, last)
	r.newFeaturesAreRefused()
	r.roll("back", r.old, r.Nodes...)
	r.roll("forward again", r.current, r.Nodes...)

	if status := r.must(r.current, "status"); !strings.Contains(status, "keyquorum upgrade") {
		t.Errorf("status does not name the next step:\n%s", status)
	}
	r.load.Phase("upgrade")
	for _, killedAfter := range []time.Duration{10, 20, 40, 80} {
		ctx, cancel := context.WithTimeout(t.Context(), killedAfter*time.Millisecond)
		r.current.do(ctx, "upgrade")
		cancel()
	}
	r.must(r.current, "upgrade")
	r.newFeaturesWork()
	r.roll("upgraded", r.current, r.Leader())
	if status := r.must(r.current, "status"); strings.Contains(status, "keyquorum upgrade") {
		t.Errorf("status still advises the upgrade:\n%s", status)
	}
	r.must(r.old, "status")
	r.load.Stop()
	r.oldCallersLogOut()

	// Going back is now refused, and harms nothing.
	last.Terminate()
	installBinary(last, oldBinary)
	if said := last.Refuses(); !strings.Contains(said, "newer format") {
		t.Errorf("the old build does not name the format:\n%s", said)
	}
	installBinary(last, r.current.binary)
	last.Start()
	r.ledger.Check(t, r.Nodes...)
	for _, n := range r.Nodes {
		e2e.Await(t, "the old command line to verify the audit chain of "+n.Name, func() bool {
			_, err := r.old.do(t.Context(), "audit", "verify", filepath.Join(n.Dir, "audit"))
			return err == nil
		})
	}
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
		if version := n.AwaitReady().GetNode().GetVersion(); (version == "69070c3") != (to == r.old) {
			r.t.Fatalf("%s: the node runs version %s", phase, version)
		}
		api, ctx := r.Client(), r.t.Context()
		err := errors.Join(r.ledger.Issue(ctx, api, phase, time.Hour), r.ledger.Revoke(ctx, api, phase),
			r.ledger.Issue(ctx, api, phase, time.Hour))
		if err != nil {
			r.t.Fatalf("%s: %v", phase, err)
		}
		r.load.Await(5)
		r.ledger.Check(r.t, r.Nodes...)
	}
}

// catchUpBySnapshot keeps a node away until the others have truncated the entries that it lacks.
func (r *rollout) catchUpBySnapshot(n *e2e.Node) {
	r.load.Phase("snapshot to " + n.Name)
	n.Terminate()
	logged, leader := len(n.Log()), r.Leader()
	needed := leader.AwaitReady().GetCommitIndex() + 256
	e2e.Await(r.t, "the leader to truncate its log", func() bool {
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
	e2e.Await(r.t, "the gap in the audit records that only a snapshot leaves", func() bool {
		return strings.Contains(n.Log()[logged:], "audit records are missing here")
	})
	r.ledger.Check(r.t, n)
}
