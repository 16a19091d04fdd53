package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestTheDemoPrintsAllItsSteps(t *testing.T) {
	testkit.Full(t)
	t.Setenv("TMPDIR", t.TempDir())
	var out, errs bytes.Buffer
	if code := runWith(t.Context(), []string{"demo"}, nil, &out, &errs, noEnv); code != 0 {
		t.Fatalf("exit %d\n%s%s", code, out.String(), errs.String())
	}
	for _, evidence := range []string{
		"Three nodes, one cluster", "log in", "verifies, from its own memory", "rotates her key", "revoke",
		"The leader is killed", "comes back", "advances the nodes' clocks", "thief's access token: refused",
		"refused, SIGNATURE_INVALID", "refused, EXPIRED", "refused, KEY_NOT_FOUND", "works again after",
		"The refresh token: refused", "The laptop's proof again: refused", "A proof by another key: refused",
		"The copied access token: refused, EXPIRED", "The laptop's next token: valid",
	} {
		if !strings.Contains(out.String(), evidence) {
			t.Errorf("the output does not have %q", evidence)
		}
	}
	var pages []string
	for _, match := range regexp.MustCompile(`(?m)^ +(/\w+) +(.+)$`).FindAllStringSubmatch(out.String(), -1) {
		pages = append(pages, match[1]+" "+match[2])
	}
	if want := []string{
		"/orders 200 OK", "/admin 200 OK",
		"/orders 200 OK, marked as served in grace", "/admin 503 Service Unavailable",
		"/orders 200 OK", "/admin 200 OK",
	}; !slices.Equal(pages, want) {
		t.Errorf("before, during and after the outage, the pages are %q, want %q", pages, want)
	}
	if token := regexp.MustCompile(`(eyJ|kqr_)[A-Za-z0-9_-]{20,}`).FindString(out.String()); token != "" {
		t.Error("the output has a token")
	}
	if strings.Contains(out.String(), "\x1b[") {
		t.Error("the output has colours although it is not a terminal")
	}
	left, err := filepath.Glob(filepath.Join(os.TempDir(), "*"))
	if err != nil || len(left) > 0 {
		t.Errorf("the demo left %v behind (%v)", left, err)
	}
}

func TestADemoThatIsInterruptedCleansUpAndSaysSo(t *testing.T) {
	testkit.Full(t)
	t.Setenv("TMPDIR", t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	out := &stopper{after: "Ada and Bob log in", stop: cancel}
	var errs bytes.Buffer
	if code := runWith(ctx, []string{"demo"}, nil, out, &errs, noEnv); code == 0 {
		t.Error("exit 0, want an error")
	}
	if errs.Len() == 0 {
		t.Error("there is no message why it ended")
	}
	if left, err := filepath.Glob(filepath.Join(os.TempDir(), "*")); err != nil || len(left) > 0 {
		t.Errorf("the demo left %v behind (%v)", left, err)
	}
}

// stopper calls stop when a text has been printed.
type stopper struct {
	bytes.Buffer
	after string
	stop  func()
}

func (s *stopper) Write(b []byte) (int, error) {
	n, err := s.Buffer.Write(b)
	if strings.Contains(s.String(), s.after) {
		s.stop()
	}
	return n, err
}
