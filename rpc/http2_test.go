package rpc_test

import (
	"context"
	"crypto/tls"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// Like Java's HttpClient, this caller has one connection, and fails a request for which no stream is free.
func TestOneConnectionCarries300ConcurrentRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := serveInBubble(t, 0, nil)
		s.node.do = func(context.Context) { time.Sleep(10 * time.Millisecond) }
		transport, _ := over(t, p, "java", true).Transport.(*http.Transport)
		conn, err := transport.NewClientConn(t.Context(), "http", "node:7400")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		s.http = &http.Client{Transport: conn}
		const ada = `{"user":"ada"}`
		for procedure, body := range map[string]string{
			verify: `{"token":"x"}`, issue: ada, revoke: ada, keyquorumv1connect.TokenServiceSessionsProcedure: ada,
		} {
			synctest.Wait()
			if free := conn.Available(); free < 300 {
				t.Fatalf("the connection has %d streams", free)
			}
			var calls sync.WaitGroup
			for range 300 {
				calls.Go(func() {
					if got := s.post(t, procedure, body); got.status != http.StatusOK {
						t.Errorf("%s: got %d %s", procedure, got.status, got.body)
					}
				})
			}
			calls.Wait()
		}
	})
}

func TestASlowHandshakeHas15Seconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := certstest.New(t)
		_, p := secureInBubble(t, ca, nil)
		config := certstest.Open(t, certs.Files{CA: ca.File}).Client("node")
		for delay, works := range map[time.Duration]bool{14 * time.Second: true, 16 * time.Second: false} {
			conn := p.dial("java")
			time.Sleep(delay)
			if err := tls.Client(conn, config).HandshakeContext(t.Context()); (err == nil) != works {
				t.Errorf("after %s: %v", delay, err)
			}
			_ = conn.Close()
		}
	})
}

func TestConnectionsOfStrangersWithOpenStreamsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := certstest.New(t)
		s, p := secureInBubble(t, ca, nil)
		hold := func(as *certs.Source) *frames {
			config := as.Client("node")
			config.NextProtos, config.CurvePreferences = []string{"h2"}, []tls.CurveID{tls.X25519}
			f := speakFrames(t, tls.Client(p.dial("host"), config))
			f.begin(t, status)
			time.Sleep(time.Millisecond)
			return f
		}
		known := hold(certstest.Open(t, ca.Client(t, "ada", identity.Operator)))
		nobody := certstest.Open(t, certs.Files{CA: ca.File})
		var strangers []*frames
		for range 403 {
			strangers = append(strangers, hold(nobody))
		}
		for i, f := range strangers {
			if f.isGone() != (i < 3) {
				t.Errorf("connection %d is closed: %v", i, f.isGone())
			}
		}
		if known.isGone() {
			t.Error("the connection of a known caller was closed")
		}
		if !strings.Contains(s.logs.String(), "connections without credentials are closed") {
			t.Error("nothing was logged")
		}
	})
}

func TestForwardedWritesLeaveRoomForForwardedRevocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := serveInBubble(t, 0, func(cfg *rpc.Config) { cfg.Limits = rpc.Limits{Forwards: 1} })
		s.http, s.node.do = over(t, p, "n2", true), func(context.Context) { time.Sleep(time.Second) }
		forward := func(procedure string) reply { return s.post(t, procedure, `{"user":"ada"}`, forwardedFrom...) }
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { forward(issue) })
		synctest.Wait()
		if got := forward(issue); got.status != http.StatusServiceUnavailable || got.header.Get("Retry-After") != "1" {
			t.Errorf("Issue: got %d %v", got.status, got.header)
		}
		if got := forward(revoke); got.status != http.StatusOK {
			t.Errorf("Revoke: got %d %s", got.status, got.body)
		}
		const want = `keyquorum_rpc_overloaded_total{kind="forwarded"} 1`
		if got := s.send(t, http.MethodGet, "/metrics", http.NoBody); !strings.Contains(got.body, want) {
			t.Errorf("the metrics lack %s", want)
		}
	})
}
