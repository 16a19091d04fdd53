package gossip

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/keyquorum/keyquorum/internal/pace"
)

// maxGone limits how many missing nodes are remembered. The oldest are forgotten first.
const maxGone = 64

// peer is another node that is believed alive.
type peer struct {
	meta          // empty if it cannot be read
	gossip string // IP:PORT
}

// roster has the other nodes. memberlist calls its Notify methods while it holds a lock, so they only note what they get.
type roster struct {
	self    string
	log     *slog.Logger
	changed chan struct{}

	mu   sync.Mutex
	live map[string]peer // by id, as gone
	gone map[string]missing
}

// missing is a node that was alive once.
type missing struct {
	address string
	since   time.Time
}

func newRoster(self string, log *slog.Logger) *roster {
	return &roster{
		self: self, log: log, changed: make(chan struct{}, 1),
		live: make(map[string]peer), gone: make(map[string]missing),
	}
}

// NotifyJoin records a node that has joined or returned.
func (r *roster) NotifyJoin(n *memberlist.Node) { r.note(n) }

// NotifyUpdate records a node's changed metadata.
func (r *roster) NotifyUpdate(n *memberlist.Node) { r.note(n) }

// NotifyLeave records that a node has left or is believed dead.
func (r *roster) NotifyLeave(n *memberlist.Node) {
	if n.Name == r.self {
		return
	}
	r.mu.Lock()
	delete(r.live, n.Name)
	r.gone[n.Name] = missing{address: n.Address(), since: time.Now()}
	if len(r.gone) > maxGone {
		delete(r.gone, slices.MinFunc(slices.Collect(maps.Keys(r.gone)), func(a, b string) int {
			return r.gone[a].since.Compare(r.gone[b].since)
		}))
	}
	r.mu.Unlock()
	pace.Wake(r.changed)
}

func (r *roster) note(n *memberlist.Node) {
	if n.Name == r.self {
		return
	}
	m, err := decodeMeta(n.Meta)
	if err != nil {
		r.log.Warn("gossip: a node is ignored, as its metadata cannot be read",
			"node", n.Name, "address", n.Address(), "metadata", err)
	}
	next := peer{m, n.Address()}
	r.mu.Lock()
	before, was := r.live[n.Name]
	r.live[n.Name] = next
	delete(r.gone, n.Name)
	r.mu.Unlock()
	if !was || before != next {
		pace.Wake(r.changed)
	}
}

func (r *roster) nodes() map[string]peer {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.live)
}

// peers omits the address own: an earlier node may have had this node's address.
func (r *roster) peers(own string) []string {
	var out []string
	for _, n := range r.nodes() {
		if n.rpc != "" && n.rpc != own {
			out = append(out, n.rpc)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (r *roster) raftAddress(id string) (string, bool) {
	raft := r.nodes()[id].raft
	return raft, raft != ""
}

func (r *roster) alone() bool { return len(r.nodes()) == 0 }

// missing returns the gossip addresses of nodes that were alive once.
func (r *roster) missing() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []string
	for _, m := range r.gone {
		out = append(out, m.address)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
