//go:build linux

// Package compare measures three Keyquorum processes, through the public client with default settings, against what a
// site could use instead: scs, oauth2-proxy or golang-jwt with sessions in Redis, and writes to three etcd. The sides
// take turns, so that other work on the machine affects both. "make compare" runs it.
package compare

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

var (
	rowsFlag = flag.String("rows", "", "rows to measure, separated by commas; by default all: "+rowNames())
	tlsFlag  = flag.String("tls", "both", "off, on or both; without -rows, only a few rows are measured with TLS")
	tokens   = flag.Int("tokens", 500_000, "sessions of the rows many and memory, and the most of any other")
	turns    = flag.Int("turns", 3, "turns of each side in a row")
	turnTime = flag.Duration("turn", 2*time.Second, "length of a turn; the rows site and sustained-64 have longer ones")
	share    = flag.Bool("share", false, "start servers only once for each mode, which is quicker, and spoils the row memory")
	warmTime = flag.Duration("warm", time.Minute, "longest time for filling a client's cache")
	docs     = flag.String("docs", "", "folder with the performance.md that a run of all rows and modes updates")
	profiles = flag.String("profile", "", "folder for a CPU profile of Keyquorum's callers in each row")
	patient  = flag.Bool("patient", false, "repeat calls that find no server available, for an overloaded machine")

	oauth2Proxy = flag.String("oauth2-proxy", "", "path of that program; without it, the row gateway is left out")
)

// row is one comparison.
type row struct {
	name    string
	topic   topic
	traits  traits
	measure func(*site) []result
}

type traits int

const (
	// alsoTLS means that a run of all rows measures this one with TLS too.
	alsoTLS traits = 1 << iota
	// fresh begins a stage: rows that share servers, and sessions that only grow.
	fresh
)

// rows are in the order of measurement.
var rows = []row{
	{"few", verifying, 0, func(s *site) []result { return s.inUse(atMost(1000)) }},
	{"require", serving, 0, func(s *site) []result { return s.guarding(atMost(50_000)) }},
	{"gateway", serving, 0, func(s *site) []result { return s.authorizing(atMost(5000)) }},
	{"unseen-1", verifying, 0, func(s *site) []result { return s.unseen(1, atMost(50_000)) }},
	{"issue-1", writing, 0, func(s *site) []result { return s.issuing(1) }},
	{"issue-8", writing, 0, func(s *site) []result { return s.issuing(8) }},
	{"issue-64", writing, alsoTLS, func(s *site) []result { return s.issuing(64) }},
	{"issue-256", writing, 0, func(s *site) []result { return s.issuing(256) }},
	{"plain-1", writing, fresh, func(s *site) []result { return s.issuingPlain(1) }},
	{"plain-8", writing, 0, func(s *site) []result { return s.issuingPlain(8) }},
	{"plain-64", writing, 0, func(s *site) []result { return s.issuingPlain(64) }},
	{"plain-256", writing, 0, func(s *site) []result { return s.issuingPlain(256) }},
	// A snapshot of all sessions of the rows above would fill one of these short turns. The row sustained-64 has its cost.
	{"refresh-8", writing, fresh, func(s *site) []result { return s.refreshing(8, atMost(50_000)) }},
	{"refresh-64", writing, 0, func(s *site) []result { return s.refreshing(64, atMost(50_000)) }},
	{"wake-64", writing, 0, func(s *site) []result { return s.waking(64, atMost(50_000)) }},
	{"sustained-64", writing, fresh, func(s *site) []result { return s.sustained(64, atMost(100_000)) }},
	{"site", visiting, fresh, func(s *site) []result { return s.wholeSite(atMost(100_000)) }},
	{"memory", storing, fresh, func(s *site) []result { return s.memory(*tokens) }},
	{"unseen-64", verifying, alsoTLS, func(s *site) []result { return s.unseen(64, atMost(200_000)) }},
	{"many", verifying, 0, func(s *site) []result { return s.inUse(*tokens) }},
}

func atMost(sessions int) int { return min(sessions, *tokens) }

func rowNames() string {
	var names []string
	for _, r := range rows {
		names = append(names, r.name)
	}
	return strings.Join(names, ",")
}

// stages returns the rows that the flags ask for in a mode.
func stages(t *testing.T, m mode) (stages [][]row) {
	t.Helper()
	names := strings.Split(cmp.Or(*rowsFlag, rowNames()), ",")
	for _, name := range names {
		if !slices.Contains(strings.Split(rowNames(), ","), name) {
			t.Fatalf("-rows: there is no row %q: choose from %s", name, rowNames())
		}
	}
	for _, r := range rows {
		if !slices.Contains(names, r.name) || bool(m) && *rowsFlag == "" && r.traits&alsoTLS == 0 {
			continue
		}
		if stages == nil || r.traits&fresh != 0 && !*share {
			stages = append(stages, nil)
		}
		stages[len(stages)-1] = append(stages[len(stages)-1], r)
	}
	return stages
}

// mode says whether all connections use mutual TLS.
type mode bool

func (m mode) String() string {
	if m {
		return "with TLS"
	}
	return "without TLS"
}

func TestCompare(t *testing.T) {
	testkit.Full(t)
	modes := map[string][]mode{"off": {false}, "on": {true}, "both": {false, true}}[*tlsFlag]
	if modes == nil || *tokens < 2*warmUpTokens || *turns < 1 {
		t.Fatalf("-tls must be off, on or both, -tokens at least %d, and -turns at least 1", 2*warmUpTokens)
	}
	all := report{method: method(t)}
	for _, m := range modes {
		all.series = append(all.series, series{mode: m})
		measured := &all.series[len(all.series)-1]
		for _, stage := range stages(t, m) {
			t.Run(fmt.Sprint(m, " from ", stage[0].name), func(t *testing.T) { measured.measure(t, stage) })
			slices.SortStableFunc(measured.results, func(a, b result) int { return cmp.Compare(a.topic, b.topic) })
			// A run that fails or is interrupted keeps what the earlier stages have measured.
			if *docs != "" && *rowsFlag == "" && len(modes) == 2 && len(measured.results) > 0 {
				check(t, all.write(*docs))
			}
		}
	}
	fmt.Print("\n", all.tables())
}

// measure adds the results of rows that share new servers, and prints each at once.
func (s *series) measure(t *testing.T, stage []row) {
	t.Helper()
	servers := newSite(t, s.mode)
	for _, r := range stage {
		servers.row = r.name
		begun := time.Now()
		for _, res := range r.measure(servers) {
			res.topic = r.topic
			t.Logf("%s (%.0f s): %s", r.name, time.Since(begun).Seconds(), strings.Join(res.cells(), " | "))
			s.results = append(s.results, res)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
