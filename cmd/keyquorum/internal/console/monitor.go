package console

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// pollEvery is the time between two polls of all nodes.
const pollEvery = 2 * time.Second

// monitor polls the nodes in the background, so that no page waits for a dead one, and more pages cost no more polls.
type monitor struct {
	cfg config
	// polled is closed after the first poll.
	polled  chan struct{}
	current atomic.Pointer[snapshot]
	// reloaded makes the next poll read the credential's files first.
	reloaded atomic.Bool

	// The rest belongs to run.
	peers map[string]*peer // by address
	// members are the last that were listed. They are polled even if no address in cfg answers.
	members []*v1.Member
	history history
	// tokenNames is replaced, and never changed, as snapshots share it.
	tokenNames map[string]string
}

func newMonitor(cfg config) *monitor {
	return &monitor{cfg: cfg, polled: make(chan struct{}), peers: make(map[string]*peer)}
}

// latest waits for the first poll. It returns nil if ctx ends before.
func (m *monitor) latest(ctx context.Context) *snapshot {
	select {
	case <-m.polled:
		return m.current.Load()
	case <-ctx.Done():
		return nil
	}
}

func (m *monitor) run(ctx context.Context) {
	defer m.closeExcept(nil)
	m.poll(ctx)
	close(m.polled)
	for range pace.Every(ctx, pollEvery) {
		m.poll(ctx)
	}
}

// reload checks the credential's files, and has the client of each node read them.
func (m *monitor) reload(ctx context.Context) error {
	m.reloaded.Store(true)
	return m.cfg.cluster.Client.Reload(ctx)
}

func (m *monitor) poll(ctx context.Context) {
	peers := m.known()
	if m.reloaded.Swap(false) {
		for _, p := range peers {
			if p.client != nil {
				_ = p.client.Reload(ctx) // reload has reported it
			}
		}
	}
	m.pollAll(ctx, peers)
	if best := bestOf(peers); len(best.listed()) > 0 {
		m.members = best.listed()
	}
	all := m.known()
	m.pollAll(ctx, slices.DeleteFunc(slices.Clone(all), func(p *peer) bool { return slices.Contains(peers, p) }))
	m.closeExcept(all)

	s := newSnapshot(m.cfg, all, m.members)
	s.polled = time.Now()
	s.samples = m.history.add(s.polled, s.nodes)
	s.health.Warnings = append(errorWarnings(s.samples, s.polled), s.health.Warnings...)
	m.learnTokenNames(ctx, bestOf(all))
	s.tokenNames = m.tokenNames
	m.current.Store(s)
}

func (m *monitor) pollAll(ctx context.Context, peers []*peer) {
	var all sync.WaitGroup
	for _, p := range peers {
		all.Go(func() { p.poll(ctx, m.cfg.timeout/2) })
	}
	all.Wait()
}

// known returns a peer for each given address, and then for each member that none of those is.
func (m *monitor) known() (peers []*peer) {
	for _, address := range m.cfg.cluster.Addr {
		peers = append(peers, m.peerAt(address, ""))
	}
	for _, member := range m.members {
		if !slices.ContainsFunc(peers, func(p *peer) bool { return p.nodeID() == member.GetNodeId() }) {
			peers = append(peers, m.peerAt(member.GetRpcAddress(), member.GetNodeId()))
		}
	}
	var distinct []*peer
	for _, p := range peers {
		if !slices.Contains(distinct, p) {
			distinct = append(distinct, p)
		}
	}
	return distinct
}

// peerAt returns the peer at an address. memberID is empty for a given address.
func (m *monitor) peerAt(address, memberID string) *peer {
	p := m.peers[address]
	if p == nil {
		p = &peer{given: memberID == ""}
		p.client, p.err = m.cfg.cluster.One(address, m.cfg.timeout)
		m.peers[address] = p
	}
	p.memberID = memberID
	return p
}

func (m *monitor) closeExcept(keep []*peer) {
	maps.DeleteFunc(m.peers, func(_ string, p *peer) bool {
		drop := !slices.Contains(keep, p)
		if drop && p.client != nil {
			p.client.Close()
		}
		return drop
	})
}

// bestOf returns the first of the peers that know most about the cluster.
func bestOf(peers []*peer) *peer { return slices.MinFunc(peers, byRank) }

func byRank(a, b *peer) int { return cmp.Compare(a.rank(), b.rank()) }

// peer is an address, with what it answered to the last poll.
type peer struct {
	// client is nil if the address cannot be used.
	client *rpcclient.Client
	// given is set for an address in --addr. At any other, only the member memberID counts.
	given    bool
	memberID string

	status *v1.StatusResponse
	// members replaces status for a credential that may not read that.
	members  *v1.MembersResponse
	activity *v1.ActivityResponse
	// err is why there is no status, and activityErr why there is no activity.
	err, activityErr error
	// retryRefused is when to repeat calls that were refused, as nodes log and count each refusal.
	retryRefused time.Time
}

func (p *peer) poll(ctx context.Context, timeout time.Duration) {
	if p.client == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	retry := time.Now().After(p.retryRefused)
	if retry {
		p.retryRefused = time.Now().Add(time.Minute)
	}
	if retry || !isRefusal(p.err) {
		p.status, p.err = p.client.Status(ctx)
	}
	if retry || !isRefusal(p.activityErr) {
		p.activity, p.activityErr = p.client.Activity(ctx)
	}
	if p.members = nil; isDenied(p.err) {
		var err error
		if p.members, err = p.client.Members(ctx); err != nil {
			p.err = err
		}
	}
	if id := p.nodeID(); !p.given && id != "" && id != p.memberID { // another node has the member's address
		p.status, p.members, p.activity, p.err = nil, nil, nil, errOtherNode
	}
}

// nodeID is empty if the node has not told it.
func (p *peer) nodeID() string { return cmp.Or(p.status.GetNode().GetNodeId(), p.activity.GetNodeId()) }

func (p *peer) listed() []*v1.Member {
	if p.status != nil {
		return p.status.GetMembers()
	}
	return p.members.GetMembers()
}

// rank is lowest for the peers that are the most useful to ask.
func (p *peer) rank() int {
	switch {
	case p.status.GetReady(), p.members.GetLeaderId() != "":
		return 0
	case len(p.listed()) > 0:
		return 1
	case p.status != nil, p.members != nil:
		return 2
	}
	return 3
}
