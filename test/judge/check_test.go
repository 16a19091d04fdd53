package judge

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// script builds a history: each operation begins one second after the one before has returned.
type script struct {
	// session is the one that the next operations are about.
	session string

	ops []*Op
	now time.Time
	seq int64
}

func newScript() *script { return &script{now: time.Unix(1_000_000, 0)} }

func (s *script) add(o Op) *Op {
	s.seq++
	o.User, o.Session, o.Invoked, o.Began = "ada", s.session, s.seq, s.now
	s.seq++
	s.now = s.now.Add(time.Second)
	o.Returned, o.Ended = s.seq, s.now
	if o.Outcome == "" {
		o.Outcome = OK
	}
	if o.Level == "" && o.Kind == Verify {
		o.Level = Bounded
	}
	s.ops = append(s.ops, &o)
	return &o
}

func key(revision uint64) fsm.KeyID { return fsm.KeyID{Revision: revision, Random: 7} }

func (s *script) issue(rev uint64, ttl time.Duration) {
	s.add(Op{Kind: Issue, Key: key(rev), TTL: ttl, Expires: s.now.Add(ttl)})
}

func (s *script) verify(rev uint64, level Level, reason v1.VerifyResponse_Reason, seen uint64) {
	s.add(Op{Kind: Verify, Key: key(rev), Level: level, Reason: reason, Revision: seen, Expires: s.now.Add(time.Hour), Process: "n1#1", Direct: true})
}

// remember has an application accept a token from its memory.
func (s *script) remember(rev uint64) {
	s.add(Op{Kind: Verify, Key: key(rev), FromMemory: true, Expires: s.now.Add(time.Hour)})
}

func (s *script) rotate(rev uint64) { s.add(Op{Kind: Rotate, Revision: rev, Key: key(rev)}) }

// renew issues a token in the place of one of the key named. With Conflict, none is issued.
func (s *script) renew(named, rev uint64, outcome Outcome) {
	s.add(Op{Kind: Issue, Named: key(named), Key: key(rev), TTL: time.Hour, Expires: s.now.Add(time.Hour), Outcome: outcome})
}

// revoke ends a number of sessions.
func (s *script) revoke(kind Kind, rev uint64, sessions int) {
	s.add(Op{Kind: kind, Revision: rev, Sessions: sessions})
}

// logOut ends the session of a token that expires in an hour, if it still has the key.
func (s *script) logOut(named, rev uint64, sessions int) {
	s.add(Op{Kind: Revoke, Named: key(named), Expires: s.now.Add(time.Hour), Revision: rev, Sessions: sessions})
}

const (
	valid     = v1.VerifyResponse_NONE
	absentKey = v1.VerifyResponse_KEY_NOT_FOUND
)

