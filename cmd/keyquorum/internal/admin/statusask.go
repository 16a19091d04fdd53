package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// MemberTimeout limits the wait for one member, so that a dead one does not delay the status.
const MemberTimeout = 2 * time.Second

// MemberStatus is a member, and the status that it reports. Status is nil if it does not answer.
type MemberStatus struct {
	Member *v1.Member
	Status *v1.StatusResponse

	// other is the status of another node that answers at the member's address.
	other *v1.StatusResponse
	// err is why this machine got no answer. Status may then have come through another node.
	err error
	// relayErr says why the other node got no answer either, unless the reason is the same.
	relayErr string
}

// note takes the answer from the member's address, which may be nil.
func (r *MemberStatus) note(res *v1.StatusResponse) {
	if res.GetNode().GetNodeId() == r.Member.GetNodeId() {
		r.Status = res
	} else {
		r.other = res
	}
}

// emptied reports whether the member's machine runs a node that has lost the member's data.
func (r MemberStatus) emptied() bool {
	return isEmpty(r.other) && r.other.GetNode().GetName() == r.Member.GetName()
}

// isEmpty reports whether a node answered that has no data of any cluster.
func isEmpty(res *v1.StatusResponse) bool {
	return res != nil && res.GetClusterId() == "" && res.GetAwaitedVoters() == 0 && !res.GetCatchingUp()
}

// outOfReach reports whether another node may get the answer that this machine did not. A failure of TLS does not count: it would
// stop applications too, while the nodes still use their old connections.
func (r MemberStatus) outOfReach() bool {
	_, tls := errors.AsType[*certs.HandshakeError](r.err)
	return r.err != nil && !tls
}

// requestStatuses asks each member for its status: directly, or else through a node in --addr, which may be a forwarded port. It
// returns the members sorted by name.
func requestStatuses(ctx context.Context, c *cli.Cluster, asked *v1.StatusResponse) []MemberStatus {
	direct, cancel := context.WithTimeout(ctx, c.Wait())
	defer cancel()
	views, errs := eachMember(c, asked.GetMembers(), func(m *v1.Member, node *rpcclient.Client) (*v1.StatusResponse, error) {
		if m.GetNodeId() == asked.GetNode().GetNodeId() {
			return asked, nil
		}
		return node.Status(direct)
	})
	rows := make([]MemberStatus, len(views))
	for i, m := range asked.GetMembers() {
		rows[i] = MemberStatus{Member: m, err: errs[i]}
		rows[i].note(views[i])
	}
	if slices.ContainsFunc(rows, MemberStatus.outOfReach) {
		askThroughNode(ctx, c, rows)
	}
	slices.SortStableFunc(rows, func(a, b MemberStatus) int { return cmp.Compare(a.Member.GetName(), b.Member.GetName()) })
	return rows
}

// askThroughNode completes the rows of members that are out of this machine's reach.
func askThroughNode(ctx context.Context, c *cli.Cluster, rows []MemberStatus) {
	ctx, cancel := context.WithTimeout(ctx, min(c.Wait(), MemberTimeout))
	defer cancel()
	res, _ := c.Client.StatusOfAll(ctx) // if it fails, the rows keep their errors
	for i, r := range rows {
		if !r.outOfReach() {
			continue
		}
		if res != nil && res.GetNode().GetNodeId() == r.Member.GetNodeId() {
			rows[i].Status = res
		}
		for _, a := range res.GetMemberAnswers() {
			if a.GetAddress() != r.Member.GetRpcAddress() {
				continue
			}
			rows[i].note(a.GetStatus())
			if a.GetError() != "" && !strings.Contains(a.GetError(), fmt.Sprint(cli.Plain(r.err))) {
				rows[i].relayErr = fmt.Sprintf("; nor does it answer %s: %s", res.GetNode().GetName(), a.GetError())
			}
		}
	}
}

// lacksItsLeader reports whether a node's list of members is out of date, as it is while a node replays its log after a start.
func lacksItsLeader(res *v1.StatusResponse) bool {
	leader := res.GetLeaderId()
	return leader != "" && !slices.ContainsFunc(res.GetMembers(), func(m *v1.Member) bool { return m.GetNodeId() == leader })
}

// bestInformed is for a first node that does not know the members, as it may have lost its disk. It returns the status of a node
// in --addr that knows them, or else of one that waits for the other voters, or else first.
func bestInformed(ctx context.Context, c *cli.Cluster, first *v1.StatusResponse) *v1.StatusResponse {
	var nodes []*v1.Member
	for _, address := range c.Addr {
		nodes = append(nodes, &v1.Member{RpcAddress: address})
	}
	all, _ := eachMember(c, nodes, func(_ *v1.Member, node *rpcclient.Client) (*v1.StatusResponse, error) { return node.StatusOfAll(ctx) })
	best := first
	for _, res := range all {
		if res.GetClusterId() != "" && !lacksItsLeader(res) {
			return res
		}
		if res.GetAwaitedVoters() > 0 {
			best = res
		}
	}
	return best
}

// eachMember calls do for all members at the same time, with a client of each. The answers are in the order of the members.
func eachMember[T any](c *cli.Cluster, members []*v1.Member, do func(*v1.Member, *rpcclient.Client) (T, error)) ([]T, []error) {
	answers, errs := make([]T, len(members)), make([]error, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		all.Go(func() {
			var node *rpcclient.Client
			if node, errs[i] = c.One(m.GetRpcAddress(), MemberTimeout); errs[i] == nil {
				answers[i], errs[i] = do(m, node)
				node.Close()
			}
		})
	}
	all.Wait()
	return answers, errs
}
