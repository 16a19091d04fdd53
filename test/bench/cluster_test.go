package bench

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// cluster is a set of members.
type cluster struct {
	b       *testing.B
	members []*member
	http    *http.Client
}

// newCluster founds a cluster with size members, of which at most five vote. It ends with the benchmark.
func newCluster(b *testing.B, size int) *cluster {
	b.Helper()
	return newClusterWith(b, size, nil)
}

func newClusterWith(b *testing.B, size int, settings *v1.Settings, changes ...func(*setup)) *cluster {
	b.Helper()
	keyring, err := seal.NewKeyring()
	if err != nil {
		b.Fatal(err)
	}
	c := &cluster{b: b, http: h2c(b)}
	b.TempDir() // registers the removal of all folders, which must run after the members have ended
	b.Cleanup(c.end)
	for i := range size {
		timing := timing.Timing{Stable: 200 * time.Millisecond} // to found the cluster quickly; the rest is the default
		s := newSetup(b, fmt.Sprintf("n%d", i+1), keyring, timing)
		for _, change := range changes {
			change(s)
		}
		if i > 0 {
			s.known = []string{c.members[0].RPCAddress}
		}
		c.members = append(c.members, s.start(b))
		if i == 0 {
			c.found(settings)
		}
	}
	c.awaitComplete()
	return c
}

func (c *cluster) found(settings *v1.Settings) {
	c.b.Helper()
	ctx, cancel := context.WithTimeout(c.b.Context(), testkit.Timeout)
	defer cancel()
	if _, err := c.members[0].Services.Cluster.Init(rpc.WithOrigin(ctx, fsm.Origin{Actor: "bench"}), &v1.InitRequest{Settings: settings}); err != nil {
		c.b.Fatal(err)
	}
}

// end stops all members at the same time, since otherwise the remaining ones would hold elections.
func (c *cluster) end() {
	var all sync.WaitGroup
	for _, m := range c.members {
		all.Go(func() {
			if err := m.end(); err != nil {
				c.b.Errorf("end %s: %v", m.Name(), err)
			}
		})
	}
	all.Wait()
}

// awaitComplete waits until all members that should vote do, all are ready, and all have applied the same log.
func (c *cluster) awaitComplete() {
	c.b.Helper()
	c.await("a cluster that is complete", func() bool {
		for _, m := range c.members {
			if m.Ready() != nil || m.voters() != min(5, len(c.members)) || m.View().Position() != c.members[0].View().Position() {
				return false
			}
		}
		return c.leading() != nil
	})
}

func (m *member) voters() int {
	res, err := m.Services.Cluster.Members(context.Background(), &v1.MembersRequest{})
	if err != nil {
		return 0
	}
	voters := 0
	for _, record := range res.GetMembers() {
		if record.GetRole() == v1.Member_VOTER {
			voters++
		}
	}
	return voters
}

// leading returns the member that leads, or nil.
func (c *cluster) leading() *member {
	for _, m := range c.members {
		if m.Leading() {
			return m
		}
	}
	return nil
}

func (c *cluster) leader() *member {
	c.b.Helper()
	c.await("a leader", func() bool { return c.leading() != nil })
	return c.leading()
}

func (c *cluster) notLeading(leader *member) *member {
	return c.members[slices.IndexFunc(c.members, func(m *member) bool { return m != leader })]
}

// await polls every millisecond until ok returns true.
func (c *cluster) await(what string, ok func() bool) {
	c.b.Helper()
	if !often(ok) {
		c.b.Fatalf("no %s within %s", what, testkit.Timeout)
	}
}

// often is testkit.Within with a try every millisecond, which is the precision of the measured times.
func often(ok func() bool) bool { return testkit.Poll(time.Millisecond, testkit.Timeout, ok) }

// tokens returns a client of one member that uses the Connect protocol with protobuf over HTTP/2.
func (c *cluster) tokens(m *member) keyquorumv1connect.TokenServiceClient {
	return keyquorumv1connect.NewTokenServiceClient(c.http, "http://"+m.RPCAddress)
}

// h2c returns a client that uses HTTP/2 without TLS.
func h2c(b *testing.B) *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols, DisableCompression: true}
	b.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// issueAll lets callers issue n tokens in total, and returns them and how long each took. If a member is unavailable, for example
// without a leader, the request is repeated, as a client would do. retries is the number of repetitions. Any other error fails
// the benchmark.
func issueAll(b *testing.B, to keyquorumv1connect.TokenServiceClient, callers, n int, ask func(i int) *v1.IssueRequest) (raw []string, took []time.Duration, retries int) {
	b.Helper()
	raw = make([]string, n)
	took, retries = callAll(b, callers, n, func(i int) error {
		res, err := to.Issue(b.Context(), ask(i))
		raw[i] = res.GetToken()
		return err
	})
	return raw, took, retries
}

// callAll is issueAll for any call.
func callAll(b *testing.B, callers, n int, call func(i int) error) (took []time.Duration, retries int) {
	b.Helper()
	took = make([]time.Duration, n)
	var next, again atomic.Int64
	var failed atomic.Pointer[error]
	one := func(i int) {
		start := time.Now()
		defer func() { took[i] = time.Since(start) }()
		often(func() bool {
			err := call(i)
			if connect.CodeOf(err) == connect.CodeUnavailable && time.Since(start) < testkit.Timeout/2 {
				again.Add(1)
				return false
			}
			if err != nil {
				failed.Store(&err)
			}
			return true
		})
	}
	var all sync.WaitGroup
	for range min(callers, n) {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && failed.Load() == nil; i = int(next.Add(1)) - 1 {
				one(i)
			}
		})
	}
	all.Wait()
	if err := failed.Load(); err != nil {
		b.Fatal(*err)
	}
	return took, int(again.Load())
}

func request(subject string, ttl time.Duration) *v1.IssueRequest {
	return &v1.IssueRequest{User: subject, Ttl: durationpb.New(ttl)}
}

func user(i int) string { return fmt.Sprintf("user-%08d", i) }
