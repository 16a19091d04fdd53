package rpcclient

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// A restart looks like the beginning of an outage. So when all nodes are gone, calls wait, but only during the first
// seconds. After that they fail as soon as they have tried the nodes.
const (
	// restartTime is how long after the first failure calls wait.
	restartTime = 10 * time.Second
	// forgetAfter ends an absence in which no call fails any more: the nodes may have been back in between.
	forgetAfter = time.Minute
	// maxWaiting limits the calls that wait for a restart. They hold no slot in a lane.
	maxWaiting = 8192
	// A waiting call pauses up to restartPause between its attempts. Until a node is back, all of them together make
	// one attempt every turnInterval.
	restartPause, turnInterval = 200 * time.Millisecond, 25 * time.Millisecond
)

// absence lasts from a call that finds the nodes gone until a node serves one.
type absence struct {
	until time.Time
	// failedAt is when a call last failed.
	failedAt atomic.Pointer[time.Time]
	// turn is held by the call that tries next. over is closed at the end.
	turn, over chan struct{}
}

// presence is what a client knows of the nodes as a whole. It is safe for concurrent use.
type presence struct {
	// reached is set once a node has answered. Before that, a failed connection more likely means a wrong address.
	reached atomic.Bool
	absence atomic.Pointer[absence] // nil if there is none
	waiting atomic.Int32
}

// answered records a healthy answer. One to a probe ends no absence, as a node gives it before it can serve.
func (p *presence) answered(k kind) {
	if !p.reached.Load() {
		p.reached.Store(true)
	}
	if a := p.absence.Load(); a != nil && k != probing {
		p.end(a)
	}
}

func (p *presence) end(a *absence) {
	if p.absence.CompareAndSwap(a, nil) {
		close(a.over)
	}
}

// failed records a failed call, and returns the current absence, or nil. With begin, it begins one if there is none.
func (p *presence) failed(begin bool) *absence {
	now := time.Now()
	if a := p.absence.Load(); a != nil && now.Sub(*a.failedAt.Swap(&now)) > forgetAfter {
		p.end(a)
	}
	a := p.absence.Load()
	if a == nil && begin {
		a = &absence{until: now.Add(restartTime), turn: make(chan struct{}, 1), over: make(chan struct{})}
		a.failedAt.Store(&now)
		if !p.absence.CompareAndSwap(nil, a) {
			return p.failed(begin)
		}
	}
	return a
}

// await waits until the absence is over, or it is the caller's turn to try. It returns false if ctx ends.
func (a *absence) await(ctx context.Context) bool {
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
		return pause(ctx, turnInterval, a.over)
	case <-a.over:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// patience is one call's wait for a restart.
type patience struct {
	// until is when the call stops waiting; zero before it waits.
	until time.Time
	pause time.Duration
}

// awaitRestart waits until a call that has failed at all nodes should try them again, and reports whether it should.
// Once the nodes were gone, any that is unavailable counts as starting.
func (c *Client) awaitRestart(ctx context.Context, p *patience, op operation, deadline time.Time, failed []*Error) bool {
	last := failed[len(failed)-1]
	if c.inOrder || op.kind == founding || !last.allowsRetry(op.Resend) || !last.mayPass() {
		return false
	}
	otherCause := func(e *Error) bool { return !c.mayRestart(e) && (e.RequestID != "" || !e.timedOut()) }
	a := c.presence.failed(slices.ContainsFunc(failed, c.mayRestart) && !slices.ContainsFunc(failed, otherCause))
	if a != nil && p.until.IsZero() {
		if p.until = a.until; !deadline.IsZero() { // the error should name the cause, and not the timeout
			p.until = earlier(a.until, deadline.Add(-minTimeToBlame))
		}
	}
	defer c.presence.waiting.Add(-1)
	if c.presence.waiting.Add(1) > maxWaiting || !time.Now().Before(p.until) {
		return false
	}
	ctx, cancel := context.WithDeadline(ctx, p.until)
	defer cancel()
	p.pause = min(max(2*p.pause, firstPause), restartPause)
	return pause(ctx, jitter(p.pause), c.life.Done()) && c.life.Err() == nil && (a == nil || a.await(ctx))
}

// mayRestart reports whether the error is one that a node causes while it stops, is down, or starts. One that starts
// says that it is cut off. Among several nodes, that more likely means a lost majority, which is not worth waiting for.
func (c *Client) mayRestart(e *Error) bool {
	return e.shuttingDown() || e.disconnected() && c.presence.reached.Load() ||
		e.unavailable(v1.Unavailable_CUT_OFF) && c.hasOneNode()
}

func (c *Client) hasOneNode() bool { return len(c.roster.Load().all) == 1 }

// shuttingDown reports whether the node is stopping. Only its message tells that from overload.
func (e *Error) shuttingDown() bool {
	return e.unavailable(v1.Unavailable_BUSY) && strings.Contains(e.Message, fault.ErrShuttingDown.Error())
}

// mayPass is false for errors that do not end with a restart: those of limits, of wrong certificates, and of an address
// that belongs to something else.
func (e *Error) mayPass() bool {
	return e.Node != "" && !e.rateLimited() && !e.notFromNode() &&
		!errors.As(e, new(*certs.HandshakeError)) && !errors.Is(e, errOtherCluster)
}

// disconnected reports whether a connection could not be made, or broke.
func (e *Error) disconnected() bool {
	switch {
	case e.RequestID != "" || !e.mayPass():
		return false
	case errors.As(e, new(*net.OpError)):
		return true
	}
	return !e.timedOut() && !errors.Is(e, context.Canceled) && e.connectionEnded()
}

// closedTexts identify net/http's errors for a connection that the server has closed. Those have no exported types.
var closedTexts = []string{"http: server closed idle connection", "GOAWAY"}

// connectionEnded reports whether the other side closed the connection before a whole response.
func (e *Error) connectionEnded() bool {
	return errors.Is(e, io.ErrUnexpectedEOF) || errors.Is(e, errStreamEnded) ||
		!connect.IsWireError(e) && slices.ContainsFunc(closedTexts, func(text string) bool { return strings.Contains(e.Message, text) })
}
