// Package duration parses durations as people write them, so that flags, settings and JSON requests agree.
package duration

import (
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

var (
	errForm    = errors.New("write it like 90s, 15m, 1h30m or 30d")
	errMonths  = errors.New("months and years have no fixed length: write 30d for days, or 30m for minutes")
	errTooLong = errors.New("it must be shorter than 292 years")
)

// term is a number and its unit, at the start of a text.
var term = regexp.MustCompile(`^([0-9.]+) ?(\pL+) ?`)

// Parse is time.ParseDuration with days of 24 hours and weeks. Units can be words, in any case, with spaces between
// the parts: "30d", "1 day 12 hours". "M" is refused, as it can mean months. Errors do not quote the text.
func Parse(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	text, negative := strings.CutPrefix(text, "-")
	var sum time.Duration
	for more := true; more; more = text != "" {
		parts := term.FindStringSubmatch(text)
		if parts == nil {
			return 0, errForm
		}
		unit, factor, err := goUnit(parts[2])
		if err != nil {
			return 0, err
		}
		d, err := time.ParseDuration(parts[1] + unit)
		if err != nil {
			return 0, errForm
		}
		if int64(d) > int64(math.MaxInt64-sum)/factor {
			return 0, errTooLong
		}
		sum += time.Duration(int64(d) * factor)
		text = text[len(parts[0]):]
	}
	if negative {
		return -sum, nil
	}
	return sum, nil
}

// goUnit returns a unit as a multiple of one that time.ParseDuration knows. An unknown unit is left to that to refuse.
func goUnit(name string) (unit string, factor int64, err error) {
	if name == "M" {
		return "", 0, errMonths
	}
	switch name = strings.ToLower(name); name {
	case "millisecond", "milliseconds":
		return "ms", 1, nil
	case "sec", "secs", "second", "seconds":
		return "s", 1, nil
	case "min", "mins", "minute", "minutes":
		return "m", 1, nil
	case "hr", "hrs", "hour", "hours":
		return "h", 1, nil
	case "d", "day", "days":
		return "h", 24, nil
	case "w", "week", "weeks":
		return "h", 7 * 24, nil
	case "mo", "month", "months", "y", "yr", "year", "years":
		return "", 0, errMonths
	}
	return name, 1, nil
}
