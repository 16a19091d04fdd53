package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

const ms = time.Millisecond

// trips are the round-trip times between the simulated regions. Within a region it is zero.
var trips = map[[2]string]time.Duration{
	{"eu", "us"}: 80 * ms, {"us", "ap"}: 150 * ms, {"eu", "ap"}: 250 * ms,
	{"us", "sa"}: 120 * ms, {"eu", "sa"}: 190 * ms, {"ap", "sa"}: 250 * ms,
	{"eu", "in"}: 120 * ms, {"us", "in"}: 220 * ms, {"ap", "in"}: 90 * ms, {"sa", "in"}: 250 * ms,
}

func tripBetween(a, b string) time.Duration { return trips[[2]string{a, b}] + trips[[2]string{b, a}] }

// layout says where the voters and the replicas of a cluster are, and which region has the leader.
type layout struct {
	name     string
	voters   []string
	replicas []string
	leader   string
	timing   timing.Timing
	// majority is the round trip from the leader to the voter that completes a majority, farthest the one to the farthest
	// member.
	majority, farthest time.Duration
}

// places returns the regions that have members.
func (l layout) places() (places []string) {
	for _, place := range slices.Concat(l.voters, l.replicas) {
		if !slices.Contains(places, place) {
			places = append(places, place)
		}
	}
	return places
}

// world is a cluster whose members are in several regions, with an application in each region.
type world struct {
	*cluster.Cluster
	t    *testing.T
	apps map[string]*rpcclient.Client
}

func spreadOut(t *testing.T, l layout) *world {
	t.Helper()
	where := slices.Concat(l.voters, l.replicas)
	wanted := uint32(len(l.voters))
	c := cluster.New(t, len(where), cluster.Options{
		Config: func(cfg *node.Config) {
			regions(where...)(cfg)
			cfg.Timing = l.timing
			for i := range l.replicas {
				cfg.Replica = cfg.Replica || cfg.Name == fmt.Sprintf("n%d", len(l.voters)+i+1)
			}
		},
		Settings: &v1.Settings{WantedVoters: &wanted, LeaderRegion: &l.leader},
	})
	w := &world{Cluster: c, t: t, apps: make(map[string]*rpcclient.Client)}
	for _, place := range l.places() {
		for i, there := range where {
			c.Net.Delay("app-"+place, fmt.Sprintf("n%d", i+1), tripBetween(place, there)/2)
		}
		w.apps[place] = w.application(place)
	}
	for i, a := range where {
		for j, b := range where {
			c.Net.Delay(fmt.Sprintf("n%d", i+1), fmt.Sprintf("n%d", j+1), tripBetween(a, b)/2)
		}
	}
	w.awaitLeaderIn(l.leader)
	return w
}

func (w *world) application(place string) *rpcclient.Client {
	w.t.Helper()
	var addresses []string
	for _, m := range w.Members() {
		addresses = append(addresses, m.Host+":7400")
	}
	app, err := rpcclient.New(addresses, rpcclient.WithRegion(place), rpcclient.WithDialer(w.Net.Dialer("app-"+place)))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(app.Close)
	return app
}

func (w *world) awaitLeaderIn(place string) {
	w.t.Helper()
	w.Await("a leader in "+place, func() bool {
		return slices.ContainsFunc(w.Running(), func(m *cluster.Member) bool { return m.Leading() && w.regionOf(m) == place })
	})
	w.AwaitAgreed()
	time.Sleep(10 * time.Second) // until the applications know the leader
}

func (w *world) regionOf(m *cluster.Member) string {
	record, _ := m.View().Member(m.UUID)
	return record.Region
}

// median calls do many times, at irregular intervals, and returns the median duration.
func median(t *testing.T, do func() error) time.Duration {
	t.Helper()
	var took []time.Duration
	for i := range 21 {
		begun := time.Now()
		if err := do(); err != nil {
			t.Error(err)
		}
		took = append(took, time.Since(begun))
		time.Sleep(time.Duration(50+37*i%100) * time.Millisecond)
	}
	slices.Sort(took)
	return took[len(took)/2]
}

