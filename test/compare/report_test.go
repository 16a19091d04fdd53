//go:build linux

package compare

import (
	"cmp"
	"debug/buildinfo"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// topic groups the results, in the order in which they are shown.
type topic int

const (
	visiting topic = iota
	serving
	verifying
	writing
	storing
)

func (t topic) String() string {
	return [...]string{"A whole site", "Guarding a request", "Verifying tokens", "Logging in and refreshing", "Memory"}[t]
}

// result is a row of a table.
type result struct {
	topic        topic
	what, peer   string
	ours, theirs score
	// cost is the unit of figures of which less is better; empty for calls per second.
	cost            string
	showAllocations bool
	// note is a sentence for below the table.
	note string
}

// ratio is above 1 where Keyquorum is better.
func (r result) ratio() float64 {
	if r.cost != "" {
		return r.theirs.figures.median() / r.ours.figures.median()
	}
	return r.ours.figures.median() / r.theirs.figures.median()
}

func (r result) cells() []string {
	return []string{r.what, r.cell(r.ours), r.peer, r.cell(r.theirs), "**" + rounded(r.ratio(), 2) + "**"}
}

// figure returns the median with its unit.
func (r result) figure(s score) string {
	if r.cost != "" {
		return rounded(s.figures.median(), 3) + " " + r.cost
	}
	return rounded(s.figures.median(), 3) + "/s"
}

func (r result) cell(s score) string {
	text := r.figure(s)
	if len(s.figures) > 1 {
		text += fmt.Sprintf(" ±%.0f%%", 50*(slices.Max(s.figures)-slices.Min(s.figures))/s.figures.median())
	}
	if r.showAllocations {
		text += fmt.Sprintf(", %.0f allocs", s.allocations.median())
	}
	return text
}

// rounded formats x with a number of significant digits.
func rounded(x float64, digits int) string {
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'e', digits-1, 64), 64)
	if x >= 1000 && !math.IsInf(x, 0) {
		return grouped(int(x))
	}
	return strconv.FormatFloat(x, 'f', -1, 64)
}

func grouped(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", grouped(n/1000), n%1000)
}

// series has the results of one mode.
type series struct {
	mode    mode
	results []result
}

type report struct {
	series []series
	method string
}

func (r report) tables() string {
	var b strings.Builder
	for _, s := range r.series {
		fmt.Fprintf(&b, "| %s | Keyquorum | peer | peer's result | ratio |\n|---|--:|---|--:|--:|\n", s.mode)
		for _, res := range s.results {
			fmt.Fprintf(&b, "| %s |\n", strings.Join(res.cells(), " | "))
		}
		b.WriteString("\n")
		for _, res := range s.results {
			if res.note != "" {
				b.WriteString(res.note + "\n\n")
			}
		}
	}
	return b.String() + r.method
}

const beginMark, endMark = "<!-- begin: make compare -->\n", "<!-- end: make compare -->\n"

// write replaces the marked block of performance.md in dir, and the plot beside it.
func (r report) write(dir string) error {
	file := filepath.Join(dir, "performance.md")
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	before, rest, _ := strings.Cut(string(text), beginMark)
	_, after, found := strings.Cut(rest, endMark)
	if !found {
		return fmt.Errorf("%s needs the lines %q and %q", file, beginMark, endMark)
	}
	block := "![The ratios of the first table below](compare.svg)\n\n" + r.tables()
	return errors.Join(
		os.WriteFile(file, []byte(before+beginMark+block+endMark+after), 0o644),
		os.WriteFile(filepath.Join(dir, "compare.svg"), []byte(r.series[0].plot()), 0o644))
}

// method says how and with what the figures are measured.
func method(t *testing.T) string {
	t.Helper()
	version := func(program string, args ...string) string {
		out, err := exec.CommandContext(t.Context(), testkit.Program(t, program), args...).Output()
		check(t, err)
		return string(regexp.MustCompile(`\d+\.\d+\.\d+`).Find(out))
	}
	module := func(path string) string { return version("go", "list", "-m", "-f", "{{.Version}}", path) }
	proxy := "The row for the gateway is left out: oauth2-proxy was not built."
	if *oauth2Proxy != "" {
		built, err := buildinfo.ReadFile(*oauth2Proxy)
		check(t, err)
		proxy = "The gateway's peer is oauth2-proxy " + strings.TrimPrefix(built.Main.Version, "v") + "."
	}
	return fmt.Sprintf(`Each figure is the median of %d turns of %s, or of %s for the site. Memory is the median of the three nodes.
± is half the range of those values. A ratio above 1 means that Keyquorum does better. Callers and servers share %d cores (%s).
Redis is one server without replicas or persistence, while Keyquorum and etcd have three nodes that sync to disk.
Measured in %s with %s, Redis %s, rueidis %s with golang-jwt %s, scs %s, and etcd %s with client %s.
%s
`, *turns, *turnTime, siteTurns**turnTime, runtime.NumCPU(), cmp.Or(procField(t, "/proc/cpuinfo", "model name"), runtime.GOARCH),
		time.Now().Format("January 2006"), runtime.Version(), version("redis-server", "--version"),
		module("github.com/redis/rueidis"), module("github.com/golang-jwt/jwt/v5"), module("github.com/alexedwards/scs/v2"),
		version("etcd", "--version"), module("go.etcd.io/etcd/client/v3"), proxy)
}

func TestReportReplacesOnlyItsBlock(t *testing.T) {
	of := func(figures ...float64) score { return score{figures: figures} }
	r := report{method: "Method.\n", series: []series{{mode: true, results: []result{
		{what: "A & B", peer: "P", ours: of(13579, 12345, 11111), theirs: of(500)},
		{what: "Size", peer: "P", ours: of(400), theirs: of(100), cost: "B", note: "Note."},
	}}}}
	dir := t.TempDir()
	file := filepath.Join(dir, "performance.md")
	check(t, os.WriteFile(file, []byte("before\n"+beginMark+"old\n"+endMark+"after\n"), 0o600))
	check(t, r.write(dir))
	want := "before\n" + beginMark + `![The ratios of the first table below](compare.svg)

| with TLS | Keyquorum | peer | peer's result | ratio |
|---|--:|---|--:|--:|
| A & B | 12,300/s ±10% | P | 500/s | **25** |
| Size | 400 B | P | 100 B | **0.25** |

Note.

Method.
` + endMark + "after\n"
	if got, _ := os.ReadFile(file); string(got) != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	plot, _ := os.ReadFile(filepath.Join(dir, "compare.svg"))
	for _, part := range []string{">A &amp; B<", ">25×<", ">0.25×<"} {
		if !strings.Contains(string(plot), part) {
			t.Errorf("the plot lacks %q:\n%s", part, plot)
		}
	}
	check(t, os.WriteFile(file, []byte("no marks\n"), 0o600))
	if r.write(dir) == nil {
		t.Error("a file without marks was accepted")
	}
}

func TestRepeatedTurnsDoNotCount(t *testing.T) {
	s := score{figures: sample{0, 0, 0}, dropped: []int{1, 2}}
	// The last value is that of a turn for a profile.
	if got, want := s.counted(sample{10, 11, 12, 13, 14, 15}), (sample{10, 13, 14}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
