package strictjson

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// String reads a string. The result is a part of the text, unless there are escapes in it.
func (s *Scanner) String() (string, bool) {
	raw, escapes, ok := s.quoted()
	if !ok || !escapes {
		return raw, ok
	}
	var out strings.Builder
	out.Grow(len(raw))
	for {
		i := strings.IndexByte(raw, '\\')
		if i < 0 {
			out.WriteString(raw)
			return out.String(), true
		}
		out.WriteString(raw[:i])
		r, n := escape(raw[i:])
		out.WriteRune(r)
		raw = raw[i+n:]
	}
}

// quoted reads a string. It returns what is between the quotes, and whether there are escapes in it.
func (s *Scanner) quoted() (raw string, escapes, ok bool) {
	if s.Peek() != '"' {
		return "", false, s.fail(s.pos, "must be a string")
	}
	start := s.pos + 1
	for i := start; i < len(s.text); i++ {
		switch c := s.text[i]; {
		case c == '"':
			s.pos = i + 1
			raw = s.text[start:i]
			return raw, escapes, utf8.ValidString(raw) || s.fail(start-1, "is not valid UTF-8")
		case c < ' ':
			return "", false, s.fail(i, "invalid JSON: a control character in a string")
		case c == '\\':
			_, n := escape(s.text[i:])
			if n == 0 {
				return "", false, s.fail(i, "has an escape that stands for no character")
			}
			escapes = true
			i += n - 1
		}
	}
	return "", false, s.fail(len(s.text), "")
}

// escape returns the character that the escape at the start of t stands for, and the escape's length; 0 if it is not valid.
func escape(t string) (r rune, length int) {
	if len(t) < 2 {
		return 0, 0
	}
	if i := strings.IndexByte(`"\/bfnrt`, t[1]); i >= 0 {
		return rune("\"\\/\b\f\n\r\t"[i]), 2
	}
	r, ok := hexEscape(t)
	switch {
	case !ok:
		return 0, 0
	case !utf16.IsSurrogate(r):
		return r, 6
	}
	low, _ := hexEscape(t[6:])
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}

// hexEscape reads an escape of the form \u0041.
func hexEscape(t string) (rune, bool) {
	if len(t) < 6 || t[:2] != `\u` {
		return 0, false
	}
	n, err := strconv.ParseUint(t[2:6], 16, 16)
	return rune(n), err == nil
}

// IsPlain reports whether encoding/json writes s between quotes as it is, whatever its options. It returns
// false for anything but ASCII.
func IsPlain(s string) bool {
	for i := range len(s) {
		if !plain[s[i]] {
			return false
		}
	}
	return true
}

var plain = func() (is [256]bool) {
	for c := ' '; c <= '~'; c++ {
		is[c] = !strings.ContainsRune(`"\<>&`, c)
	}
	return is
}()
