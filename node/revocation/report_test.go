package revocation_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

// stuck are members that always give the same response.
type stuck struct{ res *peerv1.AppliedResponse }

func (s stuck) RequestApplied(context.Context, fsm.Member, *peerv1.AppliedRequest) (*peerv1.AppliedResponse, error) {
	time.Sleep(100 * time.Millisecond)
	return s.res, nil
}

func TestWhichReportsEndAWait(t *testing.T) {
	t.Parallel()
	const at = 5 // the position of the revocation
	for name, c := range map[string]struct {
		user, pendingUser  string
		pendingAt, through uint64
		ends               bool
	}{
		"another user's key":        {"ada", "bob", at - 1, at, true},
		"a later key of the user":   {"ada", "ada", at + 1, at + 1, true},
		"the user's key":            {"ada", "ada", at, at, false},
		"the user's earlier key":    {"ada", "ada", at - 1, at, false},
		"an unknown key":            {"ada", "", at - 1, at, false},
		"a report from before":      {"ada", "bob", at - 1, at - 1, false},
		"a node without reports":    {"ada", "", 0, 0, false},
		"a revocation of all users": {"", "bob", at - 1, at, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, res := newRig(t), &peerv1.AppliedResponse{Position: at - 2, ReportedThrough: c.through}
			if c.through != 0 {
				res.Pending = []*peerv1.PendingUser{{User: c.pendingUser, Position: c.pendingAt}}
			}
			r.cfg.Nodes = stuck{res}
			r.restart()
			if o, err := r.Wait(t.Context(), r.revoke(), c.user); err != nil || (o.Applied > 0) != c.ends {
				t.Errorf("%s: %+v, %v", name, o, err)
			}
		})
	}
}

func TestASilentNodeIsNamedWhateverItReportedBefore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		entry := r.revoke()
		nodes := &stuck{&peerv1.AppliedResponse{
			ReportedThrough: entry.Position,
			Pending:         []*peerv1.PendingUser{{User: "ada", Position: 1, Holders: []string{"client shop"}}},
		}}
		r.cfg.Nodes = nodes
		r.restart()
		if o, err := r.Wait(t.Context(), entry, "bob"); err != nil || o.WaitedFor() != "" {
			t.Fatalf("an unrelated logout: %+v, %v", o, err)
		}
		time.Sleep(time.Minute)
		nodes.res = nil
		o, err := r.Wait(t.Context(), r.revoke(), "ada")
		if err != nil || len(o.SlowNodes) == 0 || len(o.SlowHolders) > 0 {
			t.Errorf("a minute later, the logout waited for %q: %v", o.WaitedFor(), err)
		}
	})
}
