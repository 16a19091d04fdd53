package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// maxListedHolders limits the lease holders in a status response.
const maxListedHolders = 100

// settler waits for revocations, and records them in the log and the metrics.
type settler struct{ node *Node }

// Settle implements keys.Settler.
func (s settler) Settle(ctx context.Context, res fsm.Result, user string) (*v1.Finality, error) {
	n := s.node
	begun := n.cfg.Mono()
	o, err := n.revocation.SettleUser(ctx, res, user)
	took := n.cfg.Mono() - begun
	finality := &v1.Finality{AppliedNodes: uint32(o.Applied), ExpiredNodes: uint32(o.Expired)}
	if whom := o.WaitedFor(); whom != "" { // also if the caller has given up
		finality.WaitedFor = &whom
		n.metrics.slow.node.Add(boolValue(len(o.SlowNodes) > 0))
		n.metrics.slow.client.Add(boolValue(len(o.SlowHolders) > 0))
		n.log.Info("a revocation was slow", "waited_for", whom, "took", took)
	}
	if err != nil {
		return nil, err
	}
	n.metrics.settle(took, o.Finality)
	return finality, nil
}

// settle waits until a write holds on all nodes. It returns how many have applied it, and how many cannot verify until
// they have.
func (n *Node) settle(ctx context.Context, res fsm.Result) (applied, expired int, err error) {
	f, err := settler{n}.Settle(ctx, res, "")
	return int(f.GetAppliedNodes()), int(f.GetExpiredNodes()), err
}

// slowRevocations counts slow revocations by what they waited for.
type slowRevocations struct{ node, client prometheus.Counter }

func newSlowRevocations(factory promauto.Factory) slowRevocations {
	all := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "keyquorum_slow_revocations_total",
		Help: "Revocations for which this node, as the leader, waited 500 ms or more for a node or a client.",
	}, []string{"waited_for"})
	return slowRevocations{node: all.WithLabelValues("node"), client: all.WithLabelValues("client")}
}

func (n *Node) leaseHolders() (listed []*v1.LeaseHolder, total uint32) {
	all, _ := n.leases.Holders()
	return all[:min(len(all), maxListedHolders)], uint32(len(all))
}

func (n *Node) pendingHolders() float64 {
	_, pending := n.leases.Holders()
	return float64(pending)
}
