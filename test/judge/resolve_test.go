package judge

import (
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// everybody stands for the record of a RevokeEverybody in chainOf.
const everybody = 0

// chainOf returns audit records that make the keys with these revisions.
func chainOf(revisions ...uint64) (records []audit.Entry) {
	for _, revision := range revisions {
		r := audit.Record{Kind: audit.KeyMade, KeyID: key(revision).String()}
		if revision == everybody {
			r = audit.Record{Kind: audit.EverybodyRevoked}
		}
		records = append(records, audit.Entry{Record: r})
	}
	return records
}

func TestARevokeEverybodyOfUnknownOutcomeExplainsOnlyWhatItDid(t *testing.T) {
	unknown := Op{Kind: RevokeEverybody, Outcome: Open}
	refusedLater := func(s *script) {
		s.add(unknown)
		s.issue(2, time.Hour)
		s.verify(2, Bounded, absentKey, 3)
	}
	for name, c := range map[string]struct {
		ops   func(*script)
		chain []audit.Entry
		want  string // the beginning of the expected violation; empty for none
	}{
		"it arrived late":           {refusedLater, chainOf(2, everybody), ""},
		"it never arrived":          {refusedLater, chainOf(2), "P3"},
		"the session came after it": {refusedLater, chainOf(everybody, 2), "P3"},
		"it was carried out twice":  {refusedLater, chainOf(everybody, 2, everybody), "P1: 1 attempts"},
		"it was sent twice": {func(s *script) {
			refusedLater(s)
			s.ops[0].Hidden = 2
		}, chainOf(everybody, 2, everybody), ""},
		"the record is that of the retry": {func(s *script) {
			s.add(Op{Kind: RevokeEverybody, Revision: 1, Hidden: 1})
			s.issue(2, time.Hour)
			s.verify(2, Bounded, absentKey, 3)
		}, chainOf(everybody, 2), "P3"},
		"it arrived after the refusal": {func(s *script) {
			refusedLater(s)
			s.rotate(3)
		}, chainOf(2, 3, everybody), "P3"},
		"a later session is missing": {func(s *script) {
			s.add(unknown)
			s.issue(2, time.Hour)
			s.add(Op{Kind: Rotate, Outcome: NotFound})
		}, chainOf(everybody, 2), "P1: the operations"},
		"a confirmed one has no record": {func(s *script) { s.revoke(RevokeEverybody, 1, 0) }, nil, "P8"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript()
			c.ops(s)
			if got := Check(Rules{}, s.ops); len(got) > 0 {
				t.Errorf("without the audit records, the history has an explanation, but: %v", got)
			}
			resolved, got := Resolve(s.ops, c.chain)
			got = append(got, Check(Rules{}, resolved)...)
			if (len(got) > 0) != (c.want != "") || len(got) > 0 && !strings.HasPrefix(got[0].What, c.want) {
				t.Errorf("got %v, want %q", got, c.want)
			}
		})
	}
}
