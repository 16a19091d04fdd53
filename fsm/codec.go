package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// message is a type that is kept in the log or in a snapshot. Its method fields lists the fields of the message in
// log.proto, in ascending order. It serves both writing and reading, and changes the value only when reading.
type message interface{ fields(c *codec) }

// codec writes messages in protobuf's wire format, or reads them. Each value has exactly one encoding, on every node and in
// every build, which protobuf's own encoders do not promise: fields are in ascending order, each once, without those that
// have their default value, and with numbers in their shortest form. Everything else is an error.
type codec struct {
	b       []byte // what was written, or what is still to be read
	reading bool
	// explicit is set for a field that can be absent: its default value is written too.
	explicit bool
	err      error // the first
}

// encode appends m to b.
func encode(b []byte, m message) ([]byte, error) {
	c := codec{b: b}
	m.fields(&c)
	return c.b, c.err
}

// decode reads all of b into m, which must be zero. It keeps nothing of b.
func decode(b []byte, m message) error {
	c := codec{b: b, reading: true}
	m.fields(&c)
	c.end()
	return c.err
}

func (c *codec) fail(format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf(format, args...)
	}
}

func (c *codec) end() {
	if len(c.b) > 0 {
		c.fail("it has unknown fields, or fields that are not in their canonical order or form")
	}
}

// has reports whether the field to read next is n.
func (c *codec) has(n protowire.Number) bool {
	if c.err != nil || len(c.b) == 0 {
		return false
	}
	next, _, size := protowire.ConsumeTag(c.b)
	return next == n && size == protowire.SizeTag(n)
}

// tag reads the tag of field n, and reports whether it was there.
func (c *codec) tag(n protowire.Number, typ protowire.Type) bool {
	if !c.has(n) || protowire.Type(c.b[0]&7) != typ {
		return false
	}
	c.b = c.b[protowire.SizeTag(n):]
	return true
}

// read consumes a value of the given size. It fails unless that is the canonical size, want.
func (c *codec) read(name string, size, want int, isDefault bool) bool {
	if size != want || isDefault && !c.explicit {
		c.fail("%s is malformed", name)
		return false
	}
	c.b = c.b[size:]
	return true
}

// varint writes v, or returns what it reads: 0 if the field is absent.
func (c *codec) varint(n protowire.Number, name string, v uint64) uint64 {
	if !c.reading {
		if v != 0 || c.explicit {
			c.b = protowire.AppendVarint(protowire.AppendTag(c.b, n, protowire.VarintType), v)
		}
		return v
	}
	if !c.tag(n, protowire.VarintType) {
		return 0
	}
	v, size := protowire.ConsumeVarint(c.b)
	if !c.read(name, size, protowire.SizeVarint(v), v == 0) {
		return 0
	}
	return v
}

// number is for a whole number from 0 to most.
func number[T ~int | ~int64 | ~uint8 | ~uint32 | ~uint64](c *codec, n protowire.Number, name string, v *T, most uint64) {
	x := c.varint(n, name, uint64(*v))
	if x > most {
		c.fail("%s is out of range: %d", name, x)
	} else if c.reading {
		*v = T(x)
	}
}

func (c *codec) count(n protowire.Number, name string, v *int) { number(c, n, name, v, math.MaxInt32) }

func (c *codec) bool(n protowire.Number, name string, v *bool) {
	var x uint8
	if *v {
		x = 1
	}
	number(c, n, name, &x, 1)
	if c.reading {
		*v = x == 1
	}
}

func (c *codec) mode(n protowire.Number, name string, m *Mode) {
	number(c, n, name, m, uint64(Strict))
	if *m == 0 {
		c.fail("%s is not set", name)
	}
}

// maxMillis is the longest time.Duration.
const maxMillis = math.MaxInt64 / int64(time.Millisecond)

// duration is for whole milliseconds, which can be negative.
func (c *codec) duration(n protowire.Number, name string, d *time.Duration) {
	if *d%time.Millisecond != 0 {
		c.fail("%s is not in whole milliseconds: %v", name, *d)
	}
	ms := int64(c.varint(n, name, uint64(d.Milliseconds())))
	if ms < -maxMillis || ms > maxMillis {
		c.fail("%s is out of range: %d", name, ms)
	} else if c.reading {
		*d = time.Duration(ms) * time.Millisecond
	}
}

// maxTime is the end of the year 9999 in milliseconds since the Unix epoch: the latest time that RFC 3339 can
// write, and early enough for every sum of times to fit.
const maxTime = 253402300799999

// time is for a time after the Unix epoch, kept to the millisecond, or the zero time.
func (c *codec) time(n protowire.Number, name string, t *time.Time) {
	ms := int64(0)
	if !c.reading && !t.IsZero() {
		if ms = t.UnixMilli(); ms <= 0 {
			c.fail("%s is out of range: %v", name, *t)
		}
	}
	number(c, n, name, &ms, maxTime)
	if c.reading {
		*t = millis(ms)
	}
	if c.explicit && t.IsZero() {
		c.fail("%s is 0", name)
	}
}

// millis returns the zero time for 0.
func millis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