// cost is the duration of each operation, measured in one region.
type cost struct{ issue, login, revoke, bounded, linearizable, stale time.Duration }

func (w *world) measure(place string) (c cost) {
	w.t.Helper()
	ctx, app := w.t.Context(), w.apps[place]
	c.issue = median(w.t, func() error {
		_, err := app.Issue(ctx, &v1.IssueRequest{User: "ada"})
		return err
	})
	logins := 0
	c.login = median(w.t, func() error {
		logins++
		issued, err := app.Issue(ctx, &v1.IssueRequest{User: fmt.Sprintf("%s-%d", place, logins)})
		if err != nil {
			return err
		}
		res, err := app.Verify(ctx, &v1.VerifyRequest{Token: issued.GetToken()})
		if err == nil && !res.GetValid() {
			err = fmt.Errorf("a new token is invalid: %v", res.GetReason())
		}
		return err
	})
	if _, err := app.Issue(ctx, &v1.IssueRequest{User: "bob"}); err != nil {
		w.t.Fatal(err)
	}
	c.revoke = median(w.t, func() error {
		_, err := app.Revoke(ctx, &v1.RevokeRequest{User: "bob"})
		return err
	})
	issued, err := app.Issue(ctx, &v1.IssueRequest{User: "ada"})
	if err != nil {
		w.t.Fatal(err)
	}
	time.Sleep(time.Second)
	verify := func(level v1.VerifyRequest_Consistency) time.Duration {
		return median(w.t, func() error {
			_, err := app.Verify(ctx, &v1.VerifyRequest{Token: issued.GetToken(), Consistency: level})
			return err
		})
	}
	c.bounded, c.stale = verify(v1.VerifyRequest_BOUNDED), verify(v1.VerifyRequest_STALE_OK)
	c.linearizable = verify(v1.VerifyRequest_LINEARIZABLE)
	return c
}

// layouts are the layouts in docs/operating/regions.md.
var layouts = []layout{
	{name: "one region: three voters", voters: []string{"eu", "eu", "eu"}, leader: "eu", timing: timing.LAN()},
	{name: "three regions: three voters in eu, replicas in us and ap", voters: []string{"eu", "eu", "eu"}, replicas: []string{"us", "ap"}, leader: "eu", timing: timing.LAN(), farthest: 250 * ms},
	{name: "three regions: a voter in each", voters: []string{"eu", "us", "ap"}, leader: "eu", timing: timing.WAN(), majority: 80 * ms, farthest: 250 * ms},
	{name: "three regions: a voter in each", voters: []string{"eu", "us", "ap"}, leader: "us", timing: timing.WAN(), majority: 80 * ms, farthest: 150 * ms},
	{name: "three regions: a voter in each", voters: []string{"eu", "us", "ap"}, leader: "ap", timing: timing.WAN(), majority: 150 * ms, farthest: 250 * ms},
	{name: "three regions: two voters in eu and us, one in ap", voters: []string{"eu", "eu", "us", "us", "ap"}, leader: "us", timing: timing.WAN(), majority: 80 * ms, farthest: 150 * ms},
	{name: "five regions: a voter in eu, us and ap, replicas in sa and in", voters: []string{"eu", "us", "ap"}, replicas: []string{"sa", "in"}, leader: "us", timing: timing.WAN(), majority: 80 * ms, farthest: 220 * ms},
	{name: "five regions: a voter in each", voters: []string{"eu", "us", "ap", "sa", "in"}, leader: "us", timing: timing.WAN(), majority: 120 * ms, farthest: 220 * ms},
}

