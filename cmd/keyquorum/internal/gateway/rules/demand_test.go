package rules

import (
	"strings"
	"testing"
)

func TestTheStrictestDemandWins(t *testing.T) {
	set := parse(t, file(
		"path: /account, recent: 1 hour", "path: /account/email, recent: 5m", "path: /account/name, recent: 1d",
		"path: /account/keys, bound: true", "path: /account/keys/help, bound: false", "path: /pay, methods: POST, recent: 90s",
	))
	for path, want := range map[string]Demand{
		"/": {}, "/pay": {}, "/account": {3600, false}, "/account/email": {300, false}, "/account/name": {3600, false},
		"/account/keys/help": {3600, true}, "/Account/EMAIL.json": {300, false}, "/account/keys/%2e%2e/email": {300, true},
	} {
		if got := decide(t, set, path).Demand; got != want {
			t.Errorf("%s: %v, want %v", path, got, want)
		}
	}
	d, err := set.Match(Realm{}, Target{"GET", "", "/pay"}, Target{"POST", "", "/pay"})
	if err != nil || d.Recent != 90 {
		t.Errorf("with an override: %v, %v", d.Demand, err)
	}
	if w := set.Warnings; len(w) != 2 || !strings.Contains(w[0], "rule 5: bound: false has no effect") ||
		!strings.Contains(w[1], "rule 3: recent: has no effect") {
		t.Errorf("warnings: %q", w)
	}
}

func TestADemandBeatsAnOpenRule(t *testing.T) {
	for _, demand := range []string{"recent: 5m", "bound: true"} {
		set := parse(t, file("path: /a, audience: shop, "+demand, "path: /a/help, access: public"))
		if got := decide(t, set, "/a/help").Access; got != Required {
			t.Errorf("%s: %s", demand, got)
		}
	}
}

func TestAWrongDemandIsRefused(t *testing.T) {
	for entry, want := range map[string]string{
		"recent: 300": "like 90s", "recent: true": "like 90s", "recent: 5M": "30m for minutes", "recent: '05:00'": "like 90s",
		"recent: 0": "at least 1s", "recent: -5m": "at least 1s", "recent: 5ms": "at least 1s", "recent: 1.5s": "whole seconds",
		"recent: 999999d": "292 years", "recent: [5m]": "one value", "recent: ": "is empty", "recent: ' '": "like 90s",
		"recent: 5m, access: optional": "guests", "bound: true, access: public": "guests",
		"bound: device": "true or false", "bound: 'true'": "without quotes", "bound: ": "is empty",
	} {
		key, _, _ := strings.Cut(entry, " ")
		_, err := Parse(file("path: /b", "path: /a, "+entry))
		if err == nil || !strings.HasPrefix(err.Error(), "rules.yaml:3: rule 2: "+key) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", entry, err)
		}
	}
}
