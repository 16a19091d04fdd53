package testkit

import (
	"testing"
	"time"
)

// Timeout is how long Await waits. It only ends tests that would hang, and is no statement about speed.
const Timeout = time.Minute

// Await waits until ok returns true, and fails the test after Timeout. It works in real and in virtual time.
func Await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !Within(Timeout, ok) {
		t.Fatalf("timed out after %s waiting for %s", Timeout, what)
	}
}

// Eventually repeats try until it succeeds, and fails the test with the last error after Timeout.
func Eventually(t testing.TB, try func() error) {
	t.Helper()
	var err error
	if !Within(Timeout, func() bool { err = try(); return err == nil }) {
		t.Fatalf("after %s: %v", Timeout, err)
	}
}

// Within waits until ok returns true, and reports whether that happened within the limit.
func Within(limit time.Duration, ok func() bool) bool { return Poll(10*time.Millisecond, limit, ok) }

// Poll is Within with another pause between two tries: a shorter one to measure a time, or a longer one if tries are costly.
func Poll(pause, limit time.Duration, ok func() bool) bool {
	for deadline := time.Now().Add(limit); !ok(); <-time.After(pause) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
