package rules

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/internal/identity"
)

// parser turns YAML into rules and collects all faults. Its methods take "at", the place that messages name.
type parser struct {
	rules    []*Rule
	faults   []error
	warnings []string
}

func (p *parser) fault(at, format string, args ...any) {
	p.faults = append(p.faults, errors.New(at+": "+fmt.Sprintf(format, args...)))
}

func (p *parser) warn(at, text string) { p.warnings = append(p.warnings, at+": "+text) }

const beginWithRules = `begin with "rules:" and a list below it`

func (p *parser) file(f File) {
	root, err := document(f.Text)
	if err != nil {
		p.fault(f.Name, "%v", err)
		return
	}
	before := len(p.rules)
	for key, list := range p.fields(f.Name, root) {
		if key != "rules" {
			p.fault(f.Name, "unknown key %q: "+beginWithRules, key)
		} else if list.Kind == yaml.SequenceNode {
			for i, n := range list.Content {
				p.rule(&Rule{Name: fmt.Sprintf("%s:%d: rule %d", f.Name, n.Line, i+1), file: f.Name}, resolved(n))
			}
		}
	}
	if len(p.rules) == before {
		p.fault(f.Name, "it has no rules: "+beginWithRules)
	}
}

// document returns the root of the only YAML document in text.
func document(text []byte) (*yaml.Node, error) {
	var doc yaml.Node
	d := yaml.NewDecoder(bytes.NewReader(text))
	if err := d.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, errors.New("it has no rules: " + beginWithRules)
	} else if err != nil {
		return nil, fmt.Errorf("%w (%s)", err, syntaxHint(text))
	}
	if err := d.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.New(`it has a second document: remove "---", and write all rules below one "rules:"`)
	}
	return doc.Content[0], doc.Decode(new(any)) // finds repeated keys, and aliases that never end
}

// syntaxHint names a likely cause of a YAML syntax error.
func syntaxHint(text []byte) string {
	switch {
	case bytes.Contains(text, []byte("```")):
		return "remove the lines with ```"
	case bytes.ContainsRune(text, '\u00a0'):
		return "replace the non-breaking spaces with spaces"
	}
	return "indent with spaces, not tabs, and put values with {, * or : in quotes"
}

func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.ShortTag() == "!!null" }

// fields returns the entries of a mapping, sorted by key.
func (p *parser) fields(at string, n *yaml.Node) iter.Seq2[string, *yaml.Node] {
	var all map[string]yaml.Node
	if n.Kind != yaml.MappingNode || n.Decode(&all) != nil {
		p.fault(at, `must have entries like "name: value"`)
		return func(func(string, *yaml.Node) bool) {}
	}
	for entry := range slices.Chunk(n.Content, 2) {
		if isNull(entry[0]) { // Decode has dropped it
			p.fault(at, "put the name %q in quotes", entry[0].Value)
		}
	}
	return func(yield func(string, *yaml.Node) bool) {
		for _, key := range slices.Sorted(maps.Keys(all)) {
			if !yield(key, resolved(new(all[key]))) {
				return
			}
		}
	}
}

// items returns the items of a list. A single value is a list of one.
func (p *parser) items(at string, n *yaml.Node) (items []*yaml.Node) {
	if n.Kind != yaml.SequenceNode {
		return []*yaml.Node{n}
	}
	if len(n.Content) == 0 {
		p.fault(at, "the list is empty: name a value")
	}
	for _, item := range n.Content {
		items = append(items, resolved(item))
	}
	return items
}

// text returns a single value as it is written; empty for null.
func (p *parser) text(at string, n *yaml.Node) string {
	switch {
	case n.Kind != yaml.ScalarNode:
		p.fault(at, "takes one value, not a list or a mapping")
	case !strings.HasPrefix(n.ShortTag(), "!!"):
		p.fault(at, "%q is a YAML tag, and rules have no negation: if it is text, put it in quotes", n.Tag)
	case !isNull(n):
		return n.Value
	}
	return ""
}

func (p *parser) boolean(at string, n *yaml.Node) (value bool) {
	if n.Decode(&value) != nil {
		p.fault(at, "must be true or false, without quotes")
	}
	return value
}

