package rpc_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// callStream is a stream of a generated client, over HTTP/2.
type callStream struct {
	*connect.BidiStreamForClientSimple[v1.StreamRequest, v1.StreamResponse]
	t       *testing.T
	lastID  uint64
	replies []*v1.StreamResponse_Reply
	closing bool
}

// withStream runs a test in a bubble, with a stream whose caller has an API token of the returned bearer.
func withStream(t *testing.T, limits rpc.Limits, test func(*testing.T, *server, *callStream, *atomic.Pointer[rpc.Bearer])) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var bearer atomic.Pointer[rpc.Bearer]
		bearer.Store(&rpc.Bearer{ID: "shop", Roles: []identity.Role{identity.Verifier, identity.Issuer}})
		s, p := serveInBubble(t, 0, func(cfg *rpc.Config) {
			cfg.Limits = limits
			cfg.Bearer = func(context.Context, string) (rpc.Bearer, error) {
				if held := bearer.Load(); held != nil {
					_ = held.Roles[0] // panics without one
					return *held, nil
				}
				return rpc.Bearer{}, fault.ErrUnauthenticated
			}
		})
		ctx, info := connect.NewClientContext(t.Context())
		info.RequestHeader().Set("Authorization", "Bearer x")
		conn, err := keyquorumv1connect.NewCallServiceClient(over(t, p, "shop", true), s.url).Stream(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.CloseResponse()
		defer conn.CloseRequest()
		if _, err := conn.Receive(); err != nil {
			t.Fatal(err)
		}
		test(t, s, &callStream{BidiStreamForClientSimple: conn, t: t}, &bearer)
	})
}

func (c *callStream) start(procedure string, req proto.Message, timeout time.Duration) uint64 {
	c.t.Helper()
	c.lastID++
	call := &v1.StreamRequest_Call{
		Id: c.lastID, Procedure: procedure, Request: []byte(encoded(c.t, proto.Marshal, req)),
		TimeoutMs: uint32(timeout.Milliseconds()),
	}
	if err := c.Send(&v1.StreamRequest{Calls: []*v1.StreamRequest_Call{call}}); err != nil {
		c.t.Fatal(err)
	}
	return c.lastID
}

// next returns the id and the code of the next reply; 0 is the code of success.
func (c *callStream) next() (uint64, connect.Code) {
	c.t.Helper()
	for len(c.replies) == 0 {
		msg, err := c.Receive()
		if err != nil {
			c.t.Fatal(err)
		}
		c.replies, c.closing = msg.GetReplies(), c.closing || msg.GetClosing()
	}
	reply := c.replies[0]
	c.replies = c.replies[1:]
	return reply.GetId(), connect.Code(reply.GetError().GetCode())
}

func (c *callStream) expect(what string, id uint64, want connect.Code) {
	c.t.Helper()
	if gotID, got := c.next(); gotID != id || got != want {
		c.t.Errorf("%s: call %d got %v, want %v for call %d", what, gotID, got, want, id)
	}
}

var (
	issueAda    = &v1.IssueRequest{User: "ada"}
	verifyToken = &v1.VerifyRequest{Token: "x"}
)

func TestEachCallOnAStreamIsChecked(t *testing.T) {
	withStream(t, rpc.Limits{}, func(t *testing.T, s *server, c *callStream, bearer *atomic.Pointer[rpc.Bearer]) {
		c.expect("a valid call", c.start(issue, issueAda, 0), 0)
		if s.node.caller.Actor != "token:shop" || !strings.HasSuffix(s.node.requestID, ".1") {
			t.Errorf("the service saw %+v and request %q", s.node.caller, s.node.requestID)
		}
		c.expect("no user", c.start(issue, &v1.IssueRequest{}, 0), connect.CodeInvalidArgument)
		c.expect("a long list", c.start(verifyBatch, &v1.VerifyBatchRequest{Tokens: make([]string, 257)}, 0), connect.CodeInvalidArgument)
		c.expect("a large call", c.start(verify, &v1.VerifyRequest{Token: strings.Repeat("x", 65<<10)}, 0), connect.CodeResourceExhausted)
		c.expect("another procedure", c.start(revoke, &v1.RevokeRequest{User: "ada"}, 0), connect.CodeUnimplemented)
		bearer.Store(&rpc.Bearer{ID: "shop", Roles: []identity.Role{identity.Issuer}, Limits: fsm.Limits{Users: []string{"bob"}}})
		c.expect("beyond the token's limits", c.start(issue, issueAda, 0), connect.CodePermissionDenied)
		c.expect("without the role", c.start(verify, verifyToken, 0), connect.CodePermissionDenied)
		bearer.Store(nil)
		c.expect("a revoked token", c.start(issue, &v1.IssueRequest{User: "bob"}, 0), connect.CodeUnauthenticated)
		if _, err := c.Receive(); !c.closing || !errors.Is(err, io.EOF) {
			t.Errorf("the stream of a revoked token goes on: %v", err)
		}
		if asked := s.node.requests(); len(asked) != 1 {
			t.Errorf("the service got %v", asked)
		}
	})
}

