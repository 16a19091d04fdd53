package main

import (
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

func TestAuditFilters(t *testing.T) {
	chain := history(9)
	for i, day := range []int{1, 2, 30, 4, 5, 6, 7, 8} { // the clocks were ahead for record 3
		chain[i].Time = time.Date(2020, 1, day, 0, 0, 0, 0, time.UTC).UnixMilli()
	}
	chain[1].Subject, chain[4].Subject, chain[6].Subject = "bob", "bob", "bob"
	chain[4].Kind, chain[5].Kind, chain[6].Kind = audit.Revoked, audit.Revoked, audit.MemberAdded
	sh := at(t, keepers(t, chain)[0].members[0].GetRpcAddress())
	for flags, want := range map[string]string{
		"--user bob":                            "25",
		"--user bo":                             "",
		"--kind revoked,member-added":           "567",
		"--user bob --kind REVOKED":             "5",
		"--user bob --from 3":                   "5",
		"--since 2020-01-06":                    "678",
		"--since 2020-01-06 --from 1":           "3678",
		"--since 2020-01-02 --until 2020-01-06": "245",
		"--until 2020-01-02T01:00:00+02:00":     "1",
		"--since 1h":                            "",
	} {
		var got strings.Builder
		for line := range strings.Lines(sh.must(0, strings.Fields("audit "+flags)...).out) {
			got.WriteString(strings.Fields(line)[0])
		}
		if got.String() != want {
			t.Errorf("%s: records %q, want %q", flags, got.String(), want)
		}
	}
	for flags, want := range map[string]string{
		"--kind logout":         "REVOKED",
		"--user=":               "--user",
		"--since=":              "--since",
		"--since noon":          "--since",
		"--since 1h --until 2h": "later than",
		"--until 1h --follow":   "--follow",
	} {
		wants(t, sh.must(2, strings.Fields("audit "+flags)...).errors, want)
	}
}

func TestAuditFiltersWarnIfTheNewestRecordsAreMissing(t *testing.T) {
	for unstored, want := range map[int]string{0: "", 2: "records 7 to 8 are not", 8: "records 1 to 8 are not"} {
		k := &keeper{chain: history(9), unstored: unstored}
		sh := at(t, k.serve(t))
		for _, command := range []string{"audit --user bob", "audit --user bob --from 1"} {
			got := sh.must(0, strings.Fields(command)...).errors
			if !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s: warning %q, want %q", command, got, want)
			}
		}
	}
}
