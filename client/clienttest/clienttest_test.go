package clienttest_test

import (
	"errors"
	"net/http"
	"runtime"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

func issue(t *testing.T, kq *client.Client, user string) string {
	t.Helper()
	token, err := kq.Issue(t.Context(), user, nil)
	if err != nil {
		t.Fatal(err)
	}
	return token.Reveal()
}

func TestAClusterWorksWhileANodeIsStopped(t *testing.T) {
	testkit.Full(t)
	cluster := clienttest.NewCluster(t, 3)
	kq := cluster.Client(client.Config{})
	token := issue(t, kq, "alice")
	for range 2 { // the second round stops the new leader
		leader := cluster.Leader()
		cluster.Stop(leader)
		if _, err := kq.Verify(t.Context(), token); err != nil {
			t.Errorf("with node %d stopped: %v", leader, err)
		}
		if now := cluster.Leader(); now == leader {
			t.Errorf("node %d is stopped, but still leads", now)
		}
		later := issue(t, kq, "bob")
		cluster.Start(leader)
		only, err := rpcclient.New(cluster.Addrs()[leader:leader+1], rpcclient.InOrder())
		if err != nil {
			t.Fatal(err)
		}
		if res, err := only.Verify(t.Context(), &v1.VerifyRequest{Token: later}); err != nil || !res.GetValid() {
			t.Errorf("at the restarted node: %v, %v", res, err)
		}
		only.Close()
	}
}

func TestEvenNumbersOfNodesWork(t *testing.T) {
	t.Parallel()
	cluster := clienttest.NewCluster(t, 2)
	kq := cluster.Client(client.Config{})
	token := issue(t, kq, "alice")
	cluster.Stop(1)
	if _, err := kq.Verify(t.Context(), token); err != nil {
		t.Error(err)
	}
}

func TestNoGoroutineIsLeft(t *testing.T) {
	testkit.Full(t)
	before := runtime.NumGoroutine()
	t.Run("a cluster", func(t *testing.T) {
		cluster := clienttest.NewCluster(t, 3)
		issue(t, cluster.Client(client.Config{}), "alice")
		cluster.Stop(0)
	})
	if !testkit.Within(10*time.Second, func() bool { return runtime.NumGoroutine() <= before }) {
		stacks := make([]byte, 1<<20)
		t.Fatalf("%d goroutines, %d before:\n%s", runtime.NumGoroutine(), before, stacks[:runtime.Stack(stacks, true)])
	}
}

func TestAClusterHasItsSettings(t *testing.T) {
	t.Parallel()
	cluster := clienttest.NewWith(t, clienttest.Settings{
		MinTTL: time.Minute, DefaultTTL: 48 * time.Hour, Strict: true, NoLeases: true, MaxStaleness: 3 * time.Second,
	})
	nodes, err := rpcclient.New(cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	res, err := nodes.GetSettings(t.Context())
	s := res.GetSettings()
	if s.GetMinTtl().AsDuration() != time.Minute || s.GetDefaultTtl().AsDuration() != 48*time.Hour ||
		s.GetMode().String() != "STRICT" || s.GetLeases() || s.GetMaxStaleness().AsDuration() != 3*time.Second {
		t.Errorf("%v, %v", s, err)
	}
}

// A node that has lost the time is still ready to verify, but refuses writes. This client does not retry.
func TestAdvanceReturnsWhenTheNodesTakeWrites(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	cluster := clienttest.NewWith(t, clienttest.Settings{MaxStaleness: 2 * time.Second}) // ticks come sooner than the time
	tokens := keyquorumv1connect.NewTokenServiceClient(http.DefaultClient, "http://"+cluster.Addrs()[0])
	for range 2 { // the second follows a measurement, with no dated entry in between
		cluster.Advance(time.Minute)
	}
	if _, err := tokens.Issue(t.Context(), &v1.IssueRequest{User: "ada"}); err != nil {
		t.Error(err)
	}
}

func TestAdvanceExpiresTokens(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	cluster := clienttest.NewWith(t, clienttest.Settings{Nodes: 3, NoLeases: true})
	kq := cluster.Client(client.Config{})
	token, err := kq.Issue(t.Context(), "ada", nil, client.WithTTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []error{nil, client.ErrInvalidToken} {
		cluster.Advance(40 * time.Minute)
		if _, err := kq.Verify(t.Context(), token.Reveal()); !errors.Is(err, want) {
			t.Errorf("%v; want %v", err, want)
		}
	}
}
