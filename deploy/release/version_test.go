package main

import (
	"testing"
	"time"
)

func TestPackageVersion(t *testing.T) {
	committed := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for described, want := range map[string]string{
		"abc1234":                 "0.0.0+20260102030405.abc1234",
		"1234567-dirty":           "0.0.0+20260102030405.1234567.dirty",
		"v0.1.0-rc.1":             "0.1.0~rc.1",
		"v0.1.0-rc-1-12-gabc1234": "0.1.0~rc.1+12.gabc1234",
		"v0.1.0":                  "0.1.0",
		"0.1.0-dirty":             "0.1.0+dirty",
		"v0.1.0-3-gabc1234-dirty": "0.1.0+3.gabc1234.dirty",
	} {
		version, err := parseVersion(described)
		if got := packageVersion(version, committed); err != nil || got != want {
			t.Errorf("%s becomes %s, %v; want %s", described, got, err, want)
		}
	}
}

func TestUnusableVersionsAreRefused(t *testing.T) {
	for _, text := range []string{"", "v", "release/1", "1.0 beta", "1.0.0+build", "1..0"} {
		if _, err := parseVersion(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
