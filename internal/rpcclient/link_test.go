//go:build unix

package rpcclient_test

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// fakeStreams serves streams. The key id of its verdicts is the Authorization of their stream; that of a request's
// verdict is the node's name.
type fakeStreams struct {
	// lag delays each message.
	lag time.Duration
	// cut makes a stream end at its next message.
	cut atomic.Bool
	// control is that of the last stream.
	control atomic.Pointer[http.ResponseController]
}

func (f *fakeStreams) Stream(_ context.Context, s *connect.BidiStream[v1.StreamRequest, v1.StreamResponse]) error {
	verdict, err := proto.Marshal(&v1.VerifyResponse{Valid: true, KeyId: new(s.RequestHeader().Get("Authorization"))})
	for res := new(v1.StreamResponse); err == nil && s.Send(res) == nil; rest(f.lag) {
		req, err := s.Receive()
		if err != nil {
			return err
		}
		if f.cut.Load() {
			return f.control.Load().SetReadDeadline(time.Now()) // or net/http would wait for the rest of the request
		}
		res = new(v1.StreamResponse)
		for _, call := range req.GetCalls() {
			reply := &v1.StreamResponse_Reply{Id: call.GetId(), Response: verdict}
			if call.GetProcedure() != keyquorumv1connect.TokenServiceVerifyProcedure {
				reply.Error = &v1.StreamResponse_Error{Code: uint32(connect.CodeUnimplemented)}
			}
			res.Replies = append(res.Replies, reply)
		}
	}
	return err
}

func (f *fakeStreams) intercept(w http.ResponseWriter, r *http.Request) bool {
	if path.Base(r.URL.Path) != "Stream" || http.NewResponseController(w).EnableFullDuplex() != nil {
		return false
	}
	_, handler := keyquorumv1connect.NewCallServiceHandler(f, uncompressed)
	f.control.Store(http.NewResponseController(w))
	r.ProtoMajor = 2
	handler.ServeHTTP(w, r)
	return true
}

// settle verifies until the client has had time to open a stream, and returns the key id of the last verdict.
func settle(t *testing.T, c *rpcclient.Client) string {
	t.Helper()
	for range 5 {
		verify(t, c)
		rest(time.Second)
	}
	return verify(t, c).GetKeyId()
}

func TestCallsOutliveTheirStream(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		streams := new(fakeStreams)
		f.intercept = streams.intercept
		c := f.client(rpcclient.WithStreams())
		if settle(t, c) == "n1" {
			t.Fatal("the client has no stream")
		}
		streams.cut.Store(true)
		var calls sync.WaitGroup
		for range 20 {
			calls.Go(func() {
				if _, err := c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"}); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}

func TestAStreamIsUsedUnlessRequestsAreFaster(t *testing.T) {
	for name, c := range map[string]struct {
		lag, distance time.Duration
		streamed      bool
	}{
		"a distant node":              {0, 120 * time.Millisecond, true},
		"a proxy that delays":         {200 * time.Millisecond, time.Millisecond, false},
		"a proxy that is half-duplex": {4 * time.Second, time.Millisecond, false},
	} {
		withNodes(t, 1, func(t *testing.T, f *testCluster) {
			f.intercept = (&fakeStreams{lag: c.lag}).intercept
			t.Cleanup(func() { rest(time.Minute) }) // for the handler to end
			f.net.Delay("app", "n1", c.distance)
			if streamed := settle(t, f.client(rpcclient.WithStreams())) != "n1"; streamed != c.streamed {
				t.Errorf("%s: the stream is used: %v", name, streamed)
			}
		})
	}
}

func TestAStreamIsReplacedWithTheAPIToken(t *testing.T) {
	file := tokenFile(t, tokenOne)
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		ca := newCA(t)
		f.secure(ca, certs.Anyone)
		f.intercept = new(fakeStreams).intercept
		c := f.own(rpcclient.WithTLS(certFiles(t, nil, ca)), rpcclient.WithAPITokenFile(file),
			rpcclient.WithStreams())
		for _, token := range []string{tokenOne, tokenTwo} {
			must(t, os.WriteFile(file, []byte(token), 0o600))
			if got := settle(t, c); got != "Bearer "+token {
				t.Errorf("the verdict is from %q, want a stream with %s", got, token)
			}
		}
	})
}

func TestTheStreamOfASupersededClusterIsNotBelieved(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		var recovered atomic.Bool
		streams := new(fakeStreams)
		f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if w.Header().Set("Keyquorum-Cluster", "old"); recovered.Load() {
				w.Header().Set("Keyquorum-Cluster", "new,old")
				return false
			}
			return streams.intercept(w, r)
		}
		c := f.client(rpcclient.WithStreams())
		if settle(t, c) == "n1" {
			t.Fatal("the client has no stream")
		}
		recovered.Store(true) // the address leads to the new cluster, but the open stream still to the old one
		rest(10 * time.Second)
		res, err := c.Verify(t.Context(), &v1.VerifyRequest{Token: "good"})
		if res.GetKeyId() != "n1" && !errors.Is(err, rpcclient.ErrUnavailable) {
			t.Errorf("got %v, %v", res, err)
		}
		if settle(t, c) != "n1" {
			t.Error("the old cluster still responds")
		}
	})
}

// A node that is emptied for a recovery names no cluster until it has joined the new one.
func TestAStreamFromBeforeARecoveryFailsNoCall(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		var recovered atomic.Bool
		streams := new(fakeStreams)
		f.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if recovered.Load() {
				w.Header().Set("Keyquorum-Cluster", "new,old")
			}
			return streams.intercept(w, r)
		}
		c := f.client(rpcclient.WithStreams())
		if settle(t, c) == "n1" {
			t.Fatal("the client has no stream")
		}
		recovered.Store(true)
		rest(10 * time.Second)
		if got := verify(t, c).GetKeyId(); got != "n1" {
			t.Errorf("the verdict is from %q, want one from a request that names its cluster", got)
		}
		if settle(t, c) == "n1" {
			t.Error("the client has no new stream")
		}
	})
}
