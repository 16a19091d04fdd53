package main

import (
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client/clienttest"
)

func TestAnUnknownUserGetsTheAnswerOfAWrongPassword(t *testing.T) {
	t.Parallel()
	app := start(t, clienttest.New(t), io.Discard)
	b := newBrowser(t, chrome)
	unknown, wrong := b.logIn(app, "eve", "x"), b.logIn(app, "ada", "x")
	if unknown.StatusCode != wrong.StatusCode || strings.ReplaceAll(unknown.body, "eve", "ada") != wrong.body {
		t.Errorf("%s\n%s\nand\n%s\n%s", unknown.Status, unknown.body, wrong.Status, wrong.body)
	}
	if !strings.Contains(wrong.body, "The name or the password is wrong") {
		t.Errorf("it does not say so:\n%s", wrong.body)
	}
}

// A hash takes 19 MiB of memory, and so its time.
func TestAnUnknownUserCostsTheSameWork(t *testing.T) {
	for _, name := range []string{"ada", "eve"} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if demoUsers().check(name, "x") {
			t.Errorf("%s is let in", name)
		}
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took < 19<<20 {
			t.Errorf("%s: the check took %d bytes, which is no hash", name, took)
		}
	}
}
