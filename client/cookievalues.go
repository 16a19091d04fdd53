package client

import (
	"encoding/binary"
	"net/http"
	"net/textproto"
	"strings"
)

// fewCookies is far below the number of cookies at which net/http ignores them all.
const fewCookies = 64

// appendCookies appends the values of r.CookiesNamed(name), for a valid name. It is several times faster for the usual
// request, and leaves all others to net/http.
func appendCookies(values []string, r *http.Request, name string) []string {
	if plain, ok := appendPlainCookies(values, r.Header["Cookie"], name); ok {
		return plain
	}
	for _, cookie := range r.CookiesNamed(name) {
		values = append(values, cookie.Value)
	}
	return values
}

// appendPlainCookies returns false if there are many cookies, or one with the name is quoted or invalid.
func appendPlainCookies(values, lines []string, name string) ([]string, bool) {
	count := 0
	for _, rest := range lines {
		for more := true; more; {
			var pair string
			pair, rest, more = strings.Cut(rest, ";")
			key, value, _ := strings.Cut(textproto.TrimString(pair), "=")
			if count++; count > fewCookies {
				return nil, false
			}
			if textproto.TrimString(key) != name {
				continue
			}
			if !isPrintable([]byte(value)) || strings.Contains(value, `"`) || strings.Contains(value, `\`) {
				return nil, false
			}
			values = append(values, value)
		}
	}
	return values, true
}

// isPrintable reports whether all bytes are from ' ' to '~'. It tests eight at a time: any other byte gets its high bit
// set by subtracting ' ' or by adding 1.
func isPrintable(text []byte) bool {
	const ones = 0x0101010101010101
	var bits uint64
	for ; len(text) >= 8; text = text[8:] {
		word := binary.LittleEndian.Uint64(text)
		bits |= (word - ' '*ones) | (word + ones)
	}
	for _, c := range text {
		bits |= uint64((c - ' ') | (c + 1))
	}
	return bits&(0x80*ones) == 0
}
