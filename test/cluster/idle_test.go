package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/memnet"
)

// idling is the cost per second of a cluster without requests. A message is one write to a connection: a request, an answer, or
// part of a connection's handshake.
type idling struct {
	ticks            float64
	leader, follower sending // the average over the followers
}

type sending struct{ messages, bytes float64 }

// idle runs a cluster without requests for a minute, and measures its cost. Large clusters run for a shorter time, since more
// followers are averaged.
func idle(t *testing.T, size int, staleness time.Duration) idling {
	t.Helper()
	c := cluster.New(t, size, cluster.Options{Settings: &v1.Settings{MaxStaleness: durationpb.New(staleness)}})
	leader := c.Leader()
	sent := func() map[*cluster.Member]memnet.Sent {
		all := make(map[*cluster.Member]memnet.Sent)
		for _, m := range c.Members() {
			all[m] = c.Net.SentBy(m.Host)
		}
		return all
	}
	time.Sleep(10 * time.Second) // until the work that follows the founding is done
	span := time.Minute
	if size > 9 {
		span = 20 * time.Second
	}
	before, position := sent(), leader.View().Position()
	time.Sleep(span)
	after := sent()
	if c.Leader() != leader {
		t.Fatal("the leader changed")
	}
	of := func(m *cluster.Member) sending {
		return sending{float64(after[m].Writes-before[m].Writes) / span.Seconds(), float64(after[m].Bytes-before[m].Bytes) / span.Seconds()}
	}
	cost := idling{ticks: float64(leader.View().Position()-position) / span.Seconds(), leader: of(leader)}
	for _, m := range c.Followers() {
		cost.follower.messages += of(m).messages / float64(size-1)
		cost.follower.bytes += of(m).bytes / float64(size-1)
	}
	return cost
}

// TestWhatStayingFreshCosts counts the messages between members while nobody uses the cluster. Only the freshness rounds depend
// on the bound S. With S = 5 s there are four times as many as with S = 20 s, so the difference between the two is three
// quarters of their cost at 5 s. With -v, the test also measures 27 members, and prints a table.
func TestWhatStayingFreshCosts(t *testing.T) {
	var table strings.Builder
	table.WriteString("| members | S | ticks/s | a follower sends, messages/s, B/s | the leader, messages/s, B/s |\n|---|---|---|---|---|\n")
	sizes := []int{3, 9}
	if testing.Verbose() {
		sizes = append(sizes, 27)
	}
	for _, size := range sizes {
		costs := make(map[time.Duration]idling)
		for _, s := range []time.Duration{bound, 4 * bound} {
			t.Run(fmt.Sprintf("members=%d, S=%s", size, s), func(t *testing.T) {
				in(t, func(t *testing.T) {
					cost := idle(t, size, s)
					costs[s] = cost
					fmt.Fprintf(&table, "| %d | %s | %.2f | %.1f, %.0f | %.1f, %.0f |\n", size, s, cost.ticks,
						cost.follower.messages, cost.follower.bytes, cost.leader.messages, cost.leader.bytes)
				})
			})
		}
		checkIdling(t, size, costs[bound], costs[4*bound])
	}
	t.Log("\n" + table.String())
}

// checkIdling fails if the leader sends more than the protocol needs: an answer for each round, of which each member has about
// four in a time of S, and a request for each tick. Members that ask at about the same time share a tick. All other traffic
// varies by a few percent at the leader. At a follower it varies by more than the cost of freshness, so that is not checked.
func checkIdling(t *testing.T, size int, quick, slow idling) {
	t.Helper()
	const rounds, varies = 5 / 5.0, 0.03
	if most := 10.0; quick.ticks > most {
		t.Errorf("%d members have the leader commit %.1f ticks/s, more than %.0f", size, quick.ticks, most)
	}
	sent := quick.leader.messages - slow.leader.messages
	if most := (rounds+quick.ticks)*float64(size-1) + varies*slow.leader.messages; sent > most {
		t.Errorf("the leader of %d members sends %.1f messages/s for freshness, more than %.1f", size, sent, most)
	}
}
