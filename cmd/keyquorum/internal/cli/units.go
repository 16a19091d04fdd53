package cli

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/duration"
)

// ParseBool accepts true, yes, on and 1, and their opposites, in any case.
func ParseBool(text string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, fmt.Errorf("%q is neither true nor false", text)
}

// ParseDuration returns the duration that a user has typed.
func ParseDuration(text string) (time.Duration, error) {
	d, err := duration.Parse(text)
	if err != nil {
		err = fmt.Errorf("%q is not a duration: %w", text, err)
	}
	return d, err
}

func parseCount(text string, bits int) (uint64, error) { return strconv.ParseUint(text, 10, bits) }

var sizeWithUnit = regexp.MustCompile(`^(\d+) *(\pL+)$`)

// sizeUnits omits K, M and G, which are binary in Docker and decimal in Kubernetes.
var sizeUnits = map[string]uint64{
	"b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30,
}

func parseSize(text string, bits int) (uint64, error) {
	part := sizeWithUnit.FindStringSubmatch(text)
	if part == nil {
		return parseCount(text, bits)
	}
	n, err := parseCount(part[1], bits)
	unit := sizeUnits[strings.ToLower(part[2])]
	if unit == 0 || n > math.MaxUint64>>(64-bits)/unit {
		return 0, strconv.ErrRange
	}
	return n * unit, err
}

// ParseInstant accepts a date, which begins at 0:00 UTC, or a time with its zone as in RFC 3339.
func ParseInstant(text string) (time.Time, bool) {
	text = strings.Replace(strings.ToUpper(text), " ", "T", 1)
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}

// zeros are the parts of a duration such as 15m0s that say nothing.
var zeros = regexp.MustCompile(`([hm])(0m)?0s$`)

// FormatDuration returns a duration as people type it, such as 15m.
func FormatDuration(d *durationpb.Duration) string {
	return zeros.ReplaceAllString(d.AsDuration().String(), "$1")
}

// WireDuration converts the value of an optional flag for a request.
func WireDuration(d *time.Duration) *durationpb.Duration {
	if d == nil {
		return nil
	}
	return durationpb.New(*d)
}

// Milliseconds formats a measured duration to the millisecond. It returns "" for nil.
func Milliseconds(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return d.AsDuration().Round(time.Millisecond).String()
}
