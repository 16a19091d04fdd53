package testkit

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// go test runs several packages at once. Raft in real time holds elections if it gets no processor for a moment, and a
// search uses every processor. So a package of either kind says so in TestMain, and the two kinds take turns.

// RealTime runs the tests of a package that has nodes in real time, once no search is running. Call it from TestMain.
func RealTime(m *testing.M) int {
	// These tests mostly wait, so more of them fit side by side than there are processors: most at the level quick,
	// whose tests cause little load. -parallel overrides this.
	if err := flag.Set("test.parallel", ByLevel("16", "6", "6")); err != nil {
		panic(err)
	}
	return takeTurn(m, "real-time", "search")
}

// Search runs the tests of a package that is bound by the processor, such as a model or a simulation in virtual time,
// once no package in real time is running. Call it from TestMain.
//
// At the level quick it does not wait: the search is then no heavier than the compiler that runs beside any test.
func Search(m *testing.M) int {
	if Quick() {
		return m.Run()
	}
	return takeTurn(m, "search", "real-time")
}

// inTurn is set for the processes that a test starts. They run in its turn, and must not wait for the next.
const inTurn = "GO_TEST_IN_TURN"

func takeTurn(m *testing.M, own, other string) int {
	if os.Getenv(inTurn) == "" {
		turn, err := awaitTurn(own, other)
		if err != nil {
			fmt.Fprintln(os.Stderr, "wait for the other tests:", err)
			return 1
		}
		defer turn.Close()
		_ = os.Setenv(inTurn, own) // the name is valid
	}
	return m.Run()
}

// awaitTurn waits until no process holds the lock named other, and returns a share of the lock named own. The queue
// admits one process at a time, so neither kind can keep the other waiting by starting more processes.
func awaitTurn(own, other string) (*os.File, error) {
	queue, err := lock(min(own, other)+"-queue", exclusive)
	if err != nil {
		return nil, err
	}
	defer queue.Close()
	others, err := lock(other, exclusive)
	if err != nil {
		return nil, err
	}
	defer others.Close()
	return lock(own, shared)
}

// Alone calls f once no other test process of this checkout is in a call of the same name.
func Alone(t testing.TB, name string, f func()) {
	t.Helper()
	held, err := lock(name, exclusive)
	if err != nil {
		t.Fatalf("lock %s: %v", name, err)
	}
	defer held.Close()
	f()
}

type lockMode bool

const shared, exclusive lockMode = false, true

// lock waits for a lock among the test processes of this checkout. Closing the file releases it.
func lock(name string, mode lockMode) (*os.File, error) {
	dir, err := sharedDir()
	if err != nil {
		return nil, err
	}
	f, err := os.Create(filepath.Join(dir, name+".lock"))
	if err != nil {
		return nil, err
	}
	return f, flock(f, mode)
}
