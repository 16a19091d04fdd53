package rules

import (
	"encoding/hex"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A path that is longer, or has more readings, is refused: checking it would take too long.
const maxPath, maxReadings = 2 << 10, 32

// readings returns the path of a URL, followed by all other paths that a proxy or an application could take it for.
// It returns none if raw is not a path or exceeds the limits.
func readings(raw string) []string {
	if !strings.HasPrefix(raw, "/") || len(raw) > maxPath {
		return nil
	}
	forms := []string{raw}
	for i := 0; i < len(forms); i++ {
		if isPlain(forms[i]) {
			continue
		}
		for _, change := range changes {
			if form := change(forms[i]); !slices.Contains(forms, form) {
				forms = append(forms, form)
			}
		}
		if len(forms) > maxReadings {
			return nil
		}
	}
	return forms
}

// isPlain is a quick test for usual paths, which none of the changes affects.
func isPlain(p string) bool {
	hasDot := false
	for i := 1; i < len(p); i++ {
		switch c := p[i]; {
		case c == '/' && (hasDot || i == len(p)-1), (c == '/' || c == '.') && p[i-1] == '/':
			return false
		case c == '.':
			hasDot = true
		case c != '/' && !isUnreserved(c):
			return false
		}
	}
	return true
}

// isUnreserved reports whether c is one of the characters that URLs never need to encode (RFC 3986, 2.3).
func isUnreserved(c byte) bool {
	return 'a' <= c|0x20 && c|0x20 <= 'z' || '0' <= c && c <= '9' || c == '-' || c == '.' || c == '_' || c == '~'
}

// changes are what proxies and applications do to the path of a URL before they look at it, each in its own order.
var changes = []func(string) string{
	decode,
	func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
	func(p string) string { return parameter.ReplaceAllString(p, "") },
	func(p string) string {
		if end := strings.IndexAny(p, "?#;\x00"); end > 0 {
			return p[:end]
		}
		return strings.TrimRight(p, " \t\n\v\f\r")
	},
	func(p string) string { return slashes.ReplaceAllString(p, "/") },
	func(p string) string { return prefix.ReplaceAllString(p, "/") },
	path.Clean,
	removeDots,
}

var (
	encodedByte = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)
	parameter   = regexp.MustCompile(`;[^/]*`)
	slashes     = regexp.MustCompile(`//+`)
	// Some take //x for a host, and /x.php for a script that gets the rest.
	prefix = regexp.MustCompile(`(?i)^(//+[^/]+|.*?\.php\d?)/`)
)

func decodeByte(encoded string) string {
	b, _ := hex.DecodeString(encoded[1:]) // the expression lets nothing else through
	return string(b)
}

// decode undoes percent-encoding. It keeps a % that encodes nothing.
func decode(text string) string {
	if !strings.Contains(text, "%") {
		return text
	}
	return encodedByte.ReplaceAllStringFunc(text, decodeByte)
}

// removeDots resolves . and .. as URL parsers do. Unlike path.Clean, they count empty segments and encoded dots.
func removeDots(p string) string {
	var kept []string
	for segment := range strings.SplitSeq(p[1:], "/") {
		switch decode(segment) {
		case ".":
		case "..":
			kept = kept[:max(0, len(kept)-1)]
		default:
			kept = append(kept, segment)
		}
	}
	return "/" + strings.Join(kept, "/")
}
