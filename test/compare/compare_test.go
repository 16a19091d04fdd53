//go:build linux

// Package compare measures three Keyquorum processes, through the public client with default settings, against what a
// service could build itself: golang-jwt with a key for each session in Redis, and writes to three etcd. The sides take
// short turns, so that other work on the machine affects both. "make compare" runs it.
package compare

import (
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
	tlsFlag  = flag.String("tls", "both", "off, on or both")
	tokens   = flag.Int("tokens", 500_000, "sessions of the rows many and memory, and the most of any other")
	turns    = flag.Int("turns", 5, "turns of each side in a row")
	turnTime = flag.Duration("turn", 400*time.Millisecond, "length of a turn")
	warmTime = flag.Duration("warm", time.Minute, "longest time for filling a client's cache")
	docs     = flag.String("docs", "", "folder with the performance.md that a run of all rows and modes updates")
	profiles = flag.String("profile", "", "folder for a CPU profile of Keyquorum's callers in each row")
	patient  = flag.Bool("patient", false, "repeat calls that find no server available, for an overloaded machine")
)

// row is one comparison.
type row struct {
	name    string
	measure func(*site) result
}

// rows are in the order of measurement: a site only grows.
var rows = []row{
	{"issue-1", func(s *site) result { return s.issuing(1) }},
	{"issue-64", func(s *site) result { return s.issuing(64) }},
	{"issue-256", func(s *site) result { return s.issuing(256) }},
	{"few", func(s *site) result { return s.inUse(min(1000, *tokens)) }},
	{"unseen-1", func(s *site) result { return s.unseen(1, min(10_000, *tokens)) }},
	{"unseen-64", func(s *site) result { return s.unseen(64, min(50_000, *tokens)) }},
	{"memory", func(s *site) result { return s.memory(*tokens) }},
	{"many", func(s *site) result { return s.inUse(*tokens) }},
}

func rowNames() string {
	var names []string
	for _, r := range rows {
		names = append(names, r.name)
	}
	return strings.Join(names, ",")
}

func chosenRows(t *testing.T) []row {
	t.Helper()
	if *rowsFlag == "" {
		return rows
	}
	names := strings.Split(*rowsFlag, ",")
	for _, name := range names {
		if !slices.Contains(strings.Split(rowNames(), ","), name) {
			t.Fatalf("-rows: there is no row %q: choose from %s", name, rowNames())
		}
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !slices.Contains(names, r.name) })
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
	chosen, all := chosenRows(t), report{method: method(t)}
	for _, m := range modes {
		measured := series{mode: m}
		ok := t.Run(m.String(), func(t *testing.T) {
			s := newSite(t, m)
			for _, r := range chosen {
				s.row = r.name
				begun := time.Now()
				res := r.measure(s)
				t.Logf("%s (%.0f s): %s", r.name, time.Since(begun).Seconds(), strings.Join(res.cells(), " | "))
				measured.results = append(measured.results, res)
			}
		})
		if !ok {
			return
		}
		slices.Reverse(measured.results) // the largest site first
		all.series = append(all.series, measured)
	}
	fmt.Print("\n", all.tables())
	if *docs != "" && len(chosen) == len(rows) && len(modes) == 2 {
		check(t, all.write(*docs))
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
