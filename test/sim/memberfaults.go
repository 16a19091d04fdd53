package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func (w *World) transfer(s Step) string {
	leader := w.leader()
	if leader == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	req := &v1.TransferLeadershipRequest{}
	w.courier.copyDirect(leader, req)
	_, _, err := direct(ctx, leader, func(ctx context.Context, n *node.Node) (*v1.TransferLeadershipResponse, error) {
		return n.Services.Cluster.TransferLeadership(as(ctx), req)
	})
	if err != nil {
		w.note("transfer: %v", err)
	}
	w.await(s.For, func() bool { next := w.leader(); return next != nil && next != leader })
	if next := w.leader(); next != nil && next != leader {
		return next.host + " leads"
	}
	return ""
}

// allVoting reports whether all members that are meant to vote are ready and vote. Replicas are ignored.
func (w *World) allVoting() bool { return w.notVoting(w.members[:w.plan.Nodes]) == "" }

// votingTimeout is how long a fault that loses a member for good waits for allVoting.
const votingTimeout = 4 * time.Second

// replace removes a member for good. Then its machine joins as a new member.
func (w *World) replace(s Step) string {
	if !w.losing.CompareAndSwap(false, true) {
		return ""
	}
	defer w.losing.Store(false)
	m, leader := w.member(s.Who), w.leader()
	if leader == nil || !w.await(votingTimeout, w.allVoting) {
		return ""
	}
	id := m.identity()
	if s.Apart && m != leader {
		w.cutOff(m)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	req := &v1.RemoveRequest{Node: id}
	w.courier.copyDirect(leader, req)
	_, _, err := direct(ctx, leader, func(ctx context.Context, n *node.Node) (*v1.RemoveResponse, error) {
		return n.Services.Cluster.Remove(as(ctx), req)
	})
	if err != nil {
		w.note("remove %s: %v", m.host, err)
		m.maybeRemoved.Store(true)
		w.mend()
		return ""
	}
	if s.Moved {
		w.transfer(Step{For: time.Second})
	}
	w.sleep(s.For)
	w.mend()
	return w.renew(m, id)
}

// cutOff disconnects a member from all others.
func (w *World) cutOff(m *member) {
	for _, other := range w.members {
		if other != m {
			w.net.Cut(m.address(), other.address())
		}
	}
}

// join restores a member's links.
func (w *World) join(m *member) {
	for _, other := range w.members {
		if other != m {
			w.net.HealLink(m.address(), other.address())
		}
	}
}

// restart stops a process in an orderly way, and starts a new one.
func (w *World) restart(s Step) string {
	m := w.member(s.Who)
	led, begun := m.leads(), time.Now()
	l := m.retire()
	if l == nil || !w.await(15*time.Second, func() bool { return m.process() != l }) || !l.retired.Load() {
		m.start()
		return ""
	}
	took := time.Since(begun)
	proof := fmt.Sprintf("it ended in %v", took.Round(time.Millisecond))
	w.sleep(s.For)
	if leader := w.leader(); led && leader != nil && leader != m {
		proof += ", another leads"
	}
	m.start()
	if !w.await(5*time.Second, m.ready) {
		return ""
	}
	return proof
}

// renew restarts a machine with an empty disk, and waits until it is a member again.
func (w *World) renew(m *member, old string) string {
	m.empty()
	m.start()
	if !w.await(15*time.Second, func() bool { return m.ready() && m.position() > 0 && w.knows(m) }) {
		return ""
	}
	if v := m.view(); v == nil || !v.Removed(old) {
		return ""
	}
	return "it is a new member"
}

// knows reports whether the member's own state has a record of this member.
func (w *World) knows(m *member) bool {
	v := m.view()
	if v == nil {
		return false
	}
	_, ok := v.Member(m.identity())
	return ok
}

// wipe deletes a member's disk, if all voters work: with a second disk lost, the quorum would be gone.
func (w *World) wipe(s Step) string {
	if !w.losing.CompareAndSwap(false, true) {
		return ""
	}
	defer w.losing.Store(false)
	if !w.await(votingTimeout, w.allVoting) {
		return ""
	}
	m := w.member(s.Who)
	id := m.identity()
	m.crash()
	w.sleep(s.For)
	return w.renew(m, id)
}

// rollout replaces voters one after another, each with an empty disk, as an orchestrator does that checks only whether the last
// one it replaced is ready. If a node reports ready too early, the quorum is lost for good, and the cluster never settles.
func (w *World) rollout(Step) string {
	if !w.losing.CompareAndSwap(false, true) {
		return ""
	}
	defer w.losing.Store(false)
	if !w.await(votingTimeout, w.allVoting) {
		return ""
	}
	replaced := 0
	for _, m := range append(w.members[:w.plan.Nodes:w.plan.Nodes], w.members[0]) {
		m.crash()
		m.empty()
		m.start()
		if !w.await(15*time.Second, m.ready) { // the orchestrator waits, and replaces no other
			break
		}
		replaced++
	}
	if replaced < 2 {
		return ""
	}
	return fmt.Sprintf("%d were replaced", replaced)
}

// readdress starts a new node (a replica's machine with an empty disk) at the address of a member that is down. The member then
// restarts at the replica's old address.
func (w *World) readdress(s Step) string {
	replica := w.members[len(w.members)-1]
	if !replica.replica || !w.losing.CompareAndSwap(false, true) {
		return ""
	}
	defer w.losing.Store(false)
	m := w.member(s.Who)
	if !w.await(votingTimeout, func() bool { return w.allVoting() && replica.ready() && w.alone() }) {
		return ""
	}
	m.crash()
	replica.crash()
	replica.empty()
	m.mu.Lock()
	replica.mu.Lock()
	m.at, replica.at = replica.at, m.at
	replica.mu.Unlock()
	m.mu.Unlock()
	replica.start()
	joined := w.await(10*time.Second, func() bool { return replica.ready() && w.knows(replica) })
	w.sleep(s.For)
	m.start()
	if !joined || !w.await(10*time.Second, m.ready) {
		return ""
	}
	return "both serve, at each other's addresses"
}

// alone reports whether the caller's fault is the only one at present.
func (w *World) alone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.faults == 1
}
