package main

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// step is one fault of a schedule. It begins when the cluster has recovered from the previous one, but not before At.
type step struct {
	At, For time.Duration
	Fault   fault
	// Who is "leader", "follower", "replica", "region" (the leader's), "minority" or "majority" (of the voters, without the leader),
	// or "next": each node in turn.
	Who string
}

const (
	// longEnough is longer than the 6.25 s (maxStaleness and a quarter) after which a node that is cut off refuses to verify,
	// and revocations no longer wait for it.
	longEnough = 7 * time.Second
	// longest is the maximum duration of a fault in a random schedule.
	longest = 15 * time.Second
)

// draw creates a random schedule from a seed. In each round, it has one fault from each row, in a random order. The seed's
// number selects the fault within a row, so that consecutive seeds cover all of them.
func draw(seed uint64, duration time.Duration, kinds []fault) (steps []step) {
	rng := rand.New(rand.NewPCG(seed, 0))
	rows := make(map[string][]fault)
	for _, f := range kinds {
		rows[f.row] = append(rows[f.row], f)
	}
	slot := max(duration/time.Duration(len(rows)), 2*longEnough)
	slot = min(slot, 2*longest)
	order := slices.Sorted(maps.Keys(rows))
	for round := uint64(0); len(steps) == 0 || time.Duration(len(steps))*slot+slot <= duration; round++ {
		rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		for _, row := range order {
			f := rows[row][(seed+round)%uint64(len(rows[row]))]
			steps = append(steps, step{
				At: time.Duration(len(steps)) * slot, For: longEnough + time.Duration(rng.Int64N(int64(slot/2-longEnough+time.Second))),
				Fault: f, Who: f.who[rng.IntN(len(f.who))],
			})
		}
	}
	return steps
}

// act is a step of a scenario.
type act struct {
	fault, who string
	length     time.Duration
}

// scenarios are named schedules. Each act begins when the cluster has recovered from the previous one.
var scenarios = map[string][]act{
	"upgrade":         upgradeActs,
	"region-lost":     {{"kill", "region", 20 * time.Second}, {"cut", "region", 20 * time.Second}},
	"leader-flapping": slices.Repeat([]act{{"kill", "leader", time.Second}, {"pause", "leader", 3 * time.Second}}, 4),
	"rolling-restart": slices.Repeat([]act{{"stop", "next", time.Second}}, 6),
	"slow-disk":       {{"slow-disk", "follower", 30 * time.Second}, {"slow-disk", "leader", 30 * time.Second}},
	"clock-drift":     {{"clock-drift", "follower", 30 * time.Second}, {"clock-drift", "leader", 30 * time.Second}, {"clock-drift", "minority", 30 * time.Second}},
	"disk-lost":       slices.Repeat([]act{{"disk-lost", "next", longEnough}}, 3),
}

// choose returns the schedule of a scenario, or a random one for the name "random". allowed reports which faults it may have.
func choose(o options, allowed func(fault) bool) (steps []step, err error) {
	picked := faults
	if o.faults != "" {
		picked = nil
		for name := range strings.SplitSeq(o.faults, ",") {
			f, err := faultNamed(strings.TrimSpace(name))
			if err != nil {
				return nil, err
			}
			picked = append(picked, f)
		}
	}
	picked = slices.DeleteFunc(slices.Clone(picked), func(f fault) bool { return !allowed(f) })
	if o.scenario == random && len(picked) > 0 {
		return draw(o.seed, o.duration, picked), nil
	}
	for _, a := range scenarios[o.scenario] {
		f, err := faultNamed(a.fault)
		if err != nil {
			return nil, err
		}
		if allowed(f) {
			steps = append(steps, step{For: a.length, Fault: f, Who: a.who})
		}
	}
	switch {
	case o.scenario != random && scenarios[o.scenario] == nil:
		return nil, fmt.Errorf("there is no scenario %q: there are %s and %s", o.scenario, random, strings.Join(slices.Sorted(maps.Keys(scenarios)), ", "))
	case len(steps) == 0:
		return nil, errors.New("all of these faults destroy data: allow that with --destroy")
	}
	return steps, nil
}

// random is the scenario that is created from the seed.
const random = "random"

func faultNamed(name string) (fault, error) {
	known := slices.Concat(faults, upgradeFaults)
	i := slices.IndexFunc(known, func(f fault) bool { return f.name == name })
	if i < 0 {
		var all []string
		for _, f := range faults {
			all = append(all, f.name)
		}
		return fault{}, fmt.Errorf("there is no fault %q: there are %s", name, strings.Join(all, ", "))
	}
	return known[i], nil
}

// targets returns the nodes that a step is for now. It returns none if a region would include a majority of the voters. turn
// selects one of several suitable nodes.
func (c *cluster) targets(who string, turn uint64) (chosen []*node) {
	leader := c.leader()
	var others []*node // voters that do not lead
	voters := 0
	for _, n := range c.nodes {
		if n.member().GetReplica() {
			continue
		}
		voters++
		if n != leader {
			others = append(others, n)
		}
	}
	switch {
	case who == "next":
		return []*node{c.nodes[turn%uint64(len(c.nodes))]}
	case who == "leader" && leader != nil:
		return []*node{leader}
	case who == "follower" && len(others) > 0:
		return []*node{others[turn%uint64(len(others))]}
	case who == "minority":
		return others[:(voters-1)/2]
	case who == "majority" && len(others) > voters/2:
		return others[:voters/2+1]
	}
	voting := 0
	for _, n := range c.nodes {
		m := n.member()
		if who == "replica" && m.GetReplica() || who == "region" && leader != nil && m.GetRegion() == leader.member().GetRegion() {
			chosen = append(chosen, n)
			if !m.GetReplica() {
				voting++
			}
		}
	}
	if 2*voting >= voters {
		return nil
	}
	return chosen
}
