package rpcclient

import (
	"context"
	"errors"
	"net/http/httptrace"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// attempt sends the request to a node once. The request must have been counted there.
func attempt[Req, Res any](ctx context.Context, c *Client, op operation, n *node, until time.Time, req *Req, do sender[Req, Res]) (*Res, *Error) {
	deadline, _ := ctx.Deadline()
	replaceable := !c.inOrder && until.Before(deadline) // time is left for another attempt
	if !until.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, until)
		defer cancel()
	}
	begun := time.Now()
	var res *Res
	var err *Error
	if op.kind.mayWait() && replaceable {
		v := c.watchOver(ctx, op.kind, n)
		res, err = send(v, c, op, n, req, do)
		v.end(err)
	} else {
		res, err = send(ctx, c, op, n, req, do)
	}
	c.record(ctx, op, n, time.Since(begun), err)
	return res, err
}

func send[Req, Res any](ctx context.Context, c *Client, op operation, n *node, req *Req, do sender[Req, Res]) (*Res, *Error) {
	var sent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { sent.Store(false) }, // also after a connection on which nothing could be written
		GotConn: func(httptrace.GotConnInfo) { sent.Store(true) },
	})
	if op.Resend != rpcspec.Repeatable {
		ctx = context.WithValue(ctx, writeKey{}, true)
	}
	res, err := do(ctx, op, n, req)
	if err == nil && op.kind != bulk && isEmpty(any(res).(proto.Message)) { // lists can be empty
		err = connect.NewError(connect.CodeInternal, errEmptyAnswer)
	}
	if err == nil {
		return res, nil
	}
	msg := any(req).(proto.Message)
	if field := notUTF8(msg); field != "" {
		return nil, invalid(op.Name, field, "is not valid UTF-8")
	}
	e := explain(op, n, msg, err)
	if c.token != nil && e.kind == ErrUnauthenticated {
		if err := c.token.state.Load().err; err != nil {
			e.Message += "; the API token's file cannot be used now: " + err.Error()
		}
	}
	var handshake *certs.HandshakeError
	e.unsent = !sent.Load() || errors.As(err, &handshake)
	// connect reports a connection that was reset as canceled, and one that ends within the response as unknown.
	if e.RequestID == "" && (e.kind == ErrCanceled && ctx.Err() == nil || e.kind == ErrInternal && e.connectionEnded()) {
		e.kind = ErrUnavailable
	}
	if !e.unsent && unreadable(err) {
		e.kind, e.Message = ErrInternal, "the answer cannot be read, or is too long: is there a Keyquorum node at this address?"
	}
	if op.Resend != rpcspec.Repeatable && e.mayBeApplied() {
		e.kind = ErrOutcomeUnknown
	}
	return nil, e
}

// markSent tells send that a node may have got the call of ctx.
func markSent(ctx context.Context) {
	httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
}

// record updates the node's health after an attempt. After a failure it also looks up the members, and probes the node if it was ejected.
func (c *Client) record(ctx context.Context, op operation, n *node, took time.Duration, err *Error) {
	o := judge(ctx, op.kind, n, took, err)
	latency := took
	if err != nil && (!err.timedOut() || errors.Is(err, errOutwaited)) {
		latency = 0 // an error can be fast
	}
	probe := n.end(op.kind, o, latency)
	if o == healthy {
		c.presence.answered(op.kind)
	}
	if c.inOrder || o == healthy {
		return
	}
	if o != unclear || err.kind == ErrUnavailable {
		c.leader.CompareAndSwap(n, nil)
		if op.kind != probing { // a look-up continues by itself
			c.lookUpSoon()
		}
	}
	if probe {
		c.inBackground(func(ctx context.Context) { c.probe(ctx, n) })
	}
}

// minTimeToBlame is the shortest time after which a missing answer is the node's fault.
const minTimeToBlame = 50 * time.Millisecond

