package members

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/consensus"
	"github.com/keyquorum/keyquorum/node/keyring"
	"github.com/keyquorum/keyquorum/node/peers"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1/peerv1connect"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Discovery finds other nodes. Its results are only hints: they never decide who is a member.
type Discovery interface {
	// Peers returns the request addresses of nodes that seem alive, this one left out.
	Peers() []string
	// RaftAddress returns the HOST:PORT at which the node with the id says that its Raft is, if it seems alive. It is called
	// before each request to the node, so it must be quick.
	RaftAddress(id string) (string, bool)
	// Changed signals that Peers may return something else.
	Changed() <-chan struct{}
}

// NoDiscovery is a Discovery that finds no nodes.
type NoDiscovery struct{}

// Peers implements Discovery.
func (NoDiscovery) Peers() []string { return nil }

// RaftAddress implements Discovery.
func (NoDiscovery) RaftAddress(string) (string, bool) { return "", false }

// Changed implements Discovery.
func (NoDiscovery) Changed() <-chan struct{} { return nil }

// ServiceConfig is what a Service works with. Fields without a stated default are required.
type ServiceConfig struct {
	// Self is the record that this node should have, except that Format is the newest one that it reads.
	Self fsm.Member
	Raft *consensus.Raft
	FSM  *fsm.FSM
	// Logs is Raft's log. It shows a restarted node which cluster it is from, and can be nil.
	Logs raft.LogStore
	// Peers reaches other nodes, and Discovery finds them; nil for none.
	Peers     *peers.Peers
	Discovery Discovery
	Keyring   *keyring.Keyring
	Timing    timing.Timing
	// Leader is where writes go.
	Leader *rpc.Leader
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Leading reports whether this node leads, with all that earlier leaders acknowledged in its state.
	Leading func() bool
	// Fresh returns why this node verifies nothing, and Unfit why it should not lead; nil if there is no reason.
	Fresh, Unfit func() error
	// Measure starts a measurement of the voters' clocks.
	Measure func()
	// Mono reads a clock that only runs forward.
	Mono func() time.Duration
	// Origin is recorded with the changes that the node makes by itself.
	Origin fsm.Origin
	Logger *slog.Logger
}

// Service founds clusters, and brings nodes into them and out. It implements peerv1connect.MembershipServiceHandler, and
// keyquorumv1connect.ClusterServiceHandler except Status (package node) and SetTime (package logtime). Its methods are safe for
// concurrent use.
type Service struct {
	ServiceConfig
	manager    *Manager
	challenges *challenges
	// process is a random id that distinguishes this process from one on a copy of its data directory.
	process []byte
	// loggedCluster is the cluster whose founding was in the log at the start.
	loggedCluster string
	// predecessorWarning limits the warnings about running nodes of a replaced cluster.
	predecessorWarning rate.Sometimes
	// clusterLock is held while this node founds or joins a cluster.
	clusterLock *semaphore.Weighted
	// founding is set while this node is about to found a cluster.
	founding atomic.Bool
	// refused is why the last cluster that was asked did not admit this node; nil if none refused.
	refused atomic.Pointer[error]
	// counted is set by AwaitVoters.
	counted atomic.Bool
	// removed is set once the cluster has said that it removed this node.
	removed atomic.Bool
}

var _ peerv1connect.MembershipServiceHandler = (*Service)(nil)

// NewService makes a Service. KeepMember and AwaitVoters must follow, and on the leader Run.
func NewService(cfg ServiceConfig) *Service {
	s := &Service{ServiceConfig: cfg, challenges: newChallenges(cfg.Mono), process: make([]byte, 16), clusterLock: semaphore.NewWeighted(1)}
	_, _ = rand.Read(s.process) // never fails: crypto/rand
	s.loggedCluster = foundedIn(cfg.Logs)
	s.predecessorWarning.Interval = time.Minute
	s.manager = NewManager(Config{
		Self: raft.ServerID(cfg.Self.ID), Raft: cfg.Raft, View: cfg.FSM.View, Propose: cfg.Propose, Await: cfg.Raft.Await,
		Status: cfg.Peers.Status, Seen: cfg.Discovery.RaftAddress, Origin: cfg.Origin, Stable: cfg.Timing.Stable, Logger: cfg.Logger,
	})
	return s
}

// Run changes the members as the settings ask for, until ctx ends, on the leader.
func (s *Service) Run(ctx context.Context) error { return s.manager.Run(ctx) }

// Removed reports whether the cluster has removed this node.
func (s *Service) Removed() bool { return s.removed.Load() }

var (
	// errAwaitingPeers is for a restarted member while too few others respond. ErrNotFounded would tempt an operator to
	// found a second cluster.
	errAwaitingPeers = fmt.Errorf("%w: this node was restarted, and too few of the other members have answered yet", fault.ErrNoLeader)
	// errNoCluster is for a node that has never been in a cluster.
	errNoCluster = fmt.Errorf("%w: if the cluster exists, check that this node can reach the others and has their keyring; "+
		"for a new cluster, run \"keyquorum init\" at one node, once", fault.ErrNotFounded)
)

