package testkit

import (
	"regexp"
	"strings"
	"sync"
	"testing"
)

// Log collects what a logger or a process writes, while the test reads it. The zero value is ready to use.
type Log struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Await waits until the log matches a regular expression, and returns the match followed by its groups.
func (l *Log) Await(t testing.TB, pattern string) (match []string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	if !Within(Timeout, func() bool { match = wanted.FindStringSubmatch(l.String()); return match != nil }) {
		t.Fatalf("timed out after %s waiting for %q in:\n%s", Timeout, pattern, l)
	}
	return match
}

// Contains checks that text contains each of the parts.
func Contains(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is not in\n%s", part, text)
		}
	}
}