func (p *parser) rule(r *Rule, n *yaml.Node) {
	r.number = len(p.rules)
	p.rules = append(p.rules, r)
	for key, value := range p.fields(r.Name, n) {
		p.field(r, key, value)
	}
	switch {
	case r.Exact && r.Path == "":
		p.fault(r.Name, "exact: needs a path")
	case !r.Access.IsOpen():
		if len(r.Claims) > 0 || r.Demand != (Demand{}) || r.Realm == (Realm{}) && len(r.Headers) == 0 && r.Grace == "" {
			r.Access = Required
		}
	case len(r.Claims) > 0:
		p.fault(r.Name, "claims: guests have none: remove them, or access: %s", r.Access)
	case r.Recent > 0:
		p.fault(r.Name, "recent: guests have not logged in: remove it, or access: %s", r.Access)
	case r.Bound:
		p.fault(r.Name, "bound: guests have no session: remove it, or access: %s", r.Access)
	case r.Access == Public && len(r.Headers) > 0:
		p.fault(r.Name, "headers: they would always be empty, because public pages do not check the token: use access: optional")
	case r.Host == "" && r.Path == "":
		p.fault(r.Name, "access: name the host or path that needs no login, or write path: / for all pages")
	case slices.Equal(r.Methods, []string{http.MethodOptions}):
		p.fault(r.Name, "methods: an application may serve the page for OPTIONS too: use --cors-origin for preflights")
	}
}

var (
	headerName = regexp.MustCompile(`^X-Auth-[A-Za-z0-9-]+$`)
	hostName   = regexp.MustCompile(`^([a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\])?$`)
	methods    = strings.Fields("GET HEAD POST PUT PATCH DELETE OPTIONS CONNECT TRACE QUERY PURGE " +
		"PROPFIND PROPPATCH MKCOL MKCALENDAR COPY MOVE LOCK UNLOCK REPORT SEARCH")
)

// field sets one key of a rule. Keys come in alphabetical order, so access comes first, and exact before path.
func (p *parser) field(r *Rule, key string, n *yaml.Node) {
	at := r.Name + ": " + key
	if isNull(n) || n.ShortTag() == "!!str" && n.Value == "" {
		if !r.Access.IsOpen() && slices.Contains([]string{"host", "path", "audience", "cookie", "headers"}, key) {
			p.warn(at, "is empty, and is ignored")
		} else {
			p.fault(at, "is empty: name a value, or remove the key")
		}
		return
	}
	switch key {
	case "host":
		if r.Host = strings.ToLower(p.text(at, n)); !hostName.MatchString(r.Host) {
			p.fault(at, "%q must be one ASCII name as browsers send it, without scheme, port or *", r.Host)
		}
	case "path":
		p.path(at, r, p.text(at, n))
	case "exact":
		r.Exact = p.boolean(at, n)
	case "methods":
		r.Methods = p.methods(at, n)
	case "access":
		if r.Access = Access(strings.ToLower(p.text(at, n))); !r.Access.IsOpen() && r.Access != Required {
			p.fault(at, "%q is none of public, optional, required", r.Access)
		}
	case "audience":
		r.Audience = p.literal(at, n)
		if err := identity.CheckName(r.Audience); err != nil && r.Audience != "" {
			p.fault(at, "%v", err)
		}
	case "cookie":
		r.Cookie = p.text(at, n)
		if (&http.Cookie{Name: r.Cookie}).Valid() != nil { //nolint:gosec // G124: nobody gets this cookie
			p.fault(at, "%q is not the name of a cookie", r.Cookie)
		}
	case "claims":
		r.Claims = p.conditions(at, n)
	case "recent":
		r.Recent = p.age(at, n)
	case "bound":
		if r.Bound = p.boolean(at, n); !r.Bound {
			p.warn(at, "false has no effect, and does not exempt a page from another rule's bound: true")
		}
	case "headers":
		r.Headers = p.headers(at, n)
	case "grace":
		r.Grace = p.grace(at, n)
	default:
		p.fault(r.Name, "%q is none of host, path, exact, methods, access, claims, recent, bound, headers, audience, cookie, grace", key)
	}
}