// Unfounded returns why there is no cluster in the node's state: it is in none, or it was restarted and has yet to hear how much of
// its log is committed. It is nil if there is one.
func (s *Service) Unfounded() error {
	if s.FSM.View().Founded() {
		return nil
	}
	if len(s.Raft.Servers()) == 0 || s.halfFounded() && s.Leading() { // the only voter of a cluster looks half founded until it leads
		if why := s.refused.Load(); why != nil {
			return fmt.Errorf("%w: %w", fault.ErrNotFounded, *why)
		}
		return errNoCluster
	}
	return errAwaitingPeers
}

// AwaitedVoters returns the number of the cluster's voters while this node was restarted and too few of them answer; else 0.
func (s *Service) AwaitedVoters() int {
	if errors.Is(s.Unfounded(), errAwaitingPeers) {
		return len(s.Raft.Voters())
	}
	return 0
}

// NodeStatus implements peerv1connect.MembershipServiceHandler.
func (s *Service) NodeStatus(context.Context, *peerv1.NodeStatusRequest) (*peerv1.NodeStatusResponse, error) {
	founding := s.founding.Load() || s.halfFounded() // before the view: it ends once the view has the cluster
	unfit := ""
	if err := s.Unfit(); err != nil {
		unfit = err.Error()
	}
	return &peerv1.NodeStatusResponse{
		Position: s.FSM.View().Position(),
		NodeId:   s.Self.ID, ClusterId: s.clusterID(), Founding: founding, AppliedIndex: s.Raft.AppliedIndex(),
		Process: s.process, UnfitToLead: unfit, MasterKeys: s.Keyring.IDs(), Replica: s.Self.Replica,
		NewestFormat: uint32(s.Self.Format),
	}, nil
}

// MayBeMember reports whether a node with that name and that id may be a member as far as this node knows: any may if there is no
// cluster yet.
func (s *Service) MayBeMember(name, id string) bool {
	view := s.FSM.View()
	m, ok := view.Member(id)
	return !view.Founded() || ok && m.Name == name
}

// Members implements keyquorumv1connect.ClusterServiceHandler.
func (s *Service) Members(context.Context, *v1.MembersRequest) (*v1.MembersResponse, error) {
	view := s.FSM.View()
	return &v1.MembersResponse{
		Members: s.Messages(view), LeaderId: s.Raft.LeaderID(), Revision: view.Revision(), ClusterId: view.ClusterID(),
	}, nil
}

// Messages returns the members, with what Raft's configuration says of them.
func (s *Service) Messages(view *fsm.View) []*v1.Member {
	var messages []*v1.Member
	servers, leader := s.Raft.Servers(), s.Raft.LeaderID()
	for _, m := range view.Members() {
		messages = append(messages, Message(m, servers, leader))
	}
	voters, candidates := countAlive(view, servers, func(string) bool { return true })
	if voters < Target(voters, candidates, view.Settings().WantedVoters) {
		for _, m := range messages {
			m.Joining = m.GetRole() == v1.Member_NON_VOTER && !m.GetReplica()
		}
	}
	return messages
}

// Message returns a member's record, with its role in Raft's configuration.
func Message(m fsm.Member, servers []raft.Server, leader string) *v1.Member {
	msg := rpc.MemberMessage(m)
	msg.Role = v1.Member_ABSENT
	if server, in := find(servers, raft.ServerID(m.ID)); in {
		msg.Role = v1.Member_NON_VOTER
		if server.Suffrage == raft.Voter {
			msg.Role = v1.Member_VOTER
		}
	}
	msg.Leader = leader == m.ID
	return msg
}

// Newcomers returns the addresses of nodes that discovery sees and that are no members, while this node is in a cluster.
func (s *Service) Newcomers(view *fsm.View) []string {
	if !view.Founded() {
		return nil
	}
	return slices.DeleteFunc(s.Discovery.Peers(), func(address string) bool {
		return slices.ContainsFunc(view.Members(), func(m fsm.Member) bool { return m.RPCAddress == address })
	})
}

// Remove implements keyquorumv1connect.ClusterServiceHandler.
func (s *Service) Remove(ctx context.Context, req *v1.RemoveRequest) (*v1.RemoveResponse, error) {
	return rpc.AtLeader(ctx, s.Leader, req, s.remove)
}

func (s *Service) remove(ctx context.Context, req *v1.RemoveRequest) (*v1.RemoveResponse, error) {
	member, err := s.find(req.GetNode())
	if err != nil {
		return nil, err
	}
	if err := s.manager.Remove(ctx, raft.ServerID(member.ID), rpc.OriginOf(ctx)); err != nil {
		return nil, err
	}
	return &v1.RemoveResponse{NodeId: member.ID}, nil
}

