package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// diskWrite is the time for each write to a log in an overloadedCluster. It limits the capacity.
const diskWrite = 200 * time.Millisecond

// overloadedCluster has three nodes with TLS and slow disks, and one client, which sends everything to a follower.
type overloadedCluster struct {
	*cluster.Cluster
	entry *cluster.Member
	app   *rpcclient.Client
	// dials are those of the client and the nodes. refusals are responses with an error.
	dials, refusals, issued atomic.Int64
}

func newOverloadedCluster(t *testing.T, callerRequests int) *overloadedCluster {
	t.Helper()
	c, ca := new(overloadedCluster), certstest.New(t)
	var takes atomic.Int64
	c.Cluster = cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
		logs, _ := cfg.Logs.(*cluster.Logs)
		cfg.Logs, cfg.Dial, cfg.CallerRequests = &slow{logs, &takes}, c.counted(cfg.Dial), callerRequests
		cfg.Certs = certstest.Open(t, ca.Node(t, cfg.Name, cfg.Name))
	}})
	c.Leader().MustIssue(t, "ada", time.Hour)
	takes.Store(int64(diskWrite))
	c.entry = c.Follower()
	c.Net.Delay("app", c.entry.Host, time.Millisecond)
	c.Net.Delay(c.entry.Host, c.Leader().Host, time.Millisecond)
	files := ca.Client(t, "shop", identity.Issuer, identity.Revoker, identity.Verifier)
	var err error
	c.app, err = rpcclient.New([]string{c.entry.Host}, rpcclient.WithoutDiscovery(),
		rpcclient.WithTLS(files),
		rpcclient.WithDialer(c.counted(c.Net.Dialer("app"))), rpcclient.WithWrapper(c.countRefusals))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.app.Close)
	c.dials.Store(0)
	return c
}

func (c *overloadedCluster) counted(dial conns.Dial) conns.Dial {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c.dials.Add(1)
		return dial(ctx, network, address)
	}
}

func (c *overloadedCluster) countRefusals(next http.RoundTripper) http.RoundTripper {
	return roundTrip(func(r *http.Request) (*http.Response, error) {
		res, err := next.RoundTrip(r)
		if err == nil && res.StatusCode != http.StatusOK {
			c.refusals.Add(1)
		}
		return res, err
	})
}

// offer starts calls of Issue at a fixed rate, whether or not earlier ones have ended, until stop is called.
func (c *overloadedCluster) offer(t *testing.T, perSecond float64) (stop func()) {
	var calls sync.WaitGroup
	var stopped atomic.Bool
	issue := func(i int) {
		_, err := c.app.Issue(t.Context(), &v1.IssueRequest{User: fmt.Sprint("user", i)})
		if err == nil {
			c.issued.Add(1)
		} else if !errors.Is(err, rpcclient.ErrUnavailable) && !errors.Is(err, rpcclient.ErrResourceExhausted) {
			t.Error(err)
		}
	}
	calls.Go(func() {
		for ; !stopped.Load(); time.Sleep(time.Second / 20) {
			for i := range int(perSecond / 20) {
				calls.Go(func() { issue(i) })
			}
		}
	})
	return func() { stopped.Store(true); calls.Wait() }
}

func TestAClientThatOffersFiveTimesTheCapacityGetsMostOfIt(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newOverloadedCluster(t, 0)
		// Two entries of 256 commands are in flight, and each is written by the leader and then by a follower.
		capacity := 2 * 256 / (2 * diskWrite).Seconds()
		defer c.offer(t, 5*capacity)()
		logOut := func() {
			begun := time.Now()
			_, err := c.app.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"})
			if took := time.Since(begun); err != nil || took > 8*diskWrite {
				t.Errorf("a log-out took %s: %v", took, err)
			}
			time.Sleep(diskWrite / 2) // issues end in batches: count between two of them
		}
		time.Sleep(2 * diskWrite)
		logOut()
		start, before := time.Now(), c.issued.Load()
		for range 4 {
			logOut()
		}
		goodput := float64(c.issued.Load()-before) / time.Since(start).Seconds()
		t.Logf("%.0f of %.0f issues/s, %d dials", goodput, capacity, c.dials.Load())
		if goodput < .8*capacity {
			t.Error("less than 80 % of the capacity goes through")
		}
		res, _, err := c.app.Follow(t.Context(), "", &v1.FollowRequest{CallerId: []byte("0123456789abcdef")})
		if err != nil {
			t.Errorf("a request for a lease gets %v, %v", res, err)
		}
		if dials, refusals := c.dials.Load(), c.refusals.Load(); dials > 16 || refusals > 0 {
			t.Errorf("%d connections were dialed, and nodes had to refuse %d requests", dials, refusals)
		}
	})
}

func TestAClientBacksOffWhileNodesRefuseIt(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newOverloadedCluster(t, 64)
		warns := func() bool {
			res, _ := c.entry.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
			return strings.Contains(fmt.Sprint(res.GetWarnings()), "cert:shop")
		}
		stop := c.offer(t, 1000)
		time.Sleep(3 * time.Second)
		c.issued.Store(0)
		c.refusals.Store(0)
		time.Sleep(4 * time.Second)
		if issued, refusals := c.issued.Load(), c.refusals.Load(); issued == 0 || refusals > issued/4 {
			t.Errorf("%d requests were refused for %d issues", refusals, issued)
		}
		stop()
		if !warns() {
			t.Error("status does not warn")
		}
		if time.Sleep(61 * time.Second); warns() {
			t.Error("status still warns after a minute")
		}
	})
}
