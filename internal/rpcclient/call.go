package rpcclient

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
)

// kind groups calls that take a node about the same time.
type kind int

const (
	// quick reads are answered from a node's memory; bulk reads take longer.
	quick kind = iota
	bulk
	// write is answered by the leader. So is revocation, which has to wait for a node that is cut off. Its attempts therefore
	// have no time limit besides that of the call.
	write
	revocation
	// login is a write that may wait like a revocation: see waiting.go. A namedLogin is one that can replace a session.
	login
	namedLogin
	// probing is for the client's own requests for the members.
	probing
	// following waits at the node until something has ended.
	following
	// founding is for the first node only.
	founding
	kindCount = iota
)

// toLeader reports whether the leader has to do it.
func (k kind) toLeader() bool { return k == write || k.mayWait() || k == revocation || k == founding }

// mayWait reports whether a call is usually quick, but can wait like a revocation.
func (k kind) mayWait() bool { return k == login || k == namedLogin }

// operation is an RPC, and the kind of call that the client makes of it.
type operation struct {
	*rpcspec.RPC

	kind kind
}

// kindOfClass has the kind of call for each class of RPCs.
var kindOfClass = [rpcspec.Classes]kind{
	rpcspec.Read: quick, rpcspec.Write: write, rpcspec.Revocation: revocation, rpcspec.Bulk: bulk, rpcspec.Sessions: bulk,
	rpcspec.Follow: following,
}

// operationOf returns the operation for a request.
func operationOf(req any) operation {
	spec := rpcspec.Of(req.(proto.Message)) //nolint:forcetypeassert // as all requests
	if spec.Founding {
		return operation{spec, founding}
	}
	return operation{spec, kindOfClass[spec.Class]}
}

// as returns the operation with another kind than its usual one.
func (op operation) as(k kind) operation { return operation{op.RPC, k} }

// route selects the nodes for a call.
type route interface {
	// next returns the node to ask now, and until when it has to answer; zero for no limit. The request is counted there. last is the error
	// of the last attempt; nil before the first. It returns nil to end the call.
	next(ctx context.Context, last *Error) (n *node, until time.Time)
}

// call sends a request as its row in rpcspec says. Res must be the RPC's type of response.
func call[Res, Req any](ctx context.Context, c *Client, req *Req) (*Res, error) {
	return callAs[Res](ctx, c, operationOf(req), req)
}

// callAs sends a request to the nodes, and again while they seem to restart.
func callAs[Res, Req any](ctx context.Context, c *Client, op operation, req *Req) (*Res, error) {
	c.startDiscovery()
	deadline := c.deadline(ctx, op)
	var p patience
	var unknown []*Error // has an earlier failure that may have had an effect
	for {
		res, failed := tryNodes[Res](ctx, c, op, deadline, req)
		if res != nil {
			return res, nil
		}
		if len(failed) == 0 {
			failed = append(failed, noNode(op.Name))
		}
		err := combine(append(unknown, failed...), op.Resend)
		if !c.awaitRestart(ctx, &p, op, deadline, failed) {
			return nil, err
		}
		if op.Resend != rpcspec.Repeatable && err.kind == ErrOutcomeUnknown {
			unknown = []*Error{err}
		}
	}
}

// tryNodes sends a request to one node after another, until one answers, or it is not safe or not useful to continue.
// It returns the answer, or else the errors of its attempts: none if there was no node to ask.
func tryNodes[Res, Req any](ctx context.Context, c *Client, op operation, deadline time.Time, req *Req) (*Res, []*Error) {
	lane := c.lanes[op.kind]
	held, unadmitted := c.admit(ctx, op.kind, deadline)
	if unadmitted != nil {
		return nil, []*Error{notAdmitted(op.Name, unadmitted)}
	}
	refused := false
	defer func() {
		if refused {
			time.AfterFunc(jitter(backOff), held.release)
		} else {
			held.release()
		}
	}()
	r := c.route(op, deadline)
	var failed []*Error
	for n, until := r.next(ctx, nil); n != nil; n, until = r.next(ctx, failed[len(failed)-1]) {
		res, err := attempt(ctx, c, op, n, until, req, exchange[Res, Req])
		if err != nil && c.hasOneNode() && c.mayRestart(err) { // which is no reason to lower the lane's limit
			return nil, append(failed, err)
		}
		lane.observe(err)
		refused = err != nil && err.busy()
		if err == nil {
			return res, nil
		}
		held.leaveWrites()
		if err.rateLimited() && !refused {
			held.release() // a long wait for one user's limit must not hold up other users
		}
		failed = append(failed, err)
		late := !deadline.IsZero() && !time.Now().Before(deadline)
		if ctx.Err() != nil || late || !err.allowsRetry(op.Resend) {
			break
		}
	}
	return nil, failed
}

func noNode(op string) *Error {
	return &Error{Op: op, Message: "no node is available", kind: ErrUnavailable, unsent: true}
}

// deadline returns when the call has to be over; zero for no limit.
func (c *Client) deadline(ctx context.Context, op operation) time.Time {
	deadline, isSet := ctx.Deadline()
	timeout := c.timeout
	if op.kind == revocation {
		timeout = c.revocationTimeout
	}
	if isSet || timeout <= 0 {
		return deadline
	}
	return time.Now().Add(timeout)
}

// earlier returns the earlier of two deadlines; zero is no limit.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func (c *Client) route(op operation, deadline time.Time) route {
	switch {
	case op.kind == founding:
		return &ordered{nodes: (*c.seeds.Load())[:1], op: op, deadline: deadline}
	case c.inOrder:
		return &ordered{nodes: *c.seeds.Load(), op: op, deadline: deadline}
	}
	c.budget.request()
	return &balanced{c: c, op: op, deadline: deadline}
}

// ordered asks each node once, in their order.
type ordered struct {
	nodes    []*node
	op       operation
	deadline time.Time
}

// next divides the time equally among the nodes that are left, if the call can be sent again.
func (o *ordered) next(_ context.Context, last *Error) (*node, time.Time) {
	left := len(o.nodes)
	if left == 0 || last != nil && last.rateLimited() {
		return nil, time.Time{}
	}
	n := o.nodes[0]
	o.nodes = o.nodes[1:]
	n.beginAnyway()
	if o.deadline.IsZero() || left == 1 || o.op.Resend == rpcspec.IfUnsent || o.op.kind == revocation {
		return n, o.deadline
	}
	return n, time.Now().Add(time.Until(o.deadline) / time.Duration(left))
}
