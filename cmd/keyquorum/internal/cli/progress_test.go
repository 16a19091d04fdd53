package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressReportsOnlyLongWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		p := StartProgress(&Session{Err: &Printer{w: &stderr}}, "Opening")
		time.Sleep(time.Second)
		p.Step("Reading")
		_, _ = p.Write(make([]byte, 3<<20))
		time.Sleep(2 * time.Second)
		p.Step("Waiting")
		time.Sleep(2 * time.Second)
		p.Stop()
		if got, want := stderr.String(), "Reading: 3 MiB (2s)\nWaiting (4s)\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
