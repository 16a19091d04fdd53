package gateway

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/client"
)

// Rule says what a request for some pages needs, and what the application gets to know about the user.
type Rule struct {
	// Host is the name for which the rule is, without a port; all names if it is empty.
	Host string
	// Path is the page for which the rule is, with all pages below it; all pages if it is empty.
	Path string
	// Audience is the one that the token must be for, and Cookie the name of the cookie that can have it. By default, they are the gateway's.
	Audience, Cookie string
	// Claims are values that the token must have. If a claim is a list, one of its items must be the value.
	Claims map[string]any
	// Headers maps header fields, whose names begin with X-Auth-, to the claims that they show.
	Headers map[string]string
}

var (
	headerName = regexp.MustCompile(`^(?i)x-auth-[a-z0-9-]+$`)
	hostName   = regexp.MustCompile(`^([a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\])?$`)
	pathName   = regexp.MustCompile(`^(/[A-Za-z0-9._~!$&'()+,=:@-]+)*$`)
)

// ParseRules reads rules in YAML, as in
//
//	rules:
//	  - path: /admin
//	    claims: {role: admin}
func ParseRules(text []byte) ([]Rule, error) {
	var file struct{ Rules []Rule }
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&file); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := d.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.New(`it has a second document: remove the line "---", and write all rules below one "rules:"`)
	}
	if len(file.Rules) == 0 {
		return nil, errors.New(`it has no rules: begin with "rules:" and a list below it`)
	}
	var faults []error
	for i := range file.Rules {
		r := &file.Rules[i]
		r.Path = strings.TrimRight(r.Path, "/")
		wrong := r.check()
		if slices.ContainsFunc(file.Rules[:i], func(o Rule) bool { return o.Host == r.Host && strings.EqualFold(o.Path, r.Path) }) {
			wrong = append(wrong, "there is another for the same host and path")
		}
		for _, fault := range wrong {
			faults = append(faults, fmt.Errorf("rule %d: %s", i+1, fault))
		}
	}
	return file.Rules, errors.Join(faults...)
}

func (r *Rule) check() (faults []string) {
	if !hostName.MatchString(r.Host) {
		faults = append(faults, fmt.Sprintf("host: %q must be one name in lower case, as browsers send it, without a port", r.Host))
	}
	if !pathName.MatchString(r.Path) || slices.ContainsFunc(readings(r.Path), func(form string) bool { return form != r.Path }) {
		faults = append(faults, fmt.Sprintf("path: %q must begin with /, and be written without *, //, dots, .php/, ; and what is encoded", r.Path))
	}
	for name, value := range r.Claims {
		if value == nil {
			faults = append(faults, fmt.Sprintf("claims: %s: name a value", name))
		}
	}
	for name, claim := range r.Headers {
		if canonical := http.CanonicalHeaderKey(name); !headerName.MatchString(name) || canonical == userHeader || canonical == sessionHeader {
			faults = append(faults, fmt.Sprintf("headers: %q must begin with X-Auth-, and not be %s or %s", name, userHeader, sessionHeader))
		}
		if claim == "" {
			faults = append(faults, fmt.Sprintf("headers: %s: name a claim", name))
		}
	}
	return faults
}

// rule is a Rule that is ready to be used.
type rule struct {
	Rule
	claims map[string]string // as JSON
}

// match returns all rules for a page, and the client that verifies its tokens. An application may read the path in another way than a proxy, so
// rules for what it could read count too. match returns no client if it depends on the reading, or if the path cannot be read.
func (g *Gateway) match(host, page string) (kq *client.Client, rules []*rule) {
	if len(g.rules) == 0 {
		return g.clients[[2]string{g.cfg.Client.Audience, g.cfg.Client.CookieName}], nil
	}
	for i, form := range readings(page) {
		of, more := g.rulesFor(host, form, i > 0)
		if i > 0 && g.clients[of] != kq {
			return nil, nil
		}
		kq = g.clients[of]
		for _, r := range more {
			if !slices.Contains(rules, r) {
				rules = append(rules, r)
			}
		}
	}
	return kq, rules
}

// rulesFor returns the rules for a page, and the audience and the name of the cookie of its tokens.
func (g *Gateway) rulesFor(host, page string, loosely bool) (of [2]string, rules []*rule) {
	of = [2]string{g.cfg.Client.Audience, g.cfg.Client.CookieName}
	for _, r := range g.rules { // those with the longest paths are last
		if (r.Host == "" || r.Host == host) && isBelow(page, r.Path, loosely) {
			of, rules = [2]string{cmp.Or(r.Audience, of[0]), cmp.Or(r.Cookie, of[1])}, append(rules, r)
		}
	}
	return of, rules
}

// isBelow reports whether a page is the one at a path, or below it. If loosely is set, case does not matter, and neither does an ending such as
// .json.
func isBelow(page, path string, loosely bool) bool {
	if len(page) < len(path) || page[:len(path)] != path && !(loosely && strings.EqualFold(page[:len(path)], path)) {
		return false
	}
	rest := page[len(path):]
	return rest == "" || rest[0] == '/' || loosely && rest[0] == '.'
}

// changes are what proxies and applications do to the path of a URL before they look at it, each in its own order.
var changes = []func(string) string{
	func(p string) string { return encodedByte.ReplaceAllStringFunc(p, decodeByte) },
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
}

var (
	encodedByte = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)
	parameter   = regexp.MustCompile(`;[^/]*`)
	slashes     = regexp.MustCompile(`//+`)
	prefix      = regexp.MustCompile(`(?i)^(//+[^/]+|.*?\.php\d?)/`) // some take //x for a host, and /x.php for a script that gets the rest
)

func decodeByte(encoded string) string {
	b, _ := hex.DecodeString(encoded[1:]) // the expression lets nothing else through
	return string(b)
}

// A path that is longer, or can be read in more ways, is refused: looking at it takes too much time.
const maxPath, maxReadings = 2 << 10, 32

// readings returns the path of a URL as it is, and then all ways in which proxies and applications can read it. It returns none for what is not a
// path, or takes too much time.
func readings(raw string) []string {
	if !strings.HasPrefix(raw, "/") || len(raw) > maxPath {
		return nil
	}
	forms := []string{raw}
	for i := 0; i < len(forms); i++ {
		for _, change := range changes {
			if form := change(forms[i]); !slices.Contains(forms, form) {
				forms = append(forms, form)
			}
		}
		if len(forms) > maxReadings {
			return nil
		}
	}
	return append([]string{raw}, forms...)
}

// hostOf returns the name in a Host header, in the form that rules have. Some proxies ignore all that follows the name.
func hostOf(header string) string {
	end := strings.IndexByte(header, ':')
	if strings.HasPrefix(header, "[") {
		end = strings.IndexByte(header, ']') + 1
	}
	if end > 0 {
		header = header[:end]
	}
	return strings.ToLower(strings.TrimRight(header, "."))
}

// has reports whether a claim is a value, which is given as JSON, or a list with it.
func has(claim any, value string) bool {
	list, ok := claim.([]any)
	return asJSON(claim) == value || ok && slices.ContainsFunc(list, func(item any) bool { return asJSON(item) == value })
}

func asJSON(v any) string {
	text, _ := json.Marshal(v) // it comes from JSON or YAML
	return string(text)
}