func TestWhatHistoriesTheChecksPass(t *testing.T) {
	overlap, strict := Rules{Mode: v1.Settings_OVERLAP}, Rules{Mode: v1.Settings_STRICT}
	forgetful := Rules{Mode: v1.Settings_OVERLAP, ForgetAfter: 9 * time.Second}
	cases := map[string]struct {
		rules Rules
		want  string // the beginning of the expected violation; empty for none
		ops   func(*script)
	}{
		"a life": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.verify(1, Linearizable, valid, 2)
			s.issue(2, time.Hour)
			s.renew(1, 2, OK)
			s.revoke(RevokeUser, 3, 1)
			s.verify(2, Bounded, absentKey, 3)
			s.renew(2, 0, Conflict)
			s.add(Op{Kind: Rotate, Outcome: NotFound})
			s.issue(4, time.Hour)
			s.revoke(RevokeEverybody, 5, 9)
			s.revoke(RevokeUser, 5, 0)
			s.issue(6, time.Hour)
			s.logOut(4, 6, 0)
			s.verify(6, Linearizable, valid, 6)
			s.logOut(6, 7, 1)
		}},
		"sessions that have nothing to do with each other": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.session = "phone"
			s.issue(2, time.Hour)
			s.revoke(Revoke, 3, 1)
			s.session = ""
			s.issue(1, time.Hour)
			s.verify(1, Bounded, valid, 3)
		}},
		"a verdict from memory before a revocation": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.remember(1)
			s.rotate(2)
			s.now = s.now.Add(time.Minute)
			s.remember(1)
			s.revoke(RevokeUser, 3, 1)
		}},
		"a verdict from memory after a revocation": {overlap, "P2", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.remember(1)
		}},
		"a verdict from memory soon after a rotation in strict mode": {strict, "", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.now = s.now.Add(4 * time.Second)
			s.remember(1)
		}},
		"a verdict from memory long after a rotation in strict mode": {strict, "P4", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.now = s.now.Add(6 * time.Second)
			s.remember(1)
		}},
		"a verdict from memory long after a node has found no key": {overlap, "P4", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: RevokeUser, Outcome: Open})
			s.verify(1, Bounded, absentKey, 2)
			s.now = s.now.Add(6 * time.Second)
			s.remember(1)
		}},
		"a revocation of the user that leaves a session": {overlap, "P1", func(s *script) {
			s.session = "phone"
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.issue(1, time.Hour)
		}},
		"a renewal that undoes a log-out": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.logOut(1, 2, 1)
			s.renew(1, 3, OK)
		}},
		"a renewal of a session that ended with its last token": {overlap, "P1", func(s *script) {
			s.session = "phone"
			s.issue(1, 3*time.Second)
			s.now = s.now.Add(10 * time.Second)
			s.renew(1, 2, OK)
		}},
		"a renewal that is refused in strict mode, as another token has expired": {strict, "", func(s *script) {
			s.issue(1, time.Hour)
			s.issue(1, 3*time.Second)
			s.now = s.now.Add(2 * time.Second)
			s.renew(1, 0, Conflict)
			s.verify(1, Linearizable, valid, 1)
		}},
		"a renewal that is refused though the session goes on": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.renew(1, 0, Conflict)
		}},
		"a log-out that does not end its session": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.logOut(1, 1, 0)
		}},
		"a named session ends with its last token": {overlap, "", func(s *script) {
			s.session = "phone"
			s.issue(1, 3*time.Second)
			s.rotate(2)
			s.now = s.now.Add(4 * time.Second)
			s.issue(3, 2*time.Second)
			s.now = s.now.Add(4 * time.Second)
			s.revoke(Revoke, 4, 0)
		}},
		"a named session ends while a token lives": {overlap, "P1", func(s *script) {
			s.session = "phone"
			s.issue(1, time.Hour)
			s.revoke(Revoke, 2, 0)
		}},
		"the unnamed session does not": {overlap, "P1", func(s *script) {
			s.issue(1, 3*time.Second)
			s.now = s.now.Add(10 * time.Second)
			s.revoke(RevokeUser, 2, 0)
		}},
		"an expiry rotates": {overlap, "", func(s *script) {
			s.issue(1, 3*time.Second)
			s.now = s.now.Add(10 * time.Second)
			s.issue(2, time.Hour)
		}},
		"an expiry does not rotate while the old key has a live token": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.issue(2, 3*time.Second)
			s.now = s.now.Add(10 * time.Second)
			s.issue(2, time.Hour)
		}},
		"no expiry, and yet another key": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.issue(2, time.Hour)
		}},
		"a key that should have been rotated goes on": {overlap, "P1", func(s *script) {
			s.issue(1, 3*time.Second)
			s.now = s.now.Add(10 * time.Second)
			s.issue(1, time.Hour)
		}},
		"an acknowledged rotation is lost": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.issue(1, time.Hour)
		}},
		"an acknowledged revocation is lost": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.rotate(3)
		}},
		"an open revocation that happened": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Revoke, Outcome: Open})
			s.issue(2, time.Hour)
		}},
		"an open revocation that did not": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Revoke, Outcome: Open})
			s.issue(1, time.Hour)
		}},
		"an open revocation that was sent twice, and happened twice": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: RevokeUser, Outcome: Open, Hidden: 2})
			s.issue(3, time.Hour)
			s.issue(5, time.Hour)
		}},
		"a failed revocation that happened": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Revoke, Outcome: Failed})
			s.issue(2, time.Hour)
		}},
		"revisions go back": {overlap, "P1: a later change", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 9, 1)
			s.issue(10, time.Hour)
			s.revoke(RevokeUser, 8, 1)
		}},
		"forgotten after a while": {forgetful, "", func(s *script) {
			s.issue(1, 2*time.Second)
			s.now = s.now.Add(4 * time.Second)
			s.rotate(2)
			s.now = s.now.Add(4 * time.Second)
			s.revoke(RevokeUser, 3, 0)
		}},
		"forgotten while a token lives": {forgetful, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.now = s.now.Add(10 * time.Second)
			s.revoke(RevokeUser, 1, 0)
		}},
		"accepted after a revocation": {overlap, "P2", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.verify(1, Bounded, valid, 1)
		}},
		"accepted after a revocation that found nothing": {overlap, "P2", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Revoke, Outcome: Open})
			s.revoke(RevokeUser, 2, 0)
			s.verify(1, Bounded, valid, 1)
		}},
		"accepted after a log-out that found nothing": {overlap, "P2", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Revoke, Outcome: Open})
			s.logOut(1, 2, 0)
			s.verify(1, Bounded, valid, 1)
		}},
		"accepted after a revocation by who said that stale is fine": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.verify(1, StaleOK, valid, 1)
		}},
		"accepted by a state that has the revocation": {overlap, "P2: a state accepts", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.verify(1, StaleOK, valid, 2)
		}},
		"a good token is called unknown": {overlap, "P3", func(s *script) {
			s.issue(1, time.Hour)
			s.verify(1, Bounded, absentKey, 0)
		}},
		"a rotation ends no token in overlap mode": {overlap, "P3", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.verify(1, Bounded, absentKey, 2)
		}},
		"a rotation ends all tokens in strict mode": {strict, "", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.verify(1, Bounded, absentKey, 2)
		}},
		"an earlier token takes a later one along in strict mode": {strict, "", func(s *script) {
			s.issue(1, time.Hour)
			s.issue(1, 2*time.Second)
			s.now = s.now.Add(5 * time.Second)
			s.verify(1, Bounded, absentKey, 2)
		}},
		"a revocation before the token was issued ends nothing": {overlap, "P3", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.issue(3, time.Hour)
			s.verify(3, Bounded, absentKey, 3)
		}},
		"an answer that does not say how old it is": {overlap, "P4", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Key: key(1), Expires: s.now.Add(time.Hour)}).ReadHeader(http.Header{"Keyquorum-Revision": {"1"}})
		}},
		"an answer that is too old": {overlap, "P4", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.now = s.now.Add(6 * time.Second)
			s.verify(1, Bounded, valid, 1)
		}},
		"an answer that is not too old yet": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.verify(1, Bounded, valid, 1)
		}},
		"an old answer to a linearizable question": {overlap, "P4", func(s *script) {
			s.issue(1, time.Hour)
			s.rotate(2)
			s.verify(1, Linearizable, valid, 1)
		}},
		"an expired token is accepted": {overlap, "P5", func(s *script) {
			s.issue(1, time.Second)
			s.now = s.now.Add(5 * time.Second)
			s.add(Op{Kind: Verify, Key: key(1), Reason: valid, Revision: 1, Expires: s.now.Add(-4 * time.Second)})
		}},
		"an expired token is accepted for longer than clocks may differ": {overlap, "P5", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Key: key(1), Reason: valid, Revision: 1, Expires: s.now.Add(-ClockBound - 1)})
		}},
		"also by who asks for no fresh state": {overlap, "P5", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Level: StaleOK, Key: key(1), Reason: valid, Revision: 1, Expires: s.now.Add(-ClockBound - 1)})
		}},
		"one is accepted while clocks may differ": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Key: key(1), Reason: valid, Revision: 1, Expires: s.now.Add(-ClockBound)})
		}},
		"or while that node's did": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Key: key(1), Reason: valid, Revision: 1, Expires: s.now.Add(-time.Second), Late: time.Second})
		}},
		"a token is called expired too early": {overlap, "P3", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Key: key(1), Reason: v1.VerifyResponse_EXPIRED, Revision: 1, Expires: s.now.Add(time.Second + ClockBound)})
		}},
		"one is called expired while clocks may differ": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.add(Op{Kind: Verify, Key: key(1), Reason: v1.VerifyResponse_EXPIRED, Revision: 1, Expires: s.now.Add(time.Second + ClockBound - 1)})
		}},
		"a key that an issue of open outcome made is rotated when its token expires": {overlap, "", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.add(Op{Kind: Issue, TTL: 5 * time.Second, Outcome: Open})
			s.issue(3, time.Hour)
			s.now = s.now.Add(5 * time.Second)
			s.issue(4, time.Hour)
		}},
		"and not before": {overlap, "P1", func(s *script) {
			s.issue(1, time.Hour)
			s.revoke(RevokeUser, 2, 1)
			s.add(Op{Kind: Issue, TTL: 20 * time.Second, Outcome: Open})
			s.issue(3, time.Hour)
			s.now = s.now.Add(5 * time.Second)
			s.issue(4, time.Hour)
		}},
		"a process goes back": {overlap, "P4: the state of a process went back", func(s *script) {
			s.issue(1, time.Hour)
			s.verify(1, StaleOK, valid, 5)
			s.verify(1, StaleOK, valid, 4)
		}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s := newScript()
			c.ops(s)
			got := Check(c.rules, s.ops)
			switch {
			case c.want == "" && len(got) > 0, c.want != "" && len(got) == 0:
				t.Errorf("found %q, want one that begins with %q", got, c.want)
			case c.want != "" && !strings.HasPrefix(got[0].String(), c.want):
				t.Errorf("found %q, want one that begins with %q", got, c.want)
			}
		})
	}
}

