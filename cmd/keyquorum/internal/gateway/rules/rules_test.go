package rules

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// file returns a file with one rule for each YAML mapping, given without braces.
func file(rules ...string) File {
	return File{"rules.yaml", []byte("rules:\n- {" + strings.Join(rules, "}\n- {") + "}\n")}
}

func parse(t testing.TB, files ...File) *Set {
	t.Helper()
	set, err := Parse(files...)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func decide(t testing.TB, set *Set, path string) *Decision {
	t.Helper()
	d, err := set.Match(Realm{}, Target{"GET", "shop.example", path})
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return &d
}

func TestPaths(t *testing.T) {
	const admins = "/orgs/7/admin /orgs/7/admin/x /ORGS/7/admin.json /orgs/a%2Fb/admin /orgs//admin " +
		"/x/%2e%2e/orgs/a%2Fb/admin /x/../orgs/7/admin//.."
	const others = "/orgs /orgs/admin /orgs/7/8/admin /orgs/7/admins"
	for _, c := range []struct{ path, covered, not string }{
		{"/orgs/:id/admin", admins, others},
		{"'/orgs/{id}/admin'", admins, others},
		{"/orgs/*/admin", admins, others},
		{"/users/:id", "/users/7 /users/7/x", "/users /users/"},
		{"/, exact: true", "/ // /x/..", "/x"},
		{"/a, exact: yes", "/a /a/ /A.json", "/a/b /ab"},
		{"/a, exact: true", "/a/index.html /a/Index.php /a/index.php/x /a.php/x", "/a/indexes /a/b/index.html"},
		{"/a.php, exact: true", "/a.php /a.php/x /A.PHP/x/y /a%2ephp/x", "/a /a.phpx/y"},
		{"/%3Aid/%2A", "/:id/* /%3aid/%2a", "/7/* /:id/x"},
		{"/a%24/b%2C/c", "/a$/b,/c", "/a /c"},
		{"/my files/café", "/my%20files/caf%C3%A9 /my%20files/CAFÉ", "/my"},
		{"/100%25", "/100%25", "/100"},
		{"/a%2Fb", "/a%2fb /a/b", "/a"},
		{"/index.php/admin", "/index.php/admin/x", "/index.php"},
		{"/v1/users:batch", "/v1/users:batch /v1/users%3Abatch", "/v1/users"},
		{"'/$metadata/Items(1,2)/c++/@me'", "/$metadata/Items(1,2)/c++/@me", "/x/Items(1,2)/c++/@me"},
	} {
		set := parse(t, file("path: "+c.path))
		for want, paths := range []string{c.not, c.covered} {
			for path := range strings.FieldsSeq(paths) {
				if got := len(decide(t, set, path).Rules); got != want {
					t.Errorf("path: %s: %d rules apply to %s", c.path, got, path)
				}
			}
		}
	}
}

func TestFaultsAreRefusedByName(t *testing.T) {
	texts := map[string]string{
		"```yaml\nrules:":                     "remove the lines",
		"rules:\n- path:\u00a0/a\n  host: a":  "non-breaking",
		"":                                    "it has no rules",
		"rules:":                              "it has no rules",
		"rules:\n- path: /a\n-":               "rules.yaml:3: rule 2",
		"rules: [{path: /a}]\npath: /b":       `unknown key "path"`,
		"rules: [{path: /a}, {path: /A/}]":    "rule 2: there is another",
		"rules: [{path: /a}]\n---\nrules: []": "second document",
		"rules: [{path: /a/*, audience: a}, {path: /*/b, audience: b}]": "another audience",
	}
	for rule, want := range map[string]string{
		"paht: /x":                                  "paht",
		"path: /a, path: /b":                        "already defined",
		"path: [/a, /b]":                            "path: takes one value",
		"host: 'Shop.example:80'":                   "rule 1: host",
		"host: '*.example'":                         "rule 1: host",
		"headers: {Remote-User: sub}":               "must begin with X-Auth-",
		"headers: {x-auth-user: sub}":               "not be X-Auth-User",
		"headers: {x-auth-a: a, X-Auth-A: b}":       "twice",
		"claims: ":                                  "claims: is empty",
		"claims: {role: }":                          "claims: role: name a value",
		"claims: {role: admin,owner}":               "[a, b]",
		"claims: {role: []}":                        "role: the list is empty",
		"claims: {role: {}}":                        "role: name a value",
		"claims: {role: !guest }":                   "no negation",
		"claims: {null: a}":                         "in quotes",
		"claims: {org: 007}":                        "org: 007 is ambiguous",
		"claims: {version: 1.10}":                   "1.10 is ambiguous",
		"claims: &a {x: *a}":                        "contains itself",
		"access: open":                              "none of public",
		"access: public":                            "name the host or path",
		"access: public, host: a, path: ":           "path: is empty",
		"access: optional, claims: {a: b}":          "guests have none",
		"access: public, headers: {X-Auth-A: a}":    "always be empty",
		"access: public, path: /, methods: OPTIONS": "--cors-origin",
		"methods: [PSOT]":                           "PSOT",
		"exact: true":                               "needs a path",
		`audience: "a\tb"`:                          "rule 1: audience: must not contain control",
		"cookie: a b":                               "rule 1: cookie",
	} {
		texts[string(file(rule).Text)] = want
	}
	for _, path := range []string{
		"x", "/a/../b", "/a//b", "/admin/.+", "/admin/.*", "/admin$", "^/admin", "/admin,/billing", "/a, /b", "/a /b",
		"/a;/b", "/(a|b)", "/a/**", "/a*", "/*.pdf", "/a/...", "/{id:[0-9]+}", "/{rest...}", "/<int:id>", "/[id]",
		"/:id?", "/:id+", "/:id.json", "/a(.:format)", "/a?x=1", "/#/admin", "/100%", "/a\u200b", "https://a/b",
	} {
		texts[string(file("path: '"+path+"'").Text)] = "rules.yaml:2: rule 1: path"
	}
	for text, want := range texts {
		if _, err := Parse(File{"rules.yaml", []byte(text)}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestAnAudienceOfTheWrongTypeIsOneFault(t *testing.T) {
	_, err := Parse(file("audience: [a]"))
	if got := fmt.Sprint(err); strings.Count(got, "rule 1: audience") != 1 {
		t.Errorf("want one fault of the audience: %s", got)
	}
}

func TestDoubtfulRulesGetAWarning(t *testing.T) {
	for rule, want := range map[string]string{
		"path: /orgs/$id":                   "write %24",
		"path: /a/*":                        `does not cover "/a/"`,
		"path: /a/index.html":               `does not cover "/a/"`,
		"claims: {beta: yes}":               "is one text",
		"claims: {role: a|b}":               "is one text",
		"path: /admin/help, access: public": "opens nothing",
		"path: /:id/%24, claims: {a: 'no'}": "[]",
	} {
		if got := fmt.Sprint(parse(t, file(rule, "path: /admin")).Warnings); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", rule, got, want)
		}
	}
}

func TestAnOverruledOpenRuleGetsAWarning(t *testing.T) {
	for other, want := range map[string]bool{
		"path: /a/b, exact: true":              true,
		"path: /a/b, exact: true, audience: a": true,
		"path: /a/:id, exact: true":            true,
		"path: /a, exact: true":                false,
		"path: /a, audience: a":                false,
	} {
		set := parse(t, file("path: /a/b, exact: true, access: optional"), File{"b", file(other).Text})
		access := decide(t, set, "/a/b").Access
		if (len(set.Warnings) > 0) != want || (access == Required) != want {
			t.Errorf("%s: %s, with the warnings %q", other, access, set.Warnings)
		}
	}
}

func TestClaims(t *testing.T) {
	for _, c := range []struct {
		rule, token string
		want        error
	}{
		{"role: [admin, owner]", `"role": "owner"`, nil},
		{"role: [admin, owner]", `"role": ["user", "admin"]`, nil},
		{"role: [admin, owner]", `"role": ["user", "Admin"]`, errOtherValue},
		{"role: admin, org: 1", `"role": "admin"`, errMissing},
		{"org: 42", `"org": "42"`, nil},
		{"org: '42'", `"org": 42`, nil},
		{"org: '007'", `"org": 7`, errOtherValue},
		{"org: 9007199254740993", `"org": 9007199254740992`, errOtherValue},
		{"beta: True", `"beta": true`, nil},
		{"beta: true", `"beta": false`, errOtherValue},
		{"a: 'null'", `"a": null`, errOtherValue},
		{"since: 2024-01-02", `"since": "2024-01-02"`, nil},
		{"realm.roles: admin", `"realm": {"roles": ["admin"]}`, nil},
		{"realm: {roles: admin}", `"realm": {"roles": ["admin"], "id": 1}`, nil},
		{"https://a.example/roles: admin", `"https://a.example/roles": ["admin"]`, nil},
		{"https://a.example/app.role: admin", `"https://a.example/app": {"role": "admin"}`, nil},
		{"a.b: x", `"a.b": "x", "a": {"b": "y"}`, errAmbiguous},
		{"a.b: x", `"a.b": "x", "a": {"b": "x"}`, nil},
		{"in: {org: 1, as: admin}", `"in": [{"org": 1, "as": "admin"}]`, nil},
		{"in: {org: 1, as: admin}", `"in": [{"org": 1, "as": "user"}, {"org": 2, "as": "admin"}]`, errOtherValue},
		{"a: &x {b: 1}, c: {<<: *x}", `"a": {"b": 1}, "c": {"b": 2}`, errOtherValue},
	} {
		var claims map[string]any
		d := json.NewDecoder(strings.NewReader("{" + c.token + "}"))
		d.UseNumber()
		if err := d.Decode(&claims); err != nil {
			t.Fatal(err)
		}
		_, err := decide(t, parse(t, file("claims: {"+c.rule+"}")), "/").Check(claims)
		if denial, ok := errors.AsType[*Denial](err); ok {
			err = denial.Reason
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s with %s: %v, want %v", c.rule, c.token, err, c.want)
		}
	}
}

var site = file(
	"path: /, exact: true, access: public", "path: /login, exact: true, access: public",
	"path: /static, access: public", "path: /café, access: public", "path: /news, access: optional",
	"path: /static/private, claims: {role: admin}", "path: /static/private/logo, access: public",
	"path: /news/drafts", "path: /news/mine, headers: {X-Auth-Plan: plan}", "host: shop.example, audience: shop",
)

func TestAPathIsOpenOnlyIfEveryReadingIs(t *testing.T) {
	set := parse(t, site)
	for want, paths := range map[Access]string{
		Public:   "/ /login /static /static/ /static/a%20b.css /static/v1.2/a..b /static//a /caf%C3%A9",
		Optional: "/news /news/7",
		Required: `/x /login/ /login/x /Static /static.json /statics /%73tatic //static /static;x /x/../static
/static/../x /static/%2e%2e/x /static/%252e%252e/x /static/..;/x /static/..\x /static/..%20/x
/static/../x//../static /static/a.php/x /static/private /static/PRIVATE /static//private
/static/private/logo /news/drafts /news/mine`,
	} {
		for path := range strings.FieldsSeq(paths) {
			if got := decide(t, set, path).Access; got != want {
				t.Errorf("%s is %s, want %s", path, got, want)
			}
		}
	}
	set = parse(t, file("path: /, access: public"), File{"b", file("host: shop.example, audience: shop").Text})
	if got := decide(t, set, "/").Access; got != Required {
		t.Errorf("a host with an audience is %s", got)
	}
}
