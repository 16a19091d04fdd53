package judge_test

import (
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/test/judge"
)

// chainOf returns the records of one session. Each word is a log entry, 10 s after the one before: L is a login, R a registration, B the
// binding, and a digit the token with that id.
func chainOf(entries string) (records []audit.Entry) {
	for i, entry := range strings.Fields(entries) {
		for _, letter := range entry {
			r := audit.Record{Subject: "ada", Session: "phone", Position: uint64(i + 1), Time: int64(i) * 10_000}
			switch letter {
			case '.':
			case 'L':
				r.Kind, r.Reason = audit.KeyMade, audit.Login
			case 'R':
				r.Kind = audit.DeviceRegistered
			case 'B':
				r.Kind = audit.SessionBound
			default:
				r.Kind, r.TokenID = audit.TokenIssued, string(letter)
			}
			records = append(records, audit.Entry{Record: r})
		}
	}
	return records
}

func TestABoundSessionNeedsAFreshProofForEachToken(t *testing.T) {
	type grants = []judge.Grant
	proven := func(id string, signed, sent int64) judge.Grant {
		return judge.Grant{TokenID: id + "-mac", Signed: signed, Sent: sent}
	}
	plain, login := judge.Grant{TokenID: "1-mac"}, judge.Grant{TokenID: "1-mac", Login: true}
	old := proven("1", 1, 2)
	old.Age = 3 * time.Minute
	for name, c := range map[string]struct {
		chain  string
		grants grants
		want   string
	}{
		"one proof after another":          {"L0 R B1 2", grants{proven("1", 1, 2), proven("2", 3, 4)}, ""},
		"a refresh before the binding":     {"L0 R 1 B2", grants{plain, proven("2", 1, 2)}, ""},
		"a refresh after it":               {"L0 R B2 1", grants{plain, proven("2", 1, 2)}, "without a good proof"},
		"a bad proof binds":                {"L0 R B1", grants{plain}, "without a good proof"},
		"one before it in the same entry":  {"L0 R 1B2", grants{plain, proven("2", 1, 2)}, ""},
		"one after it in the same entry":   {"L0 R B21", grants{plain, proven("2", 1, 2)}, "without a good proof"},
		"a good proof does not":            {"L0 R 1", grants{proven("1", 1, 2)}, "has not bound"},
		"a proof works twice":              {"L0 R B1 2", grants{proven("1", 1, 2), proven("2", 1, 3)}, "both got a token"},
		"a challenge works twice":          {"L0 R B1 2", grants{proven("1", 1, 3), proven("2", 2, 4)}, "both got a token"},
		"an old challenge works":           {"L0 R B1", grants{old}, "3m0s old"},
		"tokens that nobody got":           {"L0 R B1 2 3", nil, "signed 2 proofs"},
		"a token without a record":         {"L0", grants{plain}, "not on record"},
		"a login that binds":               {"LB1", grants{login}, ""},
		"a repeated login without a key":   {"L0 1 R", grants{login}, ""},
		"a repeated login with one":        {"L0 R 1", grants{login}, "after a key was stored"},
		"a repeated login after the end":   {"L0 R B2 L1", grants{login}, ""},
		"a second key":                     {"L0 R R", nil, "second key"},
		"a registration within the minute": {"L0 . . . . . R", nil, ""},
		"a registration after it":          {"L0 . . . . . . R", nil, "1m10s after the login"},
	} {
		got := judge.CheckBinding(judge.Device{User: "ada", Proofs: 2, Grants: c.grants}, chainOf(c.chain))
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0].What, c.want)) {
			t.Errorf("%s: got %v, want %q", name, got, c.want)
		}
	}
}