// TransferLeadership implements keyquorumv1connect.ClusterServiceHandler.
func (s *Service) TransferLeadership(ctx context.Context, req *v1.TransferLeadershipRequest) (*v1.TransferLeadershipResponse, error) {
	return rpc.AtLeader(ctx, s.Leader, req, s.transfer)
}

func (s *Service) transfer(ctx context.Context, req *v1.TransferLeadershipRequest) (*v1.TransferLeadershipResponse, error) {
	var to fsm.Member
	voters := s.Raft.Voters()
	if req.GetNode() != "" {
		var err error
		if to, err = s.find(req.GetNode()); err != nil {
			return nil, err
		}
		if !slices.Contains(voters, to.ID) {
			return nil, fmt.Errorf("%w: %s", fault.ErrNotVoter, to.Name)
		}
	}
	if len(voters) < 2 {
		return nil, fault.Invalid("node", "there is no other voter that could lead")
	}
	// A transfer does not go through the log, which refuses revoked API tokens. So a tick checks the caller first.
	if _, err := s.Propose(ctx, fsm.Command{Origin: rpc.OriginOf(ctx), Op: fsm.Tick{}}); err != nil {
		return nil, err
	}
	if to.ID != s.Self.ID {
		if err := s.Raft.HandOver(ctx, to.ID); err != nil {
			return nil, err
		}
	}
	return &v1.TransferLeadershipResponse{LeaderId: s.Raft.AwaitLeader(ctx)}, nil
}

// find returns the one member that an id or a name means.
func (s *Service) find(idOrName string) (fsm.Member, error) {
	var found []fsm.Member
	for _, m := range s.FSM.View().Members() {
		if m.ID == idOrName {
			return m, nil
		}
		if m.Name == idOrName {
			found = append(found, m)
		}
	}
	switch len(found) {
	case 0:
		return fsm.Member{}, fmt.Errorf("%w: %q", fault.ErrNoSuchMember, idOrName)
	case 1:
		return found[0], nil
	default:
		return fsm.Member{}, fault.Invalid("node", fmt.Sprintf("%d members are called %q: give the node id", len(found), idOrName))
	}
}

// Challenge implements peerv1connect.MembershipServiceHandler.
func (s *Service) Challenge(context.Context, *peerv1.ChallengeRequest) (*peerv1.ChallengeResponse, error) {
	return &peerv1.ChallengeResponse{
		Challenge: s.challenges.new(), MasterKey: s.FSM.View().PrimaryMasterKey(), NewestFormat: uint32(s.Self.Format),
	}, nil
}

// Join implements peerv1connect.MembershipServiceHandler, on the leader: it admits a node that proves that it holds the keyring, and
// proves the same to that node.
func (s *Service) Join(ctx context.Context, req *peerv1.JoinRequest) (*peerv1.JoinResponse, error) {
	member := rpc.MemberRecord(req.GetMember())
	if err := s.challenges.check(req.GetChallenge()); err != nil {
		return nil, err
	}
	err := s.Keyring.CheckProof(proofJoin, joinText(member, req.GetChallenge()), req.GetKeyringProof())
	if errors.Is(err, fault.ErrKeyring) {
		return &peerv1.JoinResponse{OtherKeyring: true}, nil
	}
	if err == nil && slices.Contains(s.FSM.View().Predecessors(), req.GetClusterId()) {
		return s.refusePredecessor(req)
	}
	if err := cmp.Or(err, s.checkLeading()); err != nil {
		return nil, err
	}
	view := s.FSM.View()
	if !view.Founded() {
		return nil, fault.ErrNotFounded
	}
	if id := req.GetClusterId(); id != "" && id != view.ClusterID() {
		return nil, fault.Invalid("clusterId", fmt.Sprintf("this is cluster %s, not %s", view.ClusterID(), id))
	}
	master := fsm.SealedBy(req.GetKeyringProof())
	if primary := view.PrimaryMasterKey(); master != primary {
		return nil, fault.Invalid("keyringProof", fmt.Sprintf("was made with master key %d, and the cluster seals with %d: "+
			"give the node the keyring as the members have it now", master, primary))
	}
	res := &peerv1.JoinResponse{ClusterId: view.ClusterID()}
	purpose := proofAdmit
	switch err := s.manager.Admit(ctx, member, req.GetProcess()); {
	case errors.Is(err, fault.ErrRemoved):
		res.Removed, purpose = true, proofRemoved
	case errors.Is(err, fault.ErrDuplicate):
		res.Duplicate, purpose = true, proofDuplicate
	case err != nil:
		return nil, err
	}
	if res.KeyringProof, err = s.Keyring.ProveUnder(master, purpose, boundText(member.ID, req.GetNonce())); err != nil {
		return nil, fmt.Errorf("prove the keyring: %w", err)
	}
	return res, nil
}

func (s *Service) checkLeading() error {
	if !s.Leading() {
		return fault.ErrNotLeader
	}
	return nil
}