func (c *codec) fixed64(n protowire.Number, name string, v *uint64) {
	if !c.reading {
		if *v != 0 {
			c.b = protowire.AppendFixed64(protowire.AppendTag(c.b, n, protowire.Fixed64Type), *v)
		}
		return
	}
	if c.tag(n, protowire.Fixed64Type) {
		x, size := protowire.ConsumeFixed64(c.b)
		if c.read(name, size, 8, x == 0) {
			*v = x
		}
	}
}

// content returns the content of a field with a length, which is a part of what is read.
func (c *codec) content(n protowire.Number, name string) (b []byte, ok bool) {
	if !c.tag(n, protowire.BytesType) {
		return nil, false
	}
	b, size := protowire.ConsumeBytes(c.b)
	return b, c.read(name, size, protowire.SizeBytes(len(b)), false)
}

func (c *codec) bytes(n protowire.Number, name string, v *[]byte) {
	if !c.reading {
		if len(*v) > 0 {
			c.b = protowire.AppendBytes(protowire.AppendTag(c.b, n, protowire.BytesType), *v)
		}
		return
	}
	if b, ok := c.content(n, name); ok {
		if len(b) == 0 {
			c.fail("%s is empty", name)
		}
		*v = bytes.Clone(b)
	}
}

func (c *codec) text(n protowire.Number, name string, s *string) {
	if !c.reading {
		if *s != "" || c.explicit {
			c.b = protowire.AppendString(protowire.AppendTag(c.b, n, protowire.BytesType), *s)
		}
	} else if b, ok := c.content(n, name); ok {
		if len(b) == 0 && !c.explicit {
			c.fail("%s is empty", name)
		}
		*s = string(b)
	}
	if !utf8.ValidString(*s) {
		c.fail("%s is not valid UTF-8", name)
	}
}

func (c *codec) texts(n protowire.Number, name string, all *[]string) {
	c.explicit = true
	grow(c, n, all)
	for i := range *all {
		c.text(n, name, &(*all)[i])
	}
	c.explicit = false
}

// grow allocates a list for the occurrences of field n that come next.
func grow[T any](c *codec, n protowire.Number, all *[]T) {
	if !c.reading || !c.has(n) {
		return
	}
	count := 0
	for b := c.b; ; count++ {
		next, _, size := protowire.ConsumeField(b)
		if next != n || size < 0 {
			break
		}
		b = b[size:]
	}
	*all = make([]T, count)
}

// message is for a message that has to be there.
func (c *codec) message(n protowire.Number, name string, m message) {
	if !c.reading {
		c.b = protowire.AppendTag(c.b, n, protowire.BytesType)
		start := len(c.b)
		m.fields(c)
		var size [binary.MaxVarintLen64]byte
		c.b = slices.Insert(c.b, start, protowire.AppendVarint(size[:0], uint64(len(c.b)-start))...)
		return
	}
	b, ok := c.content(n, name)
	if !ok {
		c.fail("%s is missing", name)
		return
	}
	rest := c.b
	c.b = b
	m.fields(c)
	c.end()
	c.b = rest
}

// pointer is the constraint for a *T that is a message.
type pointer[T any] interface {
	*T
	message
}

// nonzero is for a message that is absent if it is zero.
func nonzero[T comparable, P pointer[T]](c *codec, n protowire.Number, name string, v *T) {
	var zero T
	if c.reading && c.has(n) || *v != zero {
		c.message(n, name, P(v))
		if *v == zero {
			c.fail("%s is empty", name)
		}
	}
}

// optional is for a message that is absent if *v is nil.
func optional[T any, P pointer[T]](c *codec, n protowire.Number, name string, v **T) {
	if c.reading && c.has(n) {
		*v = new(T)
	}
	if *v != nil {
		c.message(n, name, P(*v))
	}
}

// optionalField is for any other field that is absent if *v is nil.
func optionalField[T any](c *codec, n protowire.Number, name string, v **T, field func(*codec, protowire.Number, string, *T)) {
	if c.reading && c.has(n) {
		*v = new(T)
	}
	if *v != nil {
		c.explicit = true
		field(c, n, name, *v)
		c.explicit = false
	}
}

// repeated is for a list of messages. An error names the list and the item.
func repeated[T any, P pointer[T]](c *codec, n protowire.Number, name string, all *[]T) {
	grow(c, n, all)
	for i := range *all {
		before := c.err
		if c.message(n, name, P(&(*all)[i])); before == nil && c.err != nil {
			c.err = fmt.Errorf("%s[%d]: %w", name, i, c.err)
			return
		}
	}
}

// ErrNewerFormat means that an entry or a snapshot was written by a newer build, in a format that this build cannot read.
var ErrNewerFormat = errors.New("written in a newer format: this build is too old for it")

// checkFormat refuses a format that this build cannot read.
func checkFormat(format uint32) error {
	switch {
	case format == 0:
		return errors.New("it names no format")
	case format > NewestFormat:
		return fmt.Errorf("%w (it has format %d, and this build reads formats up to %d)",
			ErrNewerFormat, format, NewestFormat)
	}
	return nil
}
