package fsm

import (
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// Entry is a log entry with the commands of one group commit.
type Entry struct {
	// Time is the cluster's time, to the millisecond. If the proposer did not know it, it is zero, and commands that need a time
	// are refused.
	Time     time.Time
	Commands []Command
}

// EncodeEntry returns the bytes of a log entry. It fails on what the format cannot hold, such as text that is not UTF-8.
// Command.Validate and Settings.Validate find all such faults, except two: a time before the Unix epoch or after the year
// 9999, and an entry without commands. The TTL of an Issue is rounded up to milliseconds.
func EncodeEntry(e Entry) ([]byte, error) {
	b, err := encode(make([]byte, 0, 192*len(e.Commands)), &e) // an Issue takes some 160 bytes
	if err == nil {
		_, err = DecodeEntry(b) // an entry that no node can decode would halt all of them
	}
	if err != nil {
		return nil, fmt.Errorf("encode entry: %w", err)
	}
	return b, nil
}

// DecodeEntry reads a log entry. It fails on everything that EncodeEntry would not have written: a newer format,
// unknown fields, fields given twice, padded numbers, missing parts. So no entry is accepted that
// nodes of different builds could read differently.
func DecodeEntry(b []byte) (Entry, error) {
	var e Entry
	if err := decode(b, &e); err != nil {
		return Entry{}, fmt.Errorf("decode entry: %w", err)
	}
	return e, nil
}

// format returns the lowest format that can hold the entry.
func (e *Entry) format() uint32 {
	format := Format
	for i := range e.Commands {
		format = max(format, EntryFormat(e.Commands[i]))
	}
	return uint32(format)
}

func (e *Entry) fields(c *codec) {
	format := e.format()
	if c.format(&format); c.err != nil {
		return
	}
	c.time(2, "time_ms", &e.Time)
	repeated(c, 3, "commands", &e.Commands)
	if len(e.Commands) == 0 {
		c.fail("it has no commands")
	}
	if c.reading && format != e.format() {
		c.fail("it names format %d, and its commands have format %d", format, e.format())
	}
}

func (c *codec) format(format *uint32) {
	if number(c, 1, "format", format, math.MaxUint32); c.err == nil {
		c.err = checkFormat(*format)
	}
}

// roundedDuration is for a duration that a caller has chosen.
func (c *codec) roundedDuration(n protowire.Number, name string, d *time.Duration) {
	rounded := roundUp(*d)
	if c.duration(n, name, &rounded); c.reading {
		*d = rounded
	}
}

// roundUp rounds to whole milliseconds, away from zero: no TTL must become 0, which means the default.
func roundUp(d time.Duration) time.Duration {
	const most = time.Duration(maxMillis) * time.Millisecond
	whole := d.Truncate(time.Millisecond)
	switch {
	case d > whole:
		whole = min(whole, most-time.Millisecond) + time.Millisecond
	case d < whole:
		whole = max(whole, time.Millisecond-most) - time.Millisecond
	}
	return whole
}
