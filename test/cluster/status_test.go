package cluster_test

import (
	"errors"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/access"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/memnet"
)

func reportedBy(t *testing.T, m *cluster.Member) *v1.StatusResponse {
	t.Helper()
	res, err := m.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return res
}

func TestStatusSaysWhyWritesAreRefused(t *testing.T) {
	// Each fault returns a node at which writes fail.
	for reason, begin := range map[string]func(c *cluster.Cluster, skew *atomic.Int64) *cluster.Member{
		"no leader": func(c *cluster.Cluster, _ *atomic.Int64) *cluster.Member {
			m := c.Follower()
			c.Partition(m)
			return m
		},
		"request port": func(c *cluster.Cluster, _ *atomic.Int64) *cluster.Member {
			m := c.Follower()
			c.Net.Block(memnet.Block{From: m.Host, To: c.Leader().Host, Port: "7400"})
			return m
		},
		"audit file": func(c *cluster.Cluster, _ *atomic.Int64) *cluster.Member {
			for _, m := range c.Members() {
				m.Audit.Full.Store(true)
			}
			return c.Leader()
		},
		"time is unknown": func(c *cluster.Cluster, skew *atomic.Int64) *cluster.Member {
			skew.Store(int64(time.Minute))
			time.Sleep(time.Minute)
			return c.Leader()
		},
	} {
		t.Run(reason, func(t *testing.T) {
			in(t, func(t *testing.T) {
				var skew, nodes atomic.Int64
				c := cluster.New(t, 3, cluster.Options{Wall: func(string) func() time.Time {
					i := nodes.Add(1) - 2
					return func() time.Time { return time.Now().Add(time.Duration(i * skew.Load())) }
				}})
				m := begin(c, &skew)
				_, _ = m.Issue(briefly(t), "ada", time.Minute) // a full audit file shows with the next record
				time.Sleep(4 * time.Second)
				if got := reportedBy(t, m).GetWritesRefusedBecause(); !strings.Contains(got, reason) {
					t.Errorf("status gives the reason %q", got)
				}
				if _, err := m.Issue(briefly(t), "ada", time.Minute); err == nil {
					t.Error("the write was accepted")
				}
				c.Heal()
				skew.Store(0)
				for _, m := range c.Members() {
					m.Audit.Full.Store(false)
				}
				for _, m := range c.Members() {
					c.Await("no refusal", func() bool { return reportedBy(t, m).GetWritesRefusedBecause() == "" })
				}
				m.MustIssue(t, "ada", time.Minute)
			})
		})
	}
}

func TestStatusAndMetricsWarnOfAnExpiringAPIToken(t *testing.T) {
	in(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		m := cluster.New(t, 1, cluster.Options{Config: func(cfg *node.Config) { cfg.Registry = registry }}).Leader()
		check := func(when string, expiring int, expiry float64) {
			t.Helper()
			if got := reportedBy(t, m).GetWarnings(); strings.Count(strings.Join(got, ""), `"shop"`) != expiring {
				t.Errorf("%s: warnings %q", when, got)
			}
			missing := map[string]float64{
				"keyquorum_api_tokens_expiring": float64(expiring), "keyquorum_warnings": float64(expiring),
				"keyquorum_api_token_expiry_timestamp_seconds":   expiry,
				"keyquorum_certificate_expiry_timestamp_seconds": math.Inf(1),
				"keyquorum_certificates_expiring":                0,
				"keyquorum_writes_refused":                       0,
				"keyquorum_revocation_seconds":                   0, // not a gauge: it only has to be present
			}
			families, err := registry.Gather()
			for _, f := range families {
				if f.GetMetric()[0].GetGauge().GetValue() == missing[f.GetName()] {
					delete(missing, f.GetName())
				}
			}
			if err != nil || len(missing) > 0 {
				t.Errorf("%s: the metrics lack %v (%v)", when, missing, err)
			}
		}
		check("at the start", 0, math.Inf(1))
		made, err := m.Node().Services.Access.CreateAPIToken(cluster.As(t.Context()), &v1.CreateAPITokenRequest{
			Name: "shop", Roles: []v1.APIToken_Role{v1.APIToken_VERIFIER}, Ttl: durationpb.New(time.Minute),
		})
		if err != nil {
			t.Fatal(err)
		}
		check("new", 0, float64(made.GetExpiresAt().GetSeconds()))
		time.Sleep(50 * time.Second)
		check("near its expiry", 1, float64(made.GetExpiresAt().GetSeconds()))
		time.Sleep(11 * time.Second)
		check("expired", 0, math.Inf(1))
	})
}

func TestANewAPITokenIsUnknownToNoNode(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		slowLinks(c, 5*time.Millisecond)
		leader, follower := c.Leader(), c.Follower()
		createAndUse := func() error {
			made, err := createOperatorToken(cluster.As(t.Context()), leader)
			if err != nil {
				t.Fatal(err)
			}
			_, err = follower.Node().Services.Access.(*access.Service).Bearer(t.Context(), made.GetToken())
			return err
		}
		for range 20 {
			if err := createAndUse(); err != nil {
				t.Errorf("at a follower: %v", err)
			}
		}
		c.Partition(follower)
		if err := createAndUse(); !errors.Is(err, fault.ErrStale) {
			t.Errorf("at a node that is cut off: %v", err)
		}
	})
}

func TestStatusReportsWritesRefusedByOverload(t *testing.T) {
	in(t, func(t *testing.T) {
		c := newOverloadedCluster(t, 64)
		stop := c.offer(t, 1000)
		time.Sleep(2 * time.Second)
		if got := reportedBy(t, c.entry).GetWritesRefusedBecause(); !strings.Contains(got, "limits") {
			t.Errorf("after %d refusals, status gives the reason %q", c.refusals.Load(), got)
		}
		stop()
		time.Sleep(6 * time.Second)
		if got := reportedBy(t, c.entry).GetWritesRefusedBecause(); got != "" {
			t.Errorf("after the burst: %s", got)
		}
	})
}

func TestStatusNamesTheAPITokenOfALeaseHolder(t *testing.T) {
	in(t, func(t *testing.T) {
		m := cluster.New(t, 1, cluster.Options{}).Leader()
		made, err := m.Node().Services.Access.CreateAPIToken(cluster.As(t.Context()), &v1.CreateAPITokenRequest{
			Name: "shop", Roles: []v1.APIToken_Role{v1.APIToken_VERIFIER}, NeverExpires: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		req := &v1.FollowRequest{CallerId: make([]byte, 16), Begins: true}
		for range 2 { // the first response has no lease
			res, err := m.Node().Services.Leases.Follow(withAPIToken(t.Context(), made.GetId()), req)
			if err != nil {
				t.Fatal(err)
			}
			req.NodeId, req.Seen = res.GetNodeId(), res.GetThrough()
		}
		got := reportedBy(t, m).GetLeaseHolders()
		if len(got) != 1 || got[0].GetCredential() != "token:"+made.GetId()+" (shop)" {
			t.Errorf("lease holders: %v", got)
		}
	})
}
