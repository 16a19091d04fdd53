package reach_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/reach"
)

// rig is node a of a cluster. The test advances its clock.
type rig struct {
	*reach.Reach
	now     time.Duration
	voters  []string
	leading bool
	dead    map[string]bool // according to gossip
	log     bytes.Buffer
}

func newRig(t *testing.T, members ...string) *rig {
	t.Helper()
	state := fsm.New(fsm.Config{OnHalt: func(err error) { t.Error(err) }})
	entry := fsm.Entry{Commands: []fsm.Command{{Op: fsm.Found{ClusterID: "x", Settings: fsm.DefaultSettings(), KeyringCheck: []byte("k")}}}}
	for _, m := range members {
		entry.Commands = append(entry.Commands, fsm.Command{Op: fsm.PutMember{Member: fsm.Member{
			ID: m, Name: "node-" + m, RPCAddress: m + ":7400", RaftAddress: m + ":7401", Format: fsm.Format,
		}}})
	}
	data, err := fsm.EncodeEntry(entry)
	if err != nil {
		t.Fatal(err)
	}
	state.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: data})
	r := &rig{now: time.Hour, voters: members}
	r.Reach = reach.New(reach.Config{
		Self: "a", Address: "a:7400", Voters: func() []string { return r.voters }, View: state.View,
		Alive:   func(id string) bool { return !r.dead[id] },
		Leading: func() bool { return r.leading }, Mono: func() time.Duration { return r.now },
		Logger: slog.New(slog.NewTextHandler(&r.log, nil)),
	})
	r.Look()
	return r
}

// pass advances the clock by d. Once a second, the node hears from the members in heard, and gets answers from those in answer.
func (r *rig) pass(d time.Duration, heard, answer string) {
	for end := r.now + d; r.now < end; {
		r.now += 500 * time.Millisecond
		if r.now%time.Second == 0 {
			for id := range strings.FieldsSeq(heard) {
				r.Heard(id)
			}
			for id := range strings.FieldsSeq(answer) {
				r.Requested(id, nil)
			}
		}
		r.Look()
	}
}

func TestWhoShouldNotLead(t *testing.T) {
	for name, tt := range map[string]struct {
		voters, heard, answer string
		unasked, unanswered   bool
	}{
		"alone":                                  {voters: "a"},
		"no voter":                               {voters: "b c d"},
		"all answer":                             {voters: "a b c", heard: "b c", answer: "b c"},
		"a minority is gone":                     {voters: "a b c d e", heard: "b c", answer: "d e"},
		"no member can reach it":                 {voters: "a b c", answer: "b c", unasked: true},
		"it can reach no member":                 {voters: "a b c", heard: "b c", unanswered: true},
		"too few members can reach it":           {voters: "a b c d e", heard: "b", answer: "b c d e", unasked: true},
		"one of two is gone":                     {voters: "a b", unasked: true, unanswered: true},
		"only nodes without a vote can reach it": {voters: "a b c", heard: "d e", answer: "b c", unasked: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, strings.Fields(tt.voters)...)
			r.pass(time.Second, "", "")
			if r.CheckInbound() != nil || r.CheckOutbound() != nil {
				t.Error("a node that has just started is reported as unreachable")
			}
			r.pass(time.Minute, tt.heard, tt.answer)
			if err := r.CheckInbound(); (err != nil) != tt.unasked {
				t.Errorf("can voters reach it? %v", err)
			}
			if err := r.CheckOutbound(); (err != nil) != tt.unanswered {
				t.Errorf("can it reach voters? %v", err)
			}
		})
	}
}

// Only voters are asked, so the silence before a promotion says nothing about a node's port.
func TestSilenceCountsFromAPromotion(t *testing.T) {
	r := newRig(t, "b", "c", "d")
	r.pass(time.Minute, "", "b c d")
	r.voters = []string{"a", "b", "c"}
	r.pass(time.Second, "", "b c")
	if err := r.CheckInbound(); err != nil {
		t.Errorf("right after the promotion: %v", err)
	}
	r.pass(reach.Timeout, "", "b c")
	if r.CheckInbound() == nil {
		t.Error("a voter that nobody has asked since its promotion is reported as reachable")
	}
}

func TestAPauseOfTheNodeItselfDoesNotCountAsSilence(t *testing.T) {
	r := newRig(t, "a", "b", "c")
	r.pass(10*time.Second, "b c", "b c")
	r.now += time.Hour
	r.Look()
	if r.CheckInbound() != nil || r.CheckOutbound() != nil || r.log.Len() > 0 {
		t.Errorf("after a pause, a node reports the others as gone: %v, %v\n%s", r.CheckInbound(), r.CheckOutbound(), &r.log)
	}
}

func TestOneLogLineForEachMemberThatFailsOrAnswersAgain(t *testing.T) {
	r := newRig(t, "a", "b", "c")
	r.leading = true
	lines := func() string { defer r.log.Reset(); return r.log.String() }
	for range 10 {
		r.Replicated("b", errors.New("connection refused"))
		r.Requested("b", errors.New("connection refused"))
		r.pass(10*time.Second, "", "c")
		r.Replicated("c", nil)
	}
	got := lines()
	if n := strings.Count(got, "member=node-b"); n != 1 || !strings.Contains(got, `ports="requests, raft"`) || !strings.Contains(got, "connection refused") {
		t.Errorf("a member is gone, and %d lines say so, want 1:\n%s", n, got)
	}
	r.Requested("b", nil)
	r.Look()
	if got := lines(); strings.Contains(got, "member=node-b") {
		t.Errorf("a member is reported as back, but its Raft port is still silent:\n%s", got)
	}
	r.Requested("b", nil)
	r.Replicated("b", nil)
	r.Look()
	if got := lines(); strings.Count(got, "member=node-b") != 1 || !strings.Contains(got, "answers again") {
		t.Errorf("a member is back, want one line that says so:\n%s", got)
	}
}

func TestAMemberThatIsGoneOnlyForGossipIsLogged(t *testing.T) {
	r := newRig(t, "a", "b", "c")
	r.dead = map[string]bool{"b": true, "c": true}
	r.pass(time.Minute, "b", "b") // c does not answer at all
	got := r.log.String()
	if strings.Count(got, "member=node-b") != 1 || !strings.Contains(got, "member=node-b ports=gossip") || strings.Count(got, "member=node-c") != 1 {
		t.Errorf("want one line for each member:\n%s", got)
	}
	r.log.Reset()
	r.dead = nil
	r.pass(2*time.Second, "b c", "b c")
	if got := r.log.String(); strings.Count(got, "answers again") != 2 || strings.Count(got, "\n") != 2 {
		t.Errorf("both are back, want one line for each:\n%s", got)
	}
}
