package plainfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"unicode/utf16"
	"unicode/utf8"
)

var (
	errUTF16 = errors.New("the text is UTF-16, but is damaged or cut off: save it as UTF-8")
	errUTF32 = errors.New("the text is UTF-32: save it as UTF-8")
)

// TrimBOM returns b without a leading UTF-8 byte order mark, which editors on Windows write.
func TrimBOM(b []byte) []byte { return bytes.TrimPrefix(b, []byte("\ufeff")) }

// Text returns text that a person has saved, without its byte order mark. UTF-16, which Windows PowerShell writes, is
// converted to UTF-8 in a new slice. Other text is neither copied nor validated. Errors quote nothing of b.
func Text(b []byte) ([]byte, error) {
	if bytes.HasPrefix(b, []byte("\xff\xfe\x00\x00")) || bytes.HasPrefix(b, []byte("\x00\x00\xfe\xff")) {
		return nil, errUTF32
	}
	order := utf16Order(b)
	if order == nil {
		return TrimBOM(b), nil
	}
	if len(b)%2 != 0 {
		return nil, errUTF16
	}
	text := make([]byte, 0, len(b)/2*3) // it never grows, which would leave a copy of a secret behind
	for ; len(b) > 0; b = b[2:] {
		r := rune(order.Uint16(b))
		if utf16.IsSurrogate(r) {
			var low rune
			if b = b[2:]; len(b) > 0 {
				low = rune(order.Uint16(b))
			}
			if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
				clear(text)
				return nil, errUTF16
			}
		}
		text = utf8.AppendRune(text, r)
	}
	return TrimBOM(text), nil
}

// utf16Order returns the byte order of UTF-16 that starts with a byte order mark or two ASCII characters, or else nil.
func utf16Order(b []byte) binary.ByteOrder {
	ascii := func(unit uint16) bool { return 0 < unit && unit < utf8.RuneSelf }
	for _, order := range [...]binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		marked := len(b) >= 2 && order.Uint16(b) == '\ufeff'
		if marked || len(b) >= 4 && ascii(order.Uint16(b)) && ascii(order.Uint16(b[2:])) {
			return order
		}
	}
	return nil
}