func TestALongerMaxStalenessIsNoViolation(t *testing.T) {
	s := newScript()
	s.issue(1, time.Hour)
	s.rotate(2)
	s.now = s.now.Add(6 * time.Second)
	s.add(Op{Kind: Verify, Key: key(1), Revision: 1, Expires: s.now.Add(time.Hour), Staleness: 8 * time.Second})
	if got := Check(Rules{Mode: v1.Settings_OVERLAP, MaxStaleness: 10 * time.Second}, s.ops); len(got) > 0 {
		t.Error(got)
	}
}

func TestAnImpossibleHistoryIsShownByItsFirstImpossibleOperation(t *testing.T) {
	s := newScript()
	for range 50 {
		s.issue(1, time.Hour)
	}
	s.issue(7, time.Hour)
	impossible := s.ops[50]
	for range 50 {
		s.issue(7, time.Hour)
	}
	got := Check(Rules{Mode: v1.Settings_OVERLAP}, s.ops)
	if len(got) != 1 || len(got[0].Ops) != 20 || got[0].Ops[19] != impossible || got[0].Ops[18] != s.ops[49] {
		t.Errorf("%v", got)
	}
}

// A node that is being removed asks for a tick, and the answer is that it is not a member. For a caller, this means that the
// node is behind.
func TestAnErrorIsReadAsTheProductMapsIt(t *testing.T) {
	told := connect.NewError(connect.CodeNotFound, fault.ErrNoSuchMember)
	if got := OutcomeOf(fmt.Errorf("%w (%w)", fault.ErrBehind, told)); got != Failed {
		t.Errorf("behind: %s, want %s", got, Failed)
	}
	if got := OutcomeOf(told); got != NotFound {
		t.Errorf("not found: %s", got)
	}
}
