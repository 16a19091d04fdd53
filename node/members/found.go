package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/consensus/raftnet"
	"github.com/keyquorum/keyquorum/node/keyring"
	"github.com/keyquorum/keyquorum/node/peers"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Init implements keyquorumv1connect.ClusterServiceHandler: it founds a cluster with this node as its only voter. If it was
// interrupted before, it continues. If the node is in a cluster, it changes nothing.
//
// If several nodes that see each other are asked at the same time, one founds the cluster. Each first sets founding, and then
// asks the others whether they are in a cluster or founding one. So of any two, the one that asked later knows of the other.
func (s *Service) Init(ctx context.Context, req *v1.InitRequest) (*v1.InitResponse, error) {
	if err := s.lockCluster(ctx); err != nil {
		return nil, err
	}
	defer s.unlockCluster()
	if view := s.FSM.View(); view.Founded() {
		return &v1.InitResponse{ClusterId: view.ClusterID(), AlreadyFounded: true}, nil
	}
	if err := s.Unfounded(); errors.Is(err, errAwaitingPeers) && !s.halfFounded() {
		return nil, err
	}
	settings, err := s.foundingSettings(req.GetSettings())
	if err != nil {
		return nil, err
	}
	s.founding.Store(true)
	defer s.founding.Store(false)
	if err := s.checkNoOtherCluster(ctx); err != nil {
		return nil, err
	}
	if err := s.checkDistance(ctx, settings); err != nil {
		return nil, err
	}
	if err := s.bootstrap(ctx); err != nil {
		return nil, err
	}
	if view := s.FSM.View(); view.Founded() { // by an earlier run, whose log has only now been applied
		return &v1.InitResponse{ClusterId: view.ClusterID(), AlreadyFounded: true}, nil
	}
	return s.found(ctx, settings)
}

// foundingSettings returns the settings of a cluster that this node founds.
func (s *Service) foundingSettings(asked *v1.Settings) (fsm.Settings, error) {
	defaults := fsm.DefaultSettings()
	least := s.Timing.MinStaleness()
	if least > fsm.MaxStalenessLimit {
		return defaults, fault.Invalid("settings.maxStaleness", fmt.Sprintf("would have to be %v (%d times this node's heartbeat), but the limit is %v: "+
			"found the cluster at a node with a shorter heartbeat", least, timing.Heartbeats, fsm.MaxStalenessLimit))
	}
	defaults.MaxStaleness = max(defaults.MaxStaleness, least)
	settings := rpc.FoundingSettings(asked, defaults)
	if err := settings.Validate(); err != nil {
		return settings, rpc.SettingsError(err)
	}
	if settings.MaxStaleness < least {
		return settings, fault.Invalid("settings.maxStaleness", fmt.Sprintf("must be at least %v: %d times this node's heartbeat", least, timing.Heartbeats))
	}
	return settings, nil
}

// halfFounded reports whether this node began to found a cluster and was interrupted.
func (s *Service) halfFounded() bool {
	servers := s.Raft.Servers()
	return !s.FSM.View().Founded() && len(servers) == 1 && string(servers[0].ID) == s.Self.ID
}

// errHalfFounded is for a node whose founding was interrupted. Only an operator can decide whether to finish it.
var errHalfFounded = fmt.Errorf("%w: %w: founding a cluster was interrupted here: run \"keyquorum init\" again, "+
	"or empty this node's data directory to let it join another cluster",
	ErrNeedsOperator, fault.ErrNotFounded)

// checkNoOtherCluster waits until no node that discovery sees is in a cluster or founding one. If two are founding, the one with the lower id
// goes on.
func (s *Service) checkNoOtherCluster(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for {
		seen := s.survey(ctx)
		if err := seen.refusal(s.Self.ID); err != nil {
			if len(seen.clusters) > 0 && s.halfFounded() {
				err = errors.Join(err, errHalfFounded)
			}
			return err
		}
		if len(seen.founding) == 0 {
			return nil
		}
		if !pace.Sleep(ctx, 20*time.Millisecond) {
			return seen.blocked()
		}
	}
}

// survey is what the nodes that discovery sees say about themselves.
type survey struct {
	clusters []string          // "the node at … is in cluster …"
	silent   []string          // addresses
	founding map[string]string // addresses by id
}

func (s *Service) survey(ctx context.Context) survey {
	found := survey{founding: make(map[string]string)}
	addresses := s.Discovery.Peers()
	all := peers.All(ctx, addresses, s.Peers.Status)
	for _, address := range addresses {
		switch status, answered := all[address]; {
		case !answered:
			found.silent = append(found.silent, address)
		case status.GetClusterId() != "":
			found.clusters = append(found.clusters, fmt.Sprintf("the node at %s is in cluster %s", address, status.GetClusterId()))
		case status.GetFounding():
			found.founding[status.GetNodeId()] = address
		}
	}
	return found
}

