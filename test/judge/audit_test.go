package judge

import (
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
)

// chained returns a chain of records about the subjects.
func chained(subjects ...string) (all []audit.Entry) {
	var head audit.Head
	for i, subject := range subjects {
		e := audit.Entry{Record: audit.Record{Sequence: uint64(i + 1), Kind: audit.KeyMade, Subject: subject}}
		head, _ = head.Next(&e.Record, nil)
		e.Hash = head.Hash
		all = append(all, e)
	}
	return all
}

func TestWhatAuditRecordsTheCheckPasses(t *testing.T) {
	forged := chained("ada", "mallory", "eve", "zoe")
	for name, c := range map[string]struct {
		want  string // a part of the expected violation; empty for none
		spoil func(*Chain)
	}{
		"all alike":                  {"", func(*Chain) {}},
		"the last is missing":        {"of n2 end at 3", func(e *Chain) { e.Records = e.Records[:3] }},
		"one is missing":             {"of n2 end at 1 (audit record 2 is missing", func(e *Chain) { e.Records = slices.Delete(e.Records, 1, 2) }},
		"all are missing":            {"of n2 end at 0", func(e *Chain) { e.Records = nil }},
		"one is changed":             {"of n2 end at 1 (audit record 2 was changed", func(e *Chain) { e.Records[1].Subject = "mallory" }},
		"one has another hash":       {"of n2 end at 3 (audit record 4 was changed", func(e *Chain) { e.Records[3].Hash[0]++ }},
		"two are swapped":            {"of n2 end at 1 (audit record 2 is missing", func(e *Chain) { e.Records[1], e.Records[2] = e.Records[2], e.Records[1] }},
		"the hashes were made anew":  {"of n2 end at 4 (<nil>), the state's chain at 4", func(e *Chain) { e.Records = forged }},
		"the state has another head": {"of n2 end at 4 (<nil>), the state's chain at 4", func(e *Chain) { e.Head.Hash[0]++ }},
		"the state is further on":    {"of n2 end at 4 (<nil>), the state's chain at 5", func(e *Chain) { e.Head.Sequence++ }},
		"a member has another chain": {"of n1 and n2 differ", func(e *Chain) { e.Records, e.Head = forged, forged[3].Head() }},
	} {
		t.Run(name, func(t *testing.T) {
			var all []Chain
			for _, host := range []string{"n1", "n2", "n3"} {
				records := chained("ada", "bob", "eve", "zoe")
				all = append(all, Chain{Node: host, Records: records, Head: records[3].Head()})
			}
			c.spoil(&all[1])
			var text string
			for _, v := range CheckAudit(all) {
				text += v.String() + "\n"
				if len(v.Records) == 0 && len(all[1].Records) > 0 {
					t.Errorf("no record shows it: %v", v)
				}
			}
			switch {
			case c.want == "" && text != "":
				t.Errorf("found %q", text)
			case c.want != "" && (!strings.HasPrefix(text, "P8: ") || !strings.Contains(text, c.want) || strings.Contains(text, "n3")):
				t.Errorf("found %q, want %q", text, c.want)
			}
		})
	}
}

func TestAuditRecordsAreCheckedFromAnyHeadOn(t *testing.T) {
	records := chained("ada", "bob", "eve", "zoe")
	late := Chain{Node: "n1", From: records[1].Head(), Records: records[2:], Head: records[3].Head()}
	for _, all := range [][]Chain{nil, {late}} {
		if found := CheckAudit(all); len(found) > 0 {
			t.Error(found)
		}
	}
}

func TestTheAuditRecordsShowWhatARevokedAPITokenDid(t *testing.T) {
	actor := fsm.APITokenActor("7")
	for want, record := range map[string]audit.Record{
		"":    {Sequence: 3, Kind: audit.APITokenRevoked, Subject: "8", Actor: actor},
		"P9:": {Sequence: 3, Kind: audit.TokenIssued, Subject: "ada", Actor: actor},
	} {
		chain := Chain{Node: "n1"}
		for _, r := range []audit.Record{
			{Sequence: 1, Kind: audit.TokenIssued, Subject: "ada", Actor: actor}, {Sequence: 2, Kind: audit.APITokenRevoked, Subject: "7", Actor: actor}, record,
		} {
			e := audit.Entry{Record: r}
			chain.Records = append(chain.Records, e)
		}
		var found string
		for _, v := range CheckAudit([]Chain{chain}) {
			if !strings.HasPrefix(v.What, "P8") {
				found += v.String()
			}
		}
		if !strings.HasPrefix(found, want) || want == "" && found != "" {
			t.Errorf("found %q for %+v", found, record)
		}
	}
}
