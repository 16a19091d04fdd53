//go:build linux

package compare

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// errWrong marks an answer that no load on the machine excuses.
var errWrong = errors.New("wrong answer")

// call makes the call with a number, and checks its answer.
type call func(i int) error

// repeated returns a call that only fails with a wrong answer, or after failing for a minute.
func (c call) repeated() call {
	return func(i int) (err error) {
		done := func() bool {
			err = c(i)
			return err == nil || errors.Is(err, errWrong)
		}
		if !done() {
			testkit.Within(testkit.Timeout, done)
		}
		return err
	}
}

// unlimited is a number of calls, or a time, that is never reached.
const unlimited = math.MaxInt

// load is the work of one turn. It ends after a number of calls or a time, whichever is first.
type load struct {
	callers, calls int
	time           time.Duration
}

// run returns how many calls were made, at least one. No number is used twice.
func (l load) run(c call) (int, error) {
	var stop atomic.Bool
	defer time.AfterFunc(l.time, func() { stop.Store(true) }).Stop()
	var made atomic.Int64
	var callers errgroup.Group
	for first := range l.callers {
		callers.Go(func() error {
			var n int64 // a shared counter would cost as much as a cached verification
			for i := first; i < l.calls && (i == 0 || !stop.Load()); i += l.callers {
				if err := c(i); err != nil {
					stop.Store(true)
					return err
				}
				n++
			}
			made.Add(n)
			return nil
		})
	}
	err := callers.Wait()
	return int(made.Load()), err
}

// side prepares a turn, which is not timed, and returns its call.
type side func() call

func always(c call) side { return func() call { return c } }

// sample has a figure from each turn.
type sample []float64

func (s sample) median() float64 {
	sorted := slices.Sorted(slices.Values(s))
	return (sorted[(len(s)-1)/2] + sorted[len(s)/2]) / 2
}

// score is what one side has achieved.
type score struct {
	figures sample
	// allocations are those of the callers' process, for each call.
	allocations sample
	// processor has the microseconds of processor time for each call, by the names of site.processes.
	processor map[string]sample
	// dropped has the numbers of the side's turns that were repeated, and so do not count.
	dropped []int
}

// counted returns the values of the turns that count, of one value for each turn that the side took.
func (s score) counted(all sample) (kept sample) {
	for turn, value := range all[:len(s.figures)+len(s.dropped)] {
		if !slices.Contains(s.dropped, turn) {
			kept = append(kept, value)
		}
	}
	return kept
}

// busy lists the processes that have a share of at least 1% in the processor time.
func (s score) busy() string {
	var sum float64
	for _, times := range s.processor {
		sum += times.median()
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(s.processor)) {
		if used := s.processor[name].median(); used > sum/100 {
			parts = append(parts, name+" "+rounded(used, 3))
		}
	}
	return fmt.Sprintf("%s µs (%s), %.0f allocs", rounded(sum, 3), strings.Join(parts, ", "), s.allocations.median())
}

// peerTries is how often a peer's turn may be disturbed before the comparison gives up.
const peerTries = 10

// byTurns measures calls per second. Of several setups of the peer, the fastest counts.
func (s *site) byTurns(l load, ours side, peers ...side) (our, peer score) {
	sides := append([]side{ours}, peers...)
	scores := make([]score, len(sides))
	for turn := range *turns {
		for k := range sides {
			next := (turn + k) % len(sides) // no side is always first
			got := s.turn(l, sides[next]())
			for try := 1; next > 0 && got.disturbed() && !*patient; try++ {
				if try == peerTries {
					s.t.Fatalf("%s: Keyquorum's nodes were busy in %d turns of the peer: use an idle machine", s.row, try)
				}
				s.t.Logf("%s: the peer's turn is repeated, as Keyquorum's nodes were busy", s.row)
				scores[next].dropped = append(scores[next].dropped, turn+len(scores[next].dropped))
				got = s.turn(l, sides[next]())
			}
			scores[next].add(got)
		}
	}
	if *profiles != "" {
		s.profile(l, ours)
	}
	our, peer = scores[0], slices.MaxFunc(scores[1:], func(a, b score) int {
		return cmp.Compare(a.figures.median(), b.figures.median())
	})
	s.t.Logf("%s, for each call: Keyquorum %s; peer %s", s.row, our.busy(), peer.busy())
	return our, peer
}

// outcome is what one turn has measured. All but the rate are for each call.
type outcome struct {
	rate, allocations float64
	processor         map[string]float64
}

// disturbed reports whether Keyquorum's nodes used more than a fifth of a core, as for a snapshot. Idle, they use half of that.
func (o outcome) disturbed() bool {
	return (o.processor["leader"]+o.processor["followers"])*o.rate > 0.2e6
}

func (s *score) add(o outcome) {
	s.figures, s.allocations = append(s.figures, o.rate), append(s.allocations, o.allocations)
	if s.processor == nil {
		s.processor = map[string]sample{}
	}
	for name, used := range o.processor {
		s.processor[name] = append(s.processor[name], used)
	}
}

func (s *site) turn(l load, c call) outcome {
	runtime.GC() // no side collects the other's garbage
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	used, begun := s.processorTimes(), time.Now()
	made := float64(s.run(l, c))
	o := outcome{rate: made / time.Since(begun).Seconds(), processor: map[string]float64{}}
	for name, total := range s.processorTimes() {
		o.processor[name] = float64((total - used[name]).Microseconds()) / made
	}
	runtime.ReadMemStats(&after)
	o.allocations = float64(after.Mallocs-before.Mallocs) / made
	return o
}

func (s *site) processorTimes() map[string]time.Duration {
	times := map[string]time.Duration{}
	for name, pids := range s.processes {
		for _, pid := range pids {
			times[name] += e2e.ProcessorTime(s.t, pid)
		}
	}
	return times
}

// prepare makes a number of calls that are not measured, and repeats those that fail.
func (s *site) prepare(callers, calls int, c call) {
	_, err := load{callers, calls, unlimited}.run(c.repeated())
	check(s.t, err)
}

// warmUp makes calls for a part of a turn, so that connections are open and files have grown.
func (s *site) warmUp(callers int, calls ...call) {
	for _, c := range calls {
		_, err := load{callers, unlimited, *turnTime / 5}.run(c.repeated())
		check(s.t, err)
	}
}

// run fails the test at the first error.
func (s *site) run(l load, c call) int {
	if *patient {
		c = c.repeated()
	}
	made, err := l.run(c)
	check(s.t, err)
	return made
}

func (s *site) profile(l load, ours side) {
	check(s.t, os.MkdirAll(*profiles, 0o750))
	name := s.row
	if s.mode {
		name += "-tls"
	}
	file, err := os.Create(filepath.Join(*profiles, name+".pprof"))
	check(s.t, err)
	defer file.Close()
	check(s.t, pprof.StartCPUProfile(file))
	defer pprof.StopCPUProfile()
	for range *turns {
		s.run(l, ours())
	}
}