func (p *parser) path(at string, r *Rule, text string) {
	parsed, err := parsePattern(text)
	if err != nil {
		p.fault(at, "%q %v", text, err)
	} else if warning := pathWarning(text); warning != "" {
		p.warn(at, fmt.Sprintf("%q %s", text, warning))
	} else if dir, name := path.Split(text); !r.Access.IsOpen() && indexFile.MatchString("/"+name) {
		p.warn(at, fmt.Sprintf("%q does not cover %q, often the same page: write that, with exact: true", text, dir))
	}
	parsed.exact = r.Exact
	r.Path, r.pattern = text, parsed
}

func (p *parser) grace(at string, n *yaml.Node) Grace {
	grace := Grace(strings.ToLower(p.text(at, n)))
	if !slices.Contains(strictestFirst, grace) {
		p.fault(at, "%q is none of reads, never, all; the gateway's --grace turns grace on, and sets its length", grace)
	}
	return grace
}

func (p *parser) methods(at string, n *yaml.Node) (all []string) {
	for _, item := range p.items(at, n) {
		for method := range strings.SplitSeq(strings.ToUpper(p.text(at, item)), ",") {
			if method = strings.TrimSpace(method); !slices.Contains(methods, method) {
				p.fault(at, "%q is none of %s", method, strings.Join(methods, ", "))
			}
			if all = append(all, method); method == http.MethodGet {
				all = append(all, http.MethodHead)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (p *parser) headers(at string, n *yaml.Node) map[string]string {
	headers := map[string]string{}
	for key, value := range p.fields(at, n) {
		name, claim := http.CanonicalHeaderKey(key), p.text(at+": "+key, value)
		switch {
		case !headerName.MatchString(name) || name == UserHeader || name == SessionHeader:
			p.fault(at, "%q must begin with X-Auth-, and not be %s or %s", key, UserHeader, SessionHeader)
		case claim == "":
			p.fault(at, "%s: name a claim", key)
		case headers[name] != "" && headers[name] != claim:
			p.fault(at, "%s is there twice: keep one", name)
		}
		headers[name] = claim
	}
	return headers
}

func (p *parser) conditions(at string, n *yaml.Node) (all Conditions) {
	for claim, value := range p.fields(at, n) {
		c, at := Condition{Claim: claim}, at+": "+claim
		for _, item := range p.items(at, value) {
			if item.Kind != yaml.MappingNode {
				c.Values = append(c.Values, p.claimValue(at, item))
			} else if object := p.conditions(at, item); len(object) > 0 {
				c.Objects = append(c.Objects, object)
			} else {
				p.fault(at, "name a value")
			}
		}
		c.sorted = slices.Sorted(slices.Values(c.Values))
		all = append(all, c)
	}
	return all
}

var (
	// plainNumber matches numbers that are written the same way as text and in JSON.
	plainNumber = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d*[1-9])?$`)
	// notQuiteText finds what could be meant as a boolean, a list, a pattern or a variable.
	notQuiteText = regexp.MustCompile(`(?i)^(yes|no|on|off)$|[,|*$“”‘’\x{A0}]|^[:<]`)
)

func (p *parser) claimValue(at string, n *yaml.Node) string {
	text := p.literal(at, n)
	switch n.ShortTag() {
	case "!!null":
		p.fault(at, "name a value; write several as [a, b]")
	case "!!bool":
		return strings.ToLower(text)
	case "!!int", "!!float":
		if !plainNumber.MatchString(text) {
			p.fault(at, "%s is ambiguous: write %q for the text, or the shortest decimal number", text, text)
		}
	}
	return text
}

// literal is text for a value that is compared with a token's.
func (p *parser) literal(at string, n *yaml.Node) string {
	text := p.text(at, n)
	if n.Style == 0 && notQuiteText.MatchString(text) {
		p.warn(at, fmt.Sprintf("%q is one text, not a boolean, list or pattern: quote it to confirm that", text))
	}
	return text
}
