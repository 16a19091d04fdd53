package rpc_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// expiringCaller has a certificate that expires a minute after the test has begun.
type expiringCaller struct {
	*server
	t       *testing.T
	ca      *certstest.CA
	pipes   *pipes
	files   certs.Files
	expires time.Time
}

// graceAfterExpiry is how long a connection outlasts its certificate at most.
const graceAfterExpiry = time.Minute

func withExpiringCaller(t *testing.T, test func(*testing.T, *expiringCaller)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		e, dir := &expiringCaller{t: t, ca: certstest.New(t)}, t.TempDir()
		e.server, e.pipes = secureInBubble(t, e.ca, nil)
		e.files = certs.Files{Certificate: dir + "/crt", Key: dir + "/key", CA: e.ca.File}
		e.expires = e.writeCertificate(time.Minute)
		test(t, e)
	})
}

func (e *expiringCaller) writeCertificate(validFor time.Duration) (expires time.Time) {
	os.Remove(e.files.Certificate)
	os.Remove(e.files.Key)
	leaf, err := e.ca.Issue(certs.Request{Name: "shop", Roles: []identity.Role{identity.Issuer}, ValidFor: validFor})
	if err == nil {
		err = leaf.Write(e.files.Certificate, e.files.Key)
	}
	if err != nil {
		e.t.Fatal(err)
	}
	return leaf.Certificate().NotAfter
}

func (e *expiringCaller) sleepUntil(afterExpiry time.Duration) {
	time.Sleep(time.Until(e.expires.Add(afterExpiry)))
}

// overHTTP2 returns a client that keeps its certificate and its connection.
func (e *expiringCaller) overHTTP2() *http.Client {
	config := certstest.Open(e.t, e.files).Client("node")
	config.NextProtos = []string{"h2"}
	transport := &http.Transport{ForceAttemptHTTP2: true}
	transport.DialTLSContext = func(context.Context, string, string) (net.Conn, error) {
		return tls.Client(e.pipes.dial("shop"), config), nil
	}
	e.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

func (e *expiringCaller) openStream(h *http.Client) (*callStream, error) {
	conn, err := keyquorumv1connect.NewCallServiceClient(h, e.url).Stream(e.t.Context())
	if err != nil {
		return nil, err
	}
	e.t.Cleanup(func() { conn.CloseRequest(); conn.CloseResponse() })
	_, err = conn.Receive()
	return &callStream{BidiStreamForClientSimple: conn, t: e.t}, err
}

// The first call after the expiry ends the stream. It is still served if it comes within the grace period.
func TestAnExpiredCertificateEndsItsStream(t *testing.T) {
	for name, c := range map[string]struct {
		afterExpiry time.Duration
		want        connect.Code
		served      int
	}{
		"within the grace period": {graceAfterExpiry - time.Second, 0, 2},
		"after it":                {graceAfterExpiry + time.Second, connect.CodeUnauthenticated, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withExpiringCaller(t, func(t *testing.T, e *expiringCaller) {
				stream, err := e.openStream(e.overHTTP2())
				if err != nil {
					t.Fatal(err)
				}
				e.sleepUntil(-time.Second)
				if stream.expect("before the expiry", stream.start(issue, issueAda, 0), 0); stream.closing {
					t.Error("the stream of a valid certificate is closing")
				}
				e.sleepUntil(c.afterExpiry)
				stream.expect("after the expiry", stream.start(issue, issueAda, 0), c.want)
				begun := time.Now()
				if _, err := stream.Receive(); !stream.closing || !errors.Is(err, io.EOF) || time.Since(begun) > time.Second {
					t.Errorf("closing: %t; after %v the stream gives: %v", stream.closing, time.Since(begun), err)
				}
				if asked := e.node.requests(); len(asked) != c.served {
					t.Errorf("the service got %v, want %d requests", asked, c.served)
				}
			})
		})
	}
}

func TestAConnectionWithAnExpiredCertificateOpensNoStream(t *testing.T) {
	withExpiringCaller(t, func(t *testing.T, e *expiringCaller) {
		h := e.overHTTP2()
		e.sleepUntil(-time.Second)
		if _, err := e.openStream(h); err != nil { // it keeps the connection open
			t.Fatal(err)
		}
		e.sleepUntil(graceAfterExpiry + time.Second)
		if _, err := e.openStream(h); connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Errorf("a call stream: %v", err)
		}
	})
}

func TestReflectionEndsWithTheGracePeriodOfItsCertificate(t *testing.T) {
	withExpiringCaller(t, func(t *testing.T, e *expiringCaller) {
		h := e.overHTTP2()
		e.sleepUntil(-time.Second)
		if _, err := e.openStream(h); err != nil { // it keeps the connection open
			t.Fatal(err)
		}
		e.sleepUntil(graceAfterExpiry - time.Second)
		stream := grpcreflect.NewClient(h, e.url, connect.WithGRPC()).NewStream(t.Context())
		defer stream.Close()
		wantListing(t, stream, 0)
		e.sleepUntil(graceAfterExpiry + time.Second)
		wantListing(t, stream, connect.CodeUnauthenticated)
	})
}

// A busy client is never refused if its files were renewed in time, and stops being served if they were not.
func TestAClientsStreamOutlastsOnlyARenewedCertificate(t *testing.T) {
	for name, renewed := range map[string]bool{"renewed": true, "not renewed": false} {
		t.Run(name, func(t *testing.T) {
			withExpiringCaller(t, func(t *testing.T, e *expiringCaller) {
				var requests countedRequests
				c, err := rpcclient.New([]string{e.url}, rpcclient.WithStreams(), rpcclient.WithoutDiscovery(),
					rpcclient.WithDialer(dialContext(e.pipes, "shop")), rpcclient.WithWrapper(requests.wrap),
					rpcclient.WithTLS(rpcclient.TLSFiles{CA: e.files.CA, Certificate: e.files.Certificate, Key: e.files.Key}))
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				if renewed {
					e.writeCertificate(time.Hour)
				}
				for ; time.Since(e.expires) < 2*graceAfterExpiry; time.Sleep(time.Second) {
					_, err := c.Issue(t.Context(), &v1.IssueRequest{User: "ada"})
					late := time.Since(e.expires)
					if err != nil && (renewed || late < 0) || err == nil && !renewed && late > graceAfterExpiry {
						t.Fatalf("%v after the expiry: %v", late, err)
					}
				}
				if streams, issues := requests.streams.Load(), requests.issues.Load(); renewed && (streams != 2 || issues > 10) {
					t.Errorf("%d streams and %d single requests, want one stream for each certificate", streams, issues)
				}
			})
		})
	}
}

// countedRequests is a transport that counts call streams, and calls of Issue that are not on one.
type countedRequests struct {
	next            http.RoundTripper
	streams, issues atomic.Int32
}

func (c *countedRequests) wrap(next http.RoundTripper) http.RoundTripper {
	c.next = next
	return c
}

func (c *countedRequests) RoundTrip(r *http.Request) (*http.Response, error) {
	switch path.Base(r.URL.Path) {
	case "Stream":
		c.streams.Add(1)
	case "Issue":
		c.issues.Add(1)
	}
	return c.next.RoundTrip(r)
}
