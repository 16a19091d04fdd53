package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

// Reserve keeps this node and its peers from founding or joining a cluster until release is called. It fails unless
// all of them are empty.
func (s *Service) Reserve(ctx context.Context) (release func(), err error) {
	if err := s.lockCluster(ctx); err != nil {
		return nil, err
	}
	s.founding.Store(true)
	release = func() {
		s.founding.Store(false)
		s.unlockCluster()
	}
	if err = s.checkEmpty(ctx); err == nil {
		err = s.checkNoOtherCluster(ctx)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

func (s *Service) checkEmpty(ctx context.Context) error {
	if s.Raft.LastIndex() > 0 || s.Raft.CurrentTerm() > 0 {
		return fault.Invalid("node", "has data of a cluster: stop it, and start it with an empty data directory")
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if running := s.survey(ctx).clusters; len(running) > 0 {
		return fault.Invalid("oldClusterIsOff", strings.Join(running, ", ")+": stop all nodes of the old cluster")
	}
	return nil
}

// clusterID returns the cluster that this node's data belongs to, even if the node has applied nothing since its start.
func (s *Service) clusterID() string { return cmp.Or(s.FSM.View().ClusterID(), s.loggedCluster) }

// foundedIn returns the cluster whose founding is in the log; empty if there is none, or the log was compacted.
func foundedIn(logs raft.LogStore) string {
	var l raft.Log
	for index := uint64(1); logs != nil && logs.GetLog(index, &l) == nil; index++ {
		if l.Type != raft.LogCommand {
			continue
		}
		entry, err := fsm.DecodeEntry(l.Data)
		if err != nil {
			break // the state machine reports it
		}
		for _, c := range entry.Commands {
			switch op := c.Op.(type) {
			case fsm.Found:
				return op.ClusterID
			case fsm.FoundInFormat:
				return op.Found.ClusterID
			}
		}
	}
	return ""
}

// supersededError ends a node whose cluster was replaced by a recovered one.
type supersededError struct{ cluster, successor, address string }

func (e *supersededError) Error() string {
	return fmt.Sprintf("this node's cluster %s was replaced by cluster %s in a recovery, says the node at %s: "+
		"move this node's data directory away, and start it again to join as a new member",
		e.cluster, e.successor, e.address)
}

func (*supersededError) Unwrap() error { return fault.ErrRemoved }

func isSuperseded(err error) bool { return errors.As(err, new(*supersededError)) }

// refusePredecessor responds to a node of a cluster that this one was recovered from. Any member can do that.
func (s *Service) refusePredecessor(req *peerv1.JoinRequest) (*peerv1.JoinResponse, error) {
	text := boundText(req.GetMember().GetNodeId(), req.GetNonce())
	proof, err := s.Keyring.ProveUnder(fsm.SealedBy(req.GetKeyringProof()), proofRemoved, text)
	if err != nil {
		return nil, fmt.Errorf("prove the keyring: %w", err)
	}
	return &peerv1.JoinResponse{ClusterId: s.clusterID(), Removed: true, Superseded: true, KeyringProof: proof}, nil
}

const successorInterval = 2 * time.Second

// WatchForSuccessor returns an error once a peer proves that this node's cluster was replaced, and nil when ctx ends.
// KeepMember finds that out only without a leader, and old nodes that return together can elect one.
func (s *Service) WatchForSuccessor(ctx context.Context) error {
	for range pace.Every(ctx, successorInterval) {
		for _, err := range peers.All(ctx, s.strangers(), s.askStranger) {
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// strangers returns the addresses at which discovery sees other nodes than the members of this node's cluster.
func (s *Service) strangers() []string {
	if s.clusterID() == "" {
		return nil
	}
	members := s.FSM.View().Members()
	return slices.DeleteFunc(s.Discovery.Peers(), func(address string) bool {
		return slices.ContainsFunc(members, func(m fsm.Member) bool { return m.RPCAddress == address && s.alive(m.ID) })
	})
}

// askStranger returns nil unless the node at the address is in a successor of this node's cluster.
func (s *Service) askStranger(ctx context.Context, address string) (*supersededError, error) {
	ctx, cancel := context.WithTimeout(ctx, successorInterval)
	defer cancel()
	status, err := s.Peers.Status(ctx, address)
	id := status.GetClusterId()
	if id == "" || id == s.clusterID() {
		return nil, err
	}
	if slices.Contains(s.FSM.View().Predecessors(), id) { // nodes of release 0.0.2 do not watch for a successor
		s.predecessorWarning.Do(func() {
			s.Logger.Warn("a node of the replaced cluster is running, and may accept revoked tokens: "+
				"stop it, and move its data directory away", "address", address, "cluster", id)
		})
	}
	superseded, _ := errors.AsType[*supersededError](s.joinAt(ctx, address))
	return superseded, nil
}
