package secret

import (
	"strings"
	"unicode"
)

// Unwrap removes what people accidentally copy with a token, an API token or a key id: white space, quotes, a byte
// order mark, "Bearer " and "Authorization: Bearer ". None of these can be part of the value.
func Unwrap(text string) string {
	text = strings.TrimFunc(text, isWrapping)
	if rest, ok := cutPrefixFold(text, "Authorization:"); ok {
		text = strings.TrimFunc(rest, isWrapping)
	}
	for {
		rest, ok := cutPrefixFold(text, "Bearer")
		bare := strings.TrimFunc(rest, isWrapping)
		if !ok || bare == rest {
			return text
		}
		text = bare
	}
}

func isWrapping(r rune) bool {
	return unicode.IsSpace(r) || strings.ContainsRune("\"'`“”‘’\ufeff\u200b", r)
}

func cutPrefixFold(text, prefix string) (rest string, ok bool) {
	if len(text) < len(prefix) || !strings.EqualFold(text[:len(prefix)], prefix) {
		return text, false
	}
	return text[len(prefix):], true
}
