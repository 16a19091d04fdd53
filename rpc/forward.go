package rpc

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Leader forwards the writes of one node to the leader: it sends the same request to the same procedure, with the true caller in
// headers that only a member may send. All fields are required.
type Leader struct {
	// Self is this node's id.
	Self string
	// Current returns the id of the node that leads; empty if none is known.
	Current func() string
	// Serving returns an error if this node accepts no writes at all.
	Serving func() error
	// Isolated reports whether this node has lost contact with a majority of the voters, so that waiting for a leader is no use.
	Isolated func() bool
	// URL returns the address of a member's services, and HTTP sends requests there.
	URL  func(id string) (string, bool)
	HTTP connect.HTTPClient
	// Unsent reports whether a request that failed was never sent.
	Unsent func(error) bool
}

// AtLeader has the leader carry out a write. If that is this node, or l is nil, it calls carryOut. During an election it waits for
// the new leader. It tries again only if nothing was proposed.
func AtLeader[Req, Res any](ctx context.Context, l *Leader, req *Req, carryOut func(context.Context, *Req) (*Res, error)) (*Res, error) {
	if l == nil || callOf(ctx).forwarded {
		return carryOut(ctx, req) // a write is forwarded once
	}
	until := electionDeadline(ctx)
	for {
		id := l.Current()
		res, err := at(ctx, l, id, req, carryOut)
		if !unproposed(err) {
			return res, err
		}
		if l.Isolated() {
			return nil, fmt.Errorf("%w: %w", fault.ErrCutOff, err)
		}
		if !l.awaitElection(ctx, until, id) {
			return nil, err
		}
	}
}

// at carries out a write at the node with the id.
func at[Req, Res any](ctx context.Context, l *Leader, id string, req *Req, carryOut func(context.Context, *Req) (*Res, error)) (*Res, error) {
	if err := l.Serving(); err != nil {
		return nil, err
	}
	switch id {
	case "":
		return nil, fault.ErrNoLeader
	case l.Self:
		return carryOut(ctx, req)
	}
	to, ok := l.URL(id)
	if !ok {
		return nil, fmt.Errorf("%w whose address this node knows", fault.ErrNoLeader)
	}
	msg := any(req).(proto.Message) //nolint:forcetypeassert // as all requests
	spec := rpcspec.Of(msg)
	var options []connect.ClientOption
	if spec.NeedsJSON(msg) {
		options = append(options, connect.WithProtoJSON())
	}
	forwarded := connect.NewRequest(req)
	l.setCaller(ctx, forwarded.Header())
	res, err := connect.NewClient[Req, Res](l.HTTP, to+spec.Path, options...).CallUnary(ctx, forwarded)
	switch {
	case err == nil:
		return res.Msg, nil
	case spec.TooOld(msg, err):
		return nil, fmt.Errorf("%w (the leader has an older version)", fault.ErrFormat)
	case connect.IsWireError(err): // the leader's own answer, refusals included
		return nil, err
	case l.Unsent(err):
		return nil, fmt.Errorf("%w that can be reached (%w)", fault.ErrNoLeader, err)
	}
	return nil, fmt.Errorf("%w: the leader at %s did not answer (%w)", fault.ErrOutcomeUnknown, to, err)
}

// Headers of a forwarded request: the caller's name and address, and the name and id of the node that it sent the request to.
const (
	headerActor  = "Keyquorum-Forwarded-Actor"
	headerSource = "Keyquorum-Forwarded-Source"
	headerNode   = "Keyquorum-Forwarded-Node"
	headerNodeID = "Keyquorum-Forwarded-Node-Id"
)

// setCaller names the caller of ctx in the headers.
func (l *Leader) setCaller(ctx context.Context, h http.Header) {
	by := OriginOf(ctx)
	for name, value := range map[string]string{headerActor: by.Actor, headerSource: by.Source, headerNode: by.Node, headerNodeID: l.Self} {
		h.Set(name, url.QueryEscape(value)) // names can have any characters
	}
	if id := RequestID(ctx); id != "" {
		h.Set(RequestIDHeader, id)
	}
}

// isForwarded reports whether a request is a write that another node forwards.
func isForwarded(r *http.Request) bool {
	p, ok := procedures[r.URL.Path]
	return ok && p.Class.Writes() && !p.Founding && r.Header.Get(headerNodeID) != ""
}

// forwardedBy returns the true caller of a forwarded request. Only a member may forward one, and only under its own name and id.
func (g *guard) forwardedBy(ctx context.Context, h http.Header) (by fsm.Origin, err error) {
	var id string
	for name, value := range map[string]*string{headerActor: &by.Actor, headerSource: &by.Source, headerNode: &by.Node, headerNodeID: &id} {
		if *value, err = url.QueryUnescape(h.Get(name)); err != nil {
			return by, fault.Invalid(name, "must be escaped as in a URL")
		}
		if err := checkName(name, *value); err != nil {
			return by, err
		}
	}
	if err := isNode(ctx, by.Node); err != nil {
		return by, err
	}
	return by, g.isMember(ctx, id)
}

// electionTimeout is how long a write without a deadline waits for a leader.
const electionTimeout = 30 * time.Second

// electionDeadline returns when a write stops waiting for a leader: after 7/8 of its time, so that the caller still gets the answer
// that nothing was done.
func electionDeadline(ctx context.Context) time.Time {
	now := time.Now()
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = now.Add(electionTimeout)
	}
	return now.Add(deadline.Sub(now) * 7 / 8)
}

// unproposed reports whether err says that a write was not proposed because there was no leader.
func unproposed(err error) bool {
	if errors.Is(err, fault.ErrOutcomeUnknown) {
		return false
	}
	if errors.Is(err, fault.ErrNoLeader) || errors.Is(err, fault.ErrNotLeader) {
		return true
	}
	wire, ok := errors.AsType[*connect.Error](err)
	return ok && slices.ContainsFunc(wire.Details(), func(d *connect.ErrorDetail) bool {
		detail, _ := d.Value()
		why, ok := detail.(*v1.Unavailable)
		return ok && why.GetReason() == v1.Unavailable_NO_LEADER
	})
}

// retryInterval is how long a write waits before it goes to the same leader again.
const retryInterval = 250 * time.Millisecond

// awaitElection waits until there is a leader other than the one that refused a write, or until that one has had time to recover.
// It returns false at the time until, or if ctx ends.
func (l *Leader) awaitElection(ctx context.Context, until time.Time, leader string) bool {
	again := time.Now().Add(retryInterval)
	for range pace.Every(ctx, 20*time.Millisecond) { // not more often, as many requests can wait
		now, id := time.Now(), l.Current()
		switch {
		case !now.Before(until):
			return false
		case id != "" && (id != leader || !now.Before(again)), l.Isolated(), l.Serving() != nil:
			return true
		}
	}
	return false
}
