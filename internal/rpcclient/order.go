package rpcclient

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// NextOrder returns an order number that is higher than all earlier ones.
func (c *Client) NextOrder(ctx context.Context) (*v1.OrderServiceNextResponse, error) {
	return call[v1.OrderServiceNextResponse](ctx, c, &v1.OrderServiceNextRequest{})
}

// NextForLogin is NextOrder for a login.
func (c *Client) NextForLogin(ctx context.Context) (*v1.NextForLoginResponse, error) {
	return call[v1.NextForLoginResponse](ctx, c, &v1.NextForLoginRequest{})
}

// orderFor returns a new order number for a call of op, under whose name it fails. The number is 0 while the cluster's
// format has none. A cluster that has given out a number has no old nodes, so a 404 then comes from a proxy.
func orderFor[Res interface{ GetOrder() uint64 }](
	ctx context.Context, c *Client, op operation, next func(context.Context) (Res, error),
) (uint64, error) {
	res, err := next(ctx)
	if e, ok := errors.AsType[*Error](err); ok {
		if metOldNode(e) && !c.hasOrders.Load() || e.kind == ErrFailedPrecondition { // its only precondition
			return 0, nil
		}
		renamed := *e
		renamed.Op = op.Name
		return 0, &renamed
	}
	if err == nil {
		c.hasOrders.Store(true)
	}
	return res.GetOrder(), err
}

// metOldNode reports whether any attempt of a call has met a node that lacks it. The main error can be that of a newer
// node that is shutting down, as during a rolling upgrade.
func metOldNode(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && (e.tooOld || slices.ContainsFunc(e.Others, func(e *Error) bool { return e.tooOld }))
}

// orderedRequest is a pointer to a request with the field order.
type orderedRequest[Req any] interface {
	*Req
	proto.Message
	GetOrder() uint64
}

// within gives all steps of a call one deadline.
func (c *Client) within(ctx context.Context, op operation) (context.Context, context.CancelFunc) {
	if deadline := c.deadline(ctx, op); !deadline.IsZero() {
		return context.WithDeadline(ctx, deadline)
	}
	return ctx, func() {}
}

// callInOrder is call for a write that overwrites. All its attempts have one order number, so that none of them can undo
// a call that begins after this one has returned. It takes a new number unless req has one.
func callInOrder[Res, Req any, P orderedRequest[Req]](ctx context.Context, c *Client, req P, setOrder func(P, uint64)) (*Res, error) {
	op := operationOf(req)
	if req.GetOrder() == 0 {
		var cancel context.CancelFunc
		ctx, cancel = c.within(ctx, op)
		defer cancel()
		order, err := orderFor(ctx, c, op, c.NextOrder)
		if err != nil {
			return nil, err
		}
		req = proto.CloneOf(req)
		setOrder(req, order)
	}
	return callAs[Res](ctx, c, op, (*Req)(req))
}