// TestWhatDistanceCosts measures requests in virtual time, in which only the network takes time. With -v it prints the table of
// docs/operating/regions.md.
func TestWhatDistanceCosts(t *testing.T) {
	var table strings.Builder
	table.WriteString("| layout | leader | from | Issue | log in, first page | Revoke | BOUNDED | LINEARIZABLE | STALE_OK |\n|---|---|---|---|---|---|---|---|---|\n")
	for _, l := range layouts {
		t.Run(l.name+", led from "+l.leader, func(t *testing.T) {
			in(t, func(t *testing.T) {
				w := spreadOut(t, l)
				for _, place := range l.places() {
					c := w.measure(place)
					fmt.Fprintf(&table, "| %s | %s | %s | %s | %s | %s | %s | %s | %s |\n", l.name, l.leader, place,
						inMillis(c.issue), inMillis(c.login), inMillis(c.revoke), inMillis(c.bounded), inMillis(c.linearizable), inMillis(c.stale))
					l.check(t, place, c)
				}
			})
		})
	}
	t.Log("\n" + table.String())
}

// check fails if an operation took longer than its messages need. There is at most one request at a time to each follower, so a
// request may have to wait for one other.
func (l layout) check(t *testing.T, place string, c cost) {
	t.Helper()
	there := tripBetween(place, l.leader)
	for _, m := range []struct {
		what         string
		took, atMost time.Duration
	}{
		{"Issue", c.issue, there + 2*l.majority},
		{"Revoke", c.revoke, there + 2*l.majority + 2*l.farthest + 50*ms},
		{"a BOUNDED verification", c.bounded, 0},
		{"a STALE_OK verification", c.stale, 0},
		{"a LINEARIZABLE verification", c.linearizable, there + 2*l.majority + 2*l.farthest},
	} {
		if m.took > m.atMost+ms {
			t.Errorf("%s from %s took %v, more than %v", m.what, place, m.took, m.atMost)
		}
	}
}

func inMillis(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }

// TestWhatLosingTheLeadersRegionCosts repeatedly cuts off the leader's region, and measures how long the other regions cannot
// write. It prints the times with -v.
func TestWhatLosingTheLeadersRegionCosts(t *testing.T) {
	for name, timing := range map[string]timing.Timing{"lan": timing.LAN(), "wan": timing.WAN()} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				w := spreadOut(t, layout{voters: []string{"eu", "us", "ap"}, leader: "eu", timing: timing})
				lost := w.Members()[0]
				token := lost.MustIssue(t, "eve", time.Hour)
				w.AwaitAgreed()
				var took []time.Duration
				for range 9 {
					w.Partition(lost)
					took = append(took, w.untilIssued(lost, token))
					w.Heal()
					w.handBack(lost)
				}
				slices.Sort(took)
				t.Logf("writes stop for %v (median), from %v to %v", took[len(took)/2], took[0], took[len(took)-1])
				bound := w.Leader().View().Settings().MaxStaleness
				if longest := took[len(took)-1]; longest > bound {
					t.Errorf("writes stopped for %v, longer than the %v for which the others verify on", longest, bound)
				}
			})
		})
	}
}

// handBack waits until the member leads again.
func (w *world) handBack(to *cluster.Member) {
	w.t.Helper()
	w.AwaitAgreed()
	w.Await("the member that was lost to lead again", func() bool {
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		_, err := w.Leader().Node().Services.Cluster.TransferLeadership(cluster.As(ctx), &v1.TransferLeadershipRequest{Node: to.UUID})
		return err == nil && to.Leading()
	})
	time.Sleep(5 * time.Second)
}

// untilIssued returns how long it takes until a member other than lost issues a token. It asks each member every 10 ms. All of
// them have to verify tokens during this time.
func (w *world) untilIssued(lost *cluster.Member, token string) time.Duration {
	w.t.Helper()
	begun := time.Now()
	ctx, cancel := context.WithTimeout(w.t.Context(), cluster.Timeout)
	defer cancel()
	var issued atomic.Bool
	for !issued.Load() && ctx.Err() == nil {
		for _, m := range w.Running() {
			if m == lost {
				continue
			}
			if got := m.MustVerify(w.t, token); got != valid {
				w.t.Errorf("at %s while there is no leader: %v", m.Host, got)
			}
			go func() {
				if _, err := m.Issue(ctx, "ada", time.Minute); err == nil {
					issued.Store(true)
				}
			}()
		}
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(begun)
}
