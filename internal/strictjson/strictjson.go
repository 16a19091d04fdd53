// Package strictjson reads untrusted JSON (RFC 8259). It is as strict as I-JSON (RFC 7493): it refuses duplicate names,
// an escape that is half of a surrogate pair, and a number beyond ±MaxInteger. It also limits nesting.
package strictjson

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// MaxInteger is the largest integer that every JSON reader keeps exactly (RFC 7493, 2.2).
const MaxInteger = 1<<53 - 1

// Scanner reads one JSON text from start to end. Its methods skip white space, read one thing, and report whether it was there.
// After the first false, only Failure may be called.
type Scanner struct {
	text string
	pos  int
	// last is the offset of the name or value that was read last.
	last            int
	depth, maxDepth int
	// names has the names of all objects that are open.
	names []string
	// values counts the values that Struct has read.
	values int

	// What Failure returns.
	path, reason string
	failedAt     int

	entries, maxEntries int
}

// New returns a Scanner for text. Objects and arrays may be nested up to maxDepth.
func New(text string, maxDepth int) Scanner {
	return Scanner{text: text, maxDepth: maxDepth, names: make([]string, 0, maxLinearNames)}
}

// Fail says what is wrong with the name or value that was read last. It returns false.
func (s *Scanner) Fail(reason string) bool { return s.fail(s.last, reason) }

func (s *Scanner) fail(at int, reason string) bool {
	s.failedAt, s.reason = at, reason
	return false
}

// under puts a name in front of the path that Failure returns. It returns false.
func (s *Scanner) under(name string) bool {
	s.path = Member(name, s.path)
	return false
}

// Failure returns the path of the value at fault, as in "claims.list[2].n", and what is wrong with it, with its line and column
// (both from 1, in bytes). It never quotes a value.
func (s *Scanner) Failure() (path, reason string) {
	before := s.text[:s.failedAt]
	if reason = s.reason; len(before) == len(s.text) {
		reason = "the JSON ends too early"
	}
	line, column := strings.Count(before, "\n")+1, len(before)-strings.LastIndexByte(before, '\n')
	return s.path, fmt.Sprintf("%s (line %d, column %d)", reason, line, column)
}

// LimitEntries limits the entries of all objects and arrays together; 0 for no limit.
func (s *Scanner) LimitEntries(most int) { s.maxEntries = most }

// Peek returns the next byte, 0 at the end.
func (s *Scanner) Peek() byte {
	for ; s.pos < len(s.text); s.pos++ {
		if c := s.text[s.pos]; c != ' ' && c != '\n' && c != '\r' && c != '\t' {
			return c
		}
	}
	return 0
}

// End reports whether nothing follows.
func (s *Scanner) End() bool {
	s.Peek()
	return s.pos == len(s.text) || s.fail(s.pos, "something follows the JSON")
}

// Object reads an object. It calls member for each name, which has to read the value.
func (s *Scanner) Object(member func(name string) bool) bool {
	if s.Peek() != '{' {
		return s.fail(s.pos, "must be an object")
	}
	first := len(s.names)
	ok := s.elements('}', func(int) bool {
		name, ok := s.name(first)
		return ok && (member(name) || s.under(name))
	})
	names := s.names[first:]
	s.names = s.names[:first]
	return ok && s.distinct(names)
}

// name reads a name and the colon after it. The object's other names are those in s.names from first on.
func (s *Scanner) name(first int) (string, bool) {
	if s.Peek() != '"' {
		return "", s.fail(s.pos, "invalid JSON: a name in quotes is expected here")
	}
	start := s.pos
	name, ok := s.String()
	if !ok {
		return "", false
	}
	if others := s.names[first:]; len(others) < maxLinearNames && slices.Contains(others, name) {
		s.fail(start, twice)
		return "", s.under(name)
	}
	s.names = append(s.names, name)
	if s.Peek() != ':' {
		return "", s.fail(s.pos, "invalid JSON: a colon is expected here")
	}
	s.pos++
	s.last = start
	return name, true
}

const twice = "is given twice"

// Up to maxLinearNames names of an object are compared one by one. With more, sorting them is faster.
const maxLinearNames = 16

