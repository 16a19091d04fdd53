// Package members decides who is in the cluster and who votes: it founds a cluster, admits nodes, makes them voters, and removes
// them. It implements the services ClusterService and MembershipService. The replicated state says who is a member and who was
// removed for good; Raft's configuration follows it.
//
// The leader admits a node as a non-voter, and makes it a voter once it has kept up for a while, so that a new node never delays
// a commit.
package members

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
	"github.com/keyquorum/keyquorum/node/peers"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

// Raft is what a Manager needs of *raft.Raft.
type Raft interface {
	GetConfiguration() raft.ConfigurationFuture
	AddVoter(id raft.ServerID, address raft.ServerAddress, prevIndex uint64, timeout time.Duration) raft.IndexFuture
	AddNonvoter(id raft.ServerID, address raft.ServerAddress, prevIndex uint64, timeout time.Duration) raft.IndexFuture
	DemoteVoter(id raft.ServerID, prevIndex uint64, timeout time.Duration) raft.IndexFuture
	RemoveServer(id raft.ServerID, prevIndex uint64, timeout time.Duration) raft.IndexFuture
	CommitIndex() uint64
}

const (
	// checkInterval is the time between two checks of the members.
	checkInterval = 500 * time.Millisecond
	// goneAfter is how long a voter must have been silent before a standby votes in its place.
	goneAfter = 10 * time.Second
	// changeTimeout limits one change.
	changeTimeout = 10 * time.Second
)

// Config is what a Manager works with. Fields without a stated default are required.
type Config struct {
	Self raft.ServerID
	Raft Raft
	View func() *fsm.View
	// Propose commits a command; Await waits for a change of Raft's configuration.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	Await   func(context.Context, raft.Future) error
	// Status asks the node at an address who it is, and how far it has applied the log.
	Status func(ctx context.Context, rpcAddress string) (*peerv1.NodeStatusResponse, error)
	// Seen returns the Raft address of the node with the id if discovery sees it alive.
	Seen func(id string) (raftAddress string, ok bool)
	// Origin is recorded with each change.
	Origin fsm.Origin
	// Stable is how long a non-voter must have kept up before it is promoted; 2 s if zero.
	Stable time.Duration
	Logger *slog.Logger
}

// Manager changes the cluster's membership, on the leader. Its methods are safe for concurrent use.
type Manager struct {
	cfg Config
	// membersLock is held during a change, so that one change is finished, in the record and in the configuration, before the next begins.
	membersLock *semaphore.Weighted
}

// NewManager makes a Manager.
func NewManager(cfg Config) *Manager {
	cfg.Stable = cmp.Or(cfg.Stable, 2*time.Second)
	return &Manager{cfg: cfg, membersLock: semaphore.NewWeighted(1)}
}

// lockMembers waits until no other change of the members is under way. unlockMembers must follow.
func (m *Manager) lockMembers(ctx context.Context) error {
	if m.membersLock.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: another change of the members is under way", fault.ErrOverloaded)
	}
	return nil
}

func (m *Manager) unlockMembers() { m.membersLock.Release(1) }

// Admit adds a node as a non-voter, or updates the record of a member. It returns
//
// fault.ErrRemoved if the node was removed;
//
// fault.ErrDuplicate if the member's record has another address, and another process answers there under the same identity: the
// data directory was copied, and the two could vote twice;
//
// fault.InvalidError if the node does not read the cluster's format.
//
// The record is written first. If the leader fails before it changes Raft's configuration, the next leader finishes that.
func (m *Manager) Admit(ctx context.Context, member fsm.Member, process []byte) error {
	if err := m.lockMembers(ctx); err != nil {
		return err
	}
	defer m.unlockMembers()
	view := m.cfg.View()
	current, known := view.Member(member.ID)
	switch {
	case view.Removed(member.ID):
		return fault.ErrRemoved
	case known && current.RPCAddress != member.RPCAddress && m.isDuplicate(ctx, current, process):
		return fault.ErrDuplicate
	case member.Format < view.Format():
		return fault.Invalid("member.format", fmt.Sprintf(
			"this node reads formats up to %d, and the cluster has format %d: run a newer version on it",
			member.Format, view.Format()))
	case !known:
		if err := m.replace(ctx, view, member); err != nil {
			return err
		}
	}
	// A leader that reads only format 1 refuses nodes below the lowest format in the records. Recording a higher one
	// before the upgrade would keep nodes from going back to that version.
	member.Format = view.Format()
	if err := m.record(ctx, member); err != nil {
		return err
	}
	return m.addToRaft(ctx, member)
}

// isDuplicate reports whether another process answers as the member, at the address in its record.
func (m *Manager) isDuplicate(ctx context.Context, member fsm.Member, process []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	other, err := m.cfg.Status(ctx, member.RPCAddress)
	return err == nil && other.GetNodeId() == member.ID && !bytes.Equal(other.GetProcess(), process)
}