// refusal returns why the node with the id must not found a cluster; nil if it may, or has to ask again.
func (s survey) refusal(id string) error {
	switch {
	case len(s.clusters) > 0:
		return fmt.Errorf("%w; %s, which this node will join by itself", fault.ErrNotFounded, strings.Join(s.clusters, ", "))
	case len(s.silent) > 0:
		return fmt.Errorf("%w; there may already be a cluster: %s does not answer",
			fault.ErrNotFounded, strings.Join(s.silent, ", "))
	}
	for other := range s.founding {
		if other < id {
			return s.blocked()
		}
	}
	return nil
}

func (s survey) blocked() error {
	return fmt.Errorf("%w; the node at %s is founding one, or was interrupted while founding one: finish it there",
		fault.ErrNotFounded, strings.Join(slices.Sorted(maps.Values(s.founding)), ", "))
}

// lockCluster waits until no other request founds a cluster here or joins one. unlockCluster must follow.
func (s *Service) lockCluster(ctx context.Context) error {
	if s.clusterLock.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: it is busy founding or joining a cluster", fault.ErrOverloaded)
	}
	return nil
}

func (s *Service) unlockCluster() { s.clusterLock.Release(1) }

// raftAddress returns this node's address in Raft's configuration.
func (s *Service) raftAddress() raft.ServerAddress {
	return raftnet.Address(raft.ServerID(s.Self.ID), raft.ServerAddress(s.Self.RaftAddress))
}

// bootstrap makes this node the only voter and waits until it leads.
func (s *Service) bootstrap(ctx context.Context) error {
	err := s.Raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{
		ID: raft.ServerID(s.Self.ID), Address: s.raftAddress(), Suffrage: raft.Voter,
	}}}).Error()
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("bootstrap raft: %w", err)
	}
	s.Measure() // there is a voter to measure now
	for range pace.NowAndEvery(ctx, 10*time.Millisecond) {
		if s.Leading() {
			return nil
		}
	}
	return fmt.Errorf("%w: this node did not win the founding election in time", fault.ErrNoLeader)
}

// found commits the founding and the founder's record.
func (s *Service) found(ctx context.Context, settings fsm.Settings) (*v1.InitResponse, error) {
	id := uuid.NewString()
	check, err := s.Keyring.Prove(keyring.ProofCluster, id)
	if err != nil {
		return nil, fmt.Errorf("prove the keyring: %w", err)
	}
	op := fsm.Found{ClusterID: id, Settings: settings, KeyringCheck: check}.InFormat(s.foundingFormat(ctx))
	_, err = s.Propose(ctx, fsm.Command{Origin: rpc.OriginOf(ctx), Op: op})
	if err != nil {
		return nil, fmt.Errorf("found the cluster: %w", err)
	}
	if err := s.manager.Admit(ctx, s.Self, s.process); err != nil {
		return nil, err
	}
	s.Logger.Info("cluster founded", "cluster", id)
	return &v1.InitResponse{ClusterId: id}, nil
}

// checkDistance refuses to found a cluster with a short max-staleness if its nodes are far apart. They will need the
// timing wan, which requires a longer one, and max-staleness cannot be changed later.
func (s *Service) checkDistance(ctx context.Context, settings fsm.Settings) error {
	if settings.MaxStaleness >= timing.WAN().MinStaleness() {
		return nil // it is long enough for any timing
	}
	voters, trips := s.measurePeers(ctx)
	trip, measured := timing.TripToMajority(s.Self.ID, voters, trips)
	if !measured || trip <= timing.LAN().MaxTrip() {
		return nil
	}
	return fault.Invalid("settings.maxStaleness", fmt.Sprintf(
		"would be fixed at %v, which suits round trips of up to %v, but a majority of the nodes is %v away: "+
			"restart all nodes with timing set to wan, then found the cluster",
		settings.MaxStaleness, timing.LAN().MaxTrip(), trip.Round(time.Millisecond)))
}

// measurePeers returns the ids of the nodes that could vote, this one included, and a round trip to each of the others. If that looks
// too long for near voters, it is the shortest of ten: the first may open a connection, and a busy machine answers late. Nodes that do
// not answer are left out.
func (s *Service) measurePeers(ctx context.Context) (voters []string, trips map[string]time.Duration) {
	const attempts = 10
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	type peer struct {
		*peerv1.NodeStatusResponse
		trip time.Duration
	}
	measured := peers.All(ctx, s.Discovery.Peers(), func(ctx context.Context, address string) (p peer, _ error) {
		for i := 0; i == 0 || i < attempts && p.trip > timing.LAN().MaxTrip(); i++ {
			begun := s.Mono()
			status, err := s.Peers.Status(ctx, address)
			if err != nil && i == 0 {
				return p, err
			}
			if trip := s.Mono() - begun; err == nil && (i == 0 || trip < p.trip) {
				p = peer{status, trip}
			}
		}
		return p, nil
	})
	voters, trips = []string{s.Self.ID}, make(map[string]time.Duration)
	for _, p := range measured {
		if !p.GetReplica() {
			voters = append(voters, p.GetNodeId())
			trips[p.GetNodeId()] = p.trip
		}
	}
	return voters, trips
}