// judge returns what an attempt says about the node.
func judge(ctx context.Context, k kind, n *node, took time.Duration, err *Error) outcome {
	switch {
	case err == nil:
		return healthy
	case err.Node == "" || err.tooOld || errors.Is(ctx.Err(), context.Canceled) || errors.Is(err, errOutwaited):
		return unclear
	case errors.Is(err, errOtherCluster):
		return otherCluster
	case err.RequestID == "" && err.timedOut():
		if took < max(minTimeToBlame, timeoutFactor*n.usualLatency(k, time.Now())) {
			return unclear
		}
		return unanswered
	case err.RequestID == "" && (err.kind == ErrUnavailable || err.kind == ErrOutcomeUnknown):
		return unanswered
	case err.notFromNode():
		return failed
	case err.kind != ErrUnavailable && err.kind != ErrInternal && err.kind != ErrOutcomeUnknown:
		return healthy // it refused the request
	case err.reason == v1.Unavailable_TOKEN_AHEAD || k.toLeader():
		return unclear // it can be the fault of other nodes
	}
	return failed
}

func (e *Error) timedOut() bool {
	return e.kind == ErrDeadlineExceeded || errors.Is(e, context.DeadlineExceeded)
}

// unreadable reports whether connect could not decode the answer, or found it too long. It returns the same codes for that as a node for
// a bad request.
func unreadable(err error) bool {
	code := connect.CodeOf(err)
	return (code == connect.CodeInvalidArgument || code == connect.CodeResourceExhausted) && !connect.IsWireError(err)
}

// mayBeApplied reports whether a write that failed with e may have been applied: it was sent, and no node said that nothing was done.
// Errors of nodes have a request id, those of gateways do not.
func (e *Error) mayBeApplied() bool {
	switch e.kind {
	case ErrUnavailable:
		return !e.unsent && e.RequestID == ""
	case ErrInternal, ErrDeadlineExceeded, ErrCanceled:
		return !e.unsent
	}
	return false
}

// allowsRetry reports whether another node can be asked.
func (e *Error) allowsRetry(resend rpcspec.Resend) bool {
	if e.rateLimited() {
		return true
	}
	switch e.kind {
	case ErrUnavailable, ErrDeadlineExceeded, ErrOutcomeUnknown:
		return e.unsent || resend != rpcspec.IfUnsent || e.unavailable(v1.Unavailable_NO_LEADER)
	}
	return e.notFromNode() && resend != rpcspec.IfUnsent
}

// unavailable reports whether a node was unavailable for this reason. Nothing was changed then.
func (e *Error) unavailable(reason v1.Unavailable_Reason) bool {
	return e.kind == ErrUnavailable && e.reason == reason
}

// rateLimited reports whether the request exceeded a limit, and the node said when to try again.
func (e *Error) rateLimited() bool {
	return e.kind == ErrResourceExhausted && !e.RetryAt.IsZero() && e.RequestID != ""
}

// notFromNode reports whether the answer has no request id, and so seems to come from something other than a node,
// such as another service at an old address.
func (e *Error) notFromNode() bool {
	switch e.kind {
	case ErrUnavailable, ErrDeadlineExceeded, ErrOutcomeUnknown, ErrCanceled:
		return false
	}
	return e.Node != "" && e.RequestID == "" && !e.unsent
}

// combine returns one error for all attempts: the most important one, with the rest in Others. ErrOutcomeUnknown comes
// first, then the last answer of a node, then the last failure. An unknown outcome outranks later errors because they can be its
// effect: a conflict, for example, may be with the earlier attempt of the same write.
func combine(failed []*Error, resend rpcspec.Resend) *Error {
	weight := func(e *Error) int {
		switch {
		case resend != rpcspec.Repeatable && e.kind == ErrOutcomeUnknown:
			return 2
		case e.RequestID != "":
			return 1
		}
		return 0
	}
	main := failed[0]
	for _, e := range failed[1:] {
		if weight(e) >= weight(main) {
			main = e
		}
	}
	combined := *main
	for _, e := range failed {
		same := func(other *Error) bool { return e.Node == other.Node && e.Message == other.Message }
		if !same(main) && !slices.ContainsFunc(combined.Others, same) {
			combined.Others = append(combined.Others, e)
		}
	}
	return &combined
}