// addToRaft adds a member to Raft's configuration, as a non-voter. It never changes one that is there: the record has the member's
// current address, and changing an address in the configuration is a data race in hashicorp/raft 1.8.0 (updateLastAppended reads
// the peer without its lock).
func (m *Manager) addToRaft(ctx context.Context, member fsm.Member) error {
	servers, err := m.servers()
	if err != nil {
		return err
	}
	id := raft.ServerID(member.ID)
	if _, in := find(servers, id); in {
		return nil
	}
	address := raftnet.Address(id, raft.ServerAddress(member.RaftAddress))
	if err := m.await(ctx, m.cfg.Raft.AddNonvoter(id, address, 0, changeTimeout)); err != nil {
		return fmt.Errorf("add %s to the raft configuration: %w", member.Name, err)
	}
	return nil
}

// replace removes the old identity of a node that lost its data directory and comes back under its name. Members are known by
// name, which their certificates have, and not by address, which another node can get while the member is down. If the old
// identity still runs, two nodes have one name, and the new one is refused.
func (m *Manager) replace(ctx context.Context, view *fsm.View, newcomer fsm.Member) error {
	for _, old := range view.Members() {
		if old.Name != newcomer.Name {
			if old.RaftAddress == newcomer.RaftAddress && !m.answers(ctx, old.RPCAddress, newcomer.ID) {
				return fault.Invalid("member.raftAddress", fmt.Sprintf("%s is the address of member %s (%s)", old.RaftAddress, old.Name, old.ID))
			}
			continue
		}
		if at := m.currentAddress(ctx, old, newcomer); at != "" {
			return fault.Invalid("member.name", fmt.Sprintf("there is a member %s already (%s), at %s: if that is another node, give one of the two "+
				"another name; if it is gone, this node is admitted in a few seconds", old.Name, old.ID, at))
		}
		m.cfg.Logger.Warn("a member has lost its data directory: its old identity is removed, and it joins as a new member",
			"member", old.Name, "old_id", old.ID, "new_id", newcomer.ID)
		if err := m.evict(ctx, raft.ServerID(old.ID), m.cfg.Origin); err != nil {
			return fmt.Errorf("remove the old identity of %s (%s): %w", old.Name, old.ID, err)
		}
	}
	return nil
}

// currentAddress returns the address at which a member still runs, or seems to; empty if it is gone. The leader is not gone.
func (m *Manager) currentAddress(ctx context.Context, old, newcomer fsm.Member) string {
	if raft.ServerID(old.ID) == m.cfg.Self || m.answers(ctx, old.RPCAddress, old.ID) {
		return old.RPCAddress
	}
	// Discovery takes some seconds to notice that a node is gone. One whose address the newcomer has is not there.
	if at, ok := m.cfg.Seen(old.ID); ok && at != newcomer.RaftAddress {
		return at
	}
	return ""
}

// answers reports whether the node with the id answers at an address.
func (m *Manager) answers(ctx context.Context, rpcAddress, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	who, err := m.cfg.Status(ctx, rpcAddress)
	return err == nil && who.GetNodeId() == id
}

// applied returns how far a member has applied the log. It fails if another node answers.
func (m *Manager) applied(ctx context.Context, member fsm.Member) (uint64, error) {
	status, err := m.status(ctx, member)
	return status.GetAppliedIndex(), err
}

// status requests a member's status. It fails if another node answers.
func (m *Manager) status(ctx context.Context, member fsm.Member) (*peerv1.NodeStatusResponse, error) {
	status, err := m.cfg.Status(ctx, member.RPCAddress)
	if err == nil && status.GetNodeId() != member.ID {
		err = fmt.Errorf("%s is node %s, not %s", member.RPCAddress, status.GetNodeId(), member.ID)
	}
	return status, err
}

// record writes a member's record if it is new or has changed.
func (m *Manager) record(ctx context.Context, member fsm.Member) error {
	if current, ok := m.cfg.View().Member(member.ID); ok && current == member {
		return nil
	}
	_, err := m.cfg.Propose(ctx, fsm.Command{Origin: m.cfg.Origin, Op: fsm.PutMember{Member: member}})
	if errors.Is(err, &fsm.Refusal{Code: fsm.CodeRemovedMember}) {
		return fault.ErrRemoved
	}
	if err != nil {
		return fmt.Errorf("record member %s: %w", member.Name, err)
	}
	return nil
}

// Remove removes a member for good, also the leader itself. It refuses to remove the last voter, and a voter without which too
// few of the others answer and have caught up: the cluster could not commit the removal.
func (m *Manager) Remove(ctx context.Context, id raft.ServerID, origin fsm.Origin) error {
	if err := m.lockMembers(ctx); err != nil {
		return err
	}
	defer m.unlockMembers()
	servers, err := m.servers()
	if err != nil {
		return err
	}
	if server, in := find(servers, id); in && server.Suffrage == raft.Voter {
		if err := m.checkQuorumWithout(ctx, servers, id); err != nil {
			return err
		}
	}
	return m.evict(ctx, id, origin)
}

