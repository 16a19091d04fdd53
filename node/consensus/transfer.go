package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// AwaitLeadership waits until this node has applied all that was committed before it led. It returns false if this node does not
// lead, or ctx ends first.
func (r *Raft) AwaitLeadership(ctx context.Context) bool { return r.barrier(ctx, time.Now()) }

// barrier implements AwaitLeadership.
//
// A transfer of leadership can hang, also one of an earlier term, in which this node was deposed while the other did not answer
// (issue 696 of hashicorp/raft): Raft then refuses all writes whenever the node leads. If that is still so when a transfer that
// began at since should have ended, the node halts, unless it is about to end.
func (r *Raft) barrier(ctx context.Context, since time.Time) bool {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := r.Await(attempt, r.Barrier(time.Second))
		cancel()
		switch {
		case err == nil:
			return true
		case errors.Is(err, fault.ErrShuttingDown), errors.Is(err, fault.ErrNotLeader) && !r.Leads():
			return false
		case errors.Is(err, fault.ErrNotLeader) && time.Since(since) > r.transferTimeout() && !r.cfg.Ending():
			r.cfg.Halt(fmt.Errorf("a transfer of leadership hangs: restart this node (%w)", err))
			return false
		}
		r.cfg.Logger.Debug("the barrier has to be tried again", "error", err)
		pace.Sleep(ctx, 50*time.Millisecond)
	}
	return false
}

// HandOver transfers leadership to the voter with the id; to any that accepts it if id is empty.
func (r *Raft) HandOver(ctx context.Context, id string) error {
	voters := slices.DeleteFunc(r.Servers(), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || s.ID == r.self || id != "" && string(s.ID) != id
	})
	if len(voters) == 0 && id != "" {
		return fault.ErrNotVoter
	}
	rand.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] }) //nolint:gosec // no secret depends on it
	err := fmt.Errorf("%w: there is no other voter", fault.ErrNotHandedOver)
	for _, s := range voters {
		if err = r.handOver(ctx, s); err == nil || !r.Leads() || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// handOver transfers leadership to a voter, unless that does not answer or lacks a part of the log: Raft takes no writes during a
// transfer.
//
// Raft gives up a transfer after one election timeout, but one can hang in hashicorp/raft 1.8.0 (issue 696), and its leader then
// refuses every write for ever. So after one that failed, this waits until Raft takes entries again, even if ctx ends. If it
// does not, the node halts, and the others elect a leader.
func (r *Raft) handOver(ctx context.Context, to raft.Server) error {
	if !r.Transport.MayTakeOver(to.ID) {
		member, _ := r.cfg.FSM.View().Member(string(to.ID))
		return fmt.Errorf("%w: %s does not answer, or has not caught up with the log: try again once it has, or name another voter",
			fault.ErrNotHandedOver, cmp.Or(member.Name, string(to.ID)))
	}
	begun := time.Now()
	ctx = context.WithoutCancel(ctx)
	attempt, cancel := context.WithTimeout(ctx, r.transferTimeout())
	defer cancel()
	err := r.Await(attempt, transfer{r.LeadershipTransferToServer(to.ID, to.Address)})
	if err != nil && !r.cfg.Ending() {
		ctx, cancel := context.WithTimeout(ctx, r.transferTimeout()+time.Second)
		defer cancel()
		r.barrier(ctx, begun)
	}
	return err
}

// transfer is a future whose error says that leadership was not transferred.
type transfer struct{ raft.Future }

func (t transfer) Error() error {
	if err := t.Future.Error(); err != nil {
		return fmt.Errorf("%w: %w", fault.ErrNotHandedOver, err)
	}
	return nil
}

// transferTimeout is how long a transfer of leadership may take: longer than the transport waits for an answer to it.
func (r *Raft) transferTimeout() time.Duration { return 4*r.cfg.Heartbeat + 2*time.Second }

// AwaitLeader returns the leader's id once there is one; empty if ctx ends first.
func (r *Raft) AwaitLeader(ctx context.Context) string {
	for range pace.NowAndEvery(ctx, 10*time.Millisecond) {
		if id := r.LeaderID(); id != "" {
			return id
		}
	}
	return ""
}