func TestAVerdictIsWithheldIfTheTokenIsRevokedMeanwhile(t *testing.T) {
	withStream(t, rpc.Limits{}, func(_ *testing.T, s *server, c *callStream, bearer *atomic.Pointer[rpc.Bearer]) {
		s.node.do = func(context.Context) { bearer.Store(nil) }
		c.expect("a verification", c.start(verify, verifyToken, 0), connect.CodeUnauthenticated)
	})
}

func TestCallsOnAStreamHaveLimitsAndDeadlines(t *testing.T) {
	for want, limits := range map[connect.Code]rpc.Limits{
		connect.CodeUnavailable:       {Writes: 2, CallerRequests: 9},
		connect.CodeResourceExhausted: {CallerRequests: 2},
	} {
		withStream(t, limits, func(t *testing.T, s *server, c *callStream, _ *atomic.Pointer[rpc.Bearer]) {
			s.node.do = func(ctx context.Context) { <-ctx.Done() }
			begun := time.Now()
			short, long := c.start(issue, issueAda, time.Second), c.start(issue, issueAda, time.Hour)
			c.expect("a third write", c.start(issue, issueAda, 0), want)
			if c.expect("a timeout", short, 0); time.Since(begun) != time.Second {
				t.Errorf("a timeout of 1 s took %v", time.Since(begun))
			}
			synctest.Wait()
			canceled := c.start(issue, issueAda, 0)
			if err := c.Send(&v1.StreamRequest{Canceled: []uint64{canceled}}); err != nil {
				t.Fatal(err)
			}
			if c.expect("a canceled call", canceled, 0); time.Since(begun) != time.Second {
				t.Errorf("it ended after %v", time.Since(begun))
			}
			if c.expect("a long timeout", long, 0); time.Since(begun) != rpc.MaxTimeout {
				t.Errorf("it ended after %v", time.Since(begun))
			}
			if synctest.Wait(); s.gauge(t, "keyquorum_rpc_in_flight") != 0 || s.gauge(t, "keyquorum_rpc_streams") != 1 {
				t.Error("the gauges do not show one stream without calls")
			}
		})
	}
}

func TestAVerificationThatWaitsHoldsUpNoOtherCall(t *testing.T) {
	withStream(t, rpc.Limits{}, func(_ *testing.T, s *server, c *callStream, _ *atomic.Pointer[rpc.Bearer]) {
		var calls atomic.Int32
		s.node.do = func(ctx context.Context) {
			if calls.Add(1) == 1 {
				rpc.WillWait(ctx)
				time.Sleep(time.Second)
			}
		}
		slow := c.start(verify, verifyToken, 0)
		synctest.Wait()
		c.expect("the second", c.start(verify, verifyToken, 0), 0)
		c.expect("the first", slow, 0)
		c.expect("the third", c.start(verify, verifyToken, 0), 0)
	})
}

func TestABadMessageEndsAStream(t *testing.T) {
	for want, msg := range map[string]*v1.StreamRequest{
		"calls: has more than 256":    {Calls: make([]*v1.StreamRequest_Call, 257)},
		"canceled: has more than 256": {Canceled: make([]uint64, 257)},
		"larger than configured max":  {Calls: []*v1.StreamRequest_Call{{Request: make([]byte, 129<<10)}}},
	} {
		withStream(t, rpc.Limits{}, func(t *testing.T, _ *server, c *callStream, _ *atomic.Pointer[rpc.Bearer]) {
			_ = c.Send(msg)
			if _, err := c.Receive(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}

func TestAPanicEndsOnlyItsStream(t *testing.T) {
	withStream(t, rpc.Limits{}, func(t *testing.T, _ *server, c *callStream, bearer *atomic.Pointer[rpc.Bearer]) {
		bearer.Store(&rpc.Bearer{})
		c.start(verify, verifyToken, 0)
		if _, err := c.Receive(); connect.CodeOf(err) != connect.CodeInternal {
			t.Errorf("got %v", err)
		}
	})
}

func TestAStreamWithoutCallsEnds(t *testing.T) {
	withStream(t, rpc.Limits{}, func(t *testing.T, _ *server, c *callStream, _ *atomic.Pointer[rpc.Bearer]) {
		time.Sleep(time.Minute)
		c.expect("a call", c.start(verify, verifyToken, 0), 0)
		begun := time.Now()
		time.Sleep(time.Minute)
		_ = c.Send(&v1.StreamRequest{})
		if _, err := c.Receive(); !errors.Is(err, io.EOF) || time.Since(begun) != 2*time.Minute {
			t.Errorf("got %v after %v", err, time.Since(begun))
		}
	})
}

func TestIdleWorkersDoNotDelayTheEndOfAStream(t *testing.T) {
	withStream(t, rpc.Limits{}, func(t *testing.T, _ *server, c *callStream, _ *atomic.Pointer[rpc.Bearer]) {
		for _, pause := range []time.Duration{0, 0, time.Minute} { // a new worker, an idle one, and one that has ended
			time.Sleep(pause)
			synctest.Wait()
			c.expect("a write", c.start(issue, issueAda, 0), 0)
		}
		begun := time.Now()
		if err := c.CloseRequest(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Receive(); !errors.Is(err, io.EOF) || time.Since(begun) != 0 {
			t.Errorf("the stream ended after %v with %v", time.Since(begun), err)
		}
	})
}