// checkQuorumWithout returns an error if the cluster needs the voter with the id.
func (m *Manager) checkQuorumWithout(ctx context.Context, servers []raft.Server, id raft.ServerID) error {
	var left []raft.Server
	for _, s := range servers {
		if s.Suffrage == raft.Voter && s.ID != id {
			left = append(left, s)
		}
	}
	if len(left) == 0 {
		return fault.ErrLastVoter
	}
	absent := m.absent(ctx, left)
	if present, need := len(left)-len(absent), len(left)/2+1; present < need {
		return fmt.Errorf("%w: only %d of the %d remaining voters respond and have caught up, but %d are needed: "+
			"first bring back %s or let it catch up, or remove the voters that are lost", fault.ErrQuorumAtRisk, present, len(left), need, strings.Join(absent, ", "))
	}
	return nil
}

// absent asks all of the servers at once, and returns the names of those that are behind, or do not answer within two seconds.
func (m *Manager) absent(ctx context.Context, servers []raft.Server) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	commit := m.cfg.Raft.CommitIndex()
	caughtUp := peers.All(ctx, servers, func(ctx context.Context, s raft.Server) (bool, error) {
		if s.ID == m.cfg.Self {
			return true, nil
		}
		member, _ := m.cfg.View().Member(string(s.ID))
		applied, err := m.applied(ctx, member)
		return applied+maxLag >= commit, err
	})
	for _, s := range servers {
		if !caughtUp[s] {
			member, _ := m.cfg.View().Member(string(s.ID))
			names = append(names, cmp.Or(member.Name, string(s.ID)))
		}
	}
	slices.Sort(names)
	return names
}

// evict removes a member from the state, which is final, and then from Raft's configuration. If the second step fails, this
// leader or the next one finishes it.
func (m *Manager) evict(ctx context.Context, id raft.ServerID, origin fsm.Origin) error {
	_, err := m.cfg.Propose(ctx, fsm.Command{Origin: origin, Op: fsm.RemoveMember{ID: string(id)}})
	if err != nil && !errors.Is(err, &fsm.Refusal{Code: fsm.CodeUnknownMember}) {
		return err
	}
	servers, err := m.servers()
	if err != nil {
		return err
	}
	if _, in := find(servers, id); !in {
		return nil
	}
	if err := m.await(ctx, m.cfg.Raft.RemoveServer(id, 0, changeTimeout)); err != nil {
		m.cfg.Logger.Warn("a removed member is still in the raft configuration; its removal is finished as soon as possible", "member", id, "error", err)
	}
	return nil
}

// Run changes the members until the number of voters is the wanted one, and goes on until ctx ends, when this node no longer
// leads.
func (m *Manager) Run(ctx context.Context) error {
	watch := newWatch(m.cfg.Stable, goneAfter)
	for range pace.NowAndEvery(ctx, checkInterval) {
		if err := m.step(ctx, watch); err != nil && ctx.Err() == nil && !errors.Is(err, fault.ErrNotLeader) {
			m.cfg.Logger.Warn("a change of the members failed, will retry", "error", err)
		}
	}
	return nil
}

// step makes at most one change.
func (m *Manager) step(ctx context.Context, watch *watch) error {
	servers, err := m.servers()
	if err != nil {
		return err
	}
	m.pollMembers(ctx, watch, servers)
	if err := m.lockMembers(ctx); err != nil {
		return err
	}
	defer m.unlockMembers()
	if servers, err = m.servers(); err != nil {
		return err
	}
	view := m.cfg.View()
	return m.carryOut(ctx, Next(Situation{
		Self: m.cfg.Self, Servers: servers, Members: view.Members(),
		Removed: view.Removed, Wanted: view.Settings().WantedVoters, Ready: watch.ready, Absent: watch.absent, Gone: watch.gone,
	}))
}

func (m *Manager) carryOut(ctx context.Context, plan Plan) error {
	switch {
	case plan.Promote.ID != "":
		m.cfg.Logger.Info("member becomes a voter", "member", plan.Promote.ID)
		return m.await(ctx, m.cfg.Raft.AddVoter(plan.Promote.ID, plan.Promote.Address, 0, changeTimeout))
	case plan.Demote != "":
		m.cfg.Logger.Info("member becomes a non-voter", "member", plan.Demote)
		return m.await(ctx, m.cfg.Raft.DemoteVoter(plan.Demote, 0, changeTimeout))
	case plan.Place.ID != "":
		m.cfg.Logger.Info("admission of a member is finished", "member", plan.Place.ID)
		return m.addToRaft(ctx, plan.Place)
	case plan.Evict != "":
		m.cfg.Logger.Info("removal of a member is finished", "member", plan.Evict)
		return m.evict(ctx, plan.Evict, m.cfg.Origin)
	}
	return nil
}

// servers returns Raft's configuration.
func (m *Manager) servers() ([]raft.Server, error) {
	future := m.cfg.Raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, fmt.Errorf("read the raft configuration: %w", err)
	}
	return future.Configuration().Servers, nil
}

func (m *Manager) await(ctx context.Context, future raft.Future) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return m.cfg.Await(ctx, future)
}

func find(servers []raft.Server, id raft.ServerID) (raft.Server, bool) {
	for _, s := range servers {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}