// distinct looks for duplicate names in an object with more than maxLinearNames of them.
func (s *Scanner) distinct(names []string) bool {
	if len(names) <= maxLinearNames {
		return true
	}
	slices.Sort(names)
	for i, name := range names[1:] {
		if name == names[i] {
			s.fail(s.pos-1, twice)
			return s.under(name)
		}
	}
	return true
}

// Array reads an array. It calls element for each value, which has to read it.
func (s *Scanner) Array(element func() bool) bool { return s.ArrayUpTo(0, element) }

// ArrayUpTo is Array with a limit on the elements; 0 for none.
func (s *Scanner) ArrayUpTo(most int, element func() bool) bool {
	if s.Peek() != '[' {
		return s.fail(s.pos, "must be a list")
	}
	return s.elements(']', func(i int) bool {
		if most > 0 && i == most {
			return s.fail(s.pos, "has more than "+strconv.Itoa(most)+" entries: send fewer")
		}
		ok := element()
		if !ok {
			s.path = Element(i, s.path)
		}
		return ok
	})
}

// elements reads an object or an array from its bracket on.
func (s *Scanner) elements(end byte, element func(i int) bool) bool {
	if s.depth == s.maxDepth {
		return s.fail(s.pos, "nested deeper than "+strconv.Itoa(s.maxDepth)+" levels")
	}
	s.depth++
	s.pos++
	if s.Peek() != end {
		for i := 0; ; i++ {
			if s.entries++; s.maxEntries > 0 && s.entries > s.maxEntries {
				return s.fail(s.pos, "the JSON has more than "+strconv.Itoa(s.maxEntries)+" entries: send fewer")
			}
			if !element(i) {
				return false
			}
			if s.Peek() != ',' {
				break
			}
			s.pos++
		}
	}
	if s.Peek() != end {
		return s.fail(s.pos, "invalid JSON: a comma or "+string(end)+" is expected here")
	}
	s.depth--
	s.pos++
	return true
}

// Value reads a value of any kind, and returns its text.
func (s *Scanner) Value() (text string, ok bool) {
	c := s.Peek()
	start := s.pos // which Peek has moved
	switch {
	case c == '{':
		ok = s.Object(func(string) bool { return s.skip() })
	case c == '[':
		ok = s.Array(s.skip)
	case c == '"':
		_, _, ok = s.quoted()
	case 'a' <= c && c <= 'z':
		ok = s.literal()
	default:
		_, ok = s.number()
	}
	s.last = start
	return s.text[start:s.pos], ok
}

func (s *Scanner) skip() bool {
	_, ok := s.Value()
	return ok
}

func (s *Scanner) literal() bool {
	for _, word := range [...]string{"true", "false", "null"} {
		if strings.HasPrefix(s.text[s.pos:], word) {
			s.pos += len(word)
			return true
		}
	}
	return s.fail(s.pos, "invalid JSON: a value is expected here")
}

func (s *Scanner) number() (float64, bool) {
	start := s.pos
	s.accept("-")
	ok := s.accept("0") || s.digits()
	if ok && s.accept(".") {
		ok = s.digits()
	}
	if ok && s.accept("eE") {
		s.accept("+-")
		ok = s.digits()
	}
	if !ok {
		return 0, s.fail(start, "invalid JSON: a value is expected here")
	}
	f, _ := strconv.ParseFloat(s.text[start:s.pos], 64) // infinite if it is out of range
	if f < -MaxInteger || f > MaxInteger {
		return 0, s.fail(start, "is a number out of range: send it as a string")
	}
	return f, true
}

// accept reads one byte if it is among those in set.
func (s *Scanner) accept(set string) bool {
	if s.pos == len(s.text) || strings.IndexByte(set, s.text[s.pos]) < 0 {
		return false
	}
	s.pos++
	return true
}

// digits reads one digit or more.
func (s *Scanner) digits() bool {
	start := s.pos
	for s.pos < len(s.text) && '0' <= s.text[s.pos] && s.text[s.pos] <= '9' {
		s.pos++
	}
	return s.pos > start
}
