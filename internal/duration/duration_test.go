package duration_test

import (
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/duration"
)

func TestDurationsAreReadAsPeopleWriteThem(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "900s": 15 * time.Minute, "15 min": 15 * time.Minute, "1h 30m": 90 * time.Minute, "24H": day,
		"30d": 30 * day, " 30 Days\r\n": 30 * day, "2w": 14 * day, "1.5d": 36 * time.Hour, "0.1d": 144 * time.Minute,
		"1 day 12 hours": 36 * time.Hour, "-1d12h": -36 * time.Hour, "1d1ms": day + time.Millisecond,
	} {
		if got, err := duration.Parse(text); got != want || err != nil {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestAmbiguousDurationsAreRefused(t *testing.T) {
	for want, texts := range map[string][]string{
		"like 90s":  {"", "-", "30", "d", "1d12", "1,5d", "1.2.3d", "1 5m", "1d-1h", "01:30", "1e3s", "3 parsecs"},
		"months":    {"1M", "1mo", "1y", "1d 2 Months"},
		"292 years": {"106752d", "106751d24h", "30600w"},
	} {
		for _, text := range texts {
			if got, err := duration.Parse(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, %v; want an error with %q", text, got, err, want)
			}
		}
	}
}
