package main

import (
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

// fromPowerShell returns a text as ">" saves it in Windows PowerShell.
func fromPowerShell(text string) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"))) {
		data = binary.LittleEndian.AppendUint16(data, unit)
	}
	return string(data)
}

func atDev(t *testing.T) *shell {
	url, _ := startDev(t)
	return at(t, url)
}

func TestEveryNamedSessionCounts(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	tokens := map[string]string{}
	for _, session := range []string{"phone", "laptop", "tv"} {
		tokens[session] = sh.must(0, "issue", "ada", "--session", session).out
	}
	r := sh.must(1, "rotate", "ada", "--session=phone", "--session=none", "--session=tv", "--session=tv")
	wants(t, r.errors, `done for ["phone" "tv"], but not confirmed for ["none"]`)
	wants(t, sh.must(0, "revoke", "ada", "--session=phone,tv").errors, "for several, repeat --session")
	sh.must(2, "revoke", "ada", "--session=tv", "--session=")

	r = sh.must(0, "revoke", "ada", "--session=phone", "--session=laptop", "--json")
	var res struct{ Sessions int }
	if err := json.Unmarshal([]byte(r.out), &res); err != nil || res.Sessions != 2 {
		t.Errorf("%s: %v", r.out, err)
	}
	for session, code := range map[string]int{"phone": 1, "laptop": 1, "tv": 0} {
		sh.must(code, "verify", tokens[session])
	}
}

func TestPastedAndSavedInputIsUnderstood(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	claims := settingsIn(t, fromPowerShell(`{"city": "Köln"}`+"\n"))
	token := strings.TrimSpace(sh.must(0, "issue", "ada", "--claims", "@"+claims).out)
	for _, text := range []string{"Bearer " + token, `"` + token + "\"\r\n", "Authorization: Bearer " + token} {
		sh.must(0, "verify", text)
		sh.stdin = fromPowerShell(text)
		wants(t, sh.must(0, "verify").out, "Köln")
	}
	apiToken := sh.must(0, "api-token", "create", "--role", "Verifier", "--ttl", "Never").out
	id := strings.Split(apiToken, "_")[1]
	wants(t, sh.must(0, "api-token", "revoke", apiToken).out, "Revoked API token "+id+".\n")
}

func TestSettingsFilesAsPeopleSaveThem(t *testing.T) {
	for _, text := range []string{
		fromPowerShell("addr: [a, b]\naudience: shop\n"),
		"\ufeffAddr: a, b\r\nAUDIENCE: shop\r\n",
		"---\naddr: |\n  a\n  b\naudience: >\n  shop\n---\n",
		"name: &n a\naddr: [*n, b]\naudience: shop\u00a0",
		`{"addr": ["a", "b"], "audience": "shop", "logLevel": "info"}`,
	} {
		var all commands
		messages := new(shell).parse(&all, "verify", "--config", settingsIn(t, text))
		if got := all.Verify; messages != "" || !slices.Equal(got.Addr, []string{"a", "b"}) || got.Audience != "shop" {
			t.Errorf("%q: got %q and %q\n%s", text, got.Addr, got.Audience, messages)
		}
	}
	for text, want := range map[string]string{
		"log-level: info\nlog_level: warn": "log_level: is already set in line 1",
		"name: a\nregion:\u00a0b\n":        "non-breaking spaces",
		"adress: a":                        "did you mean addr?",
		"max-ttl: 1h":                      "it belongs to the whole cluster",
		"region: ${REGION}":                "region: variables in a value are not expanded",
		"region: !env REGION":              "region: the YAML tag !env is ignored",
		"audit-max-size: 64M":              `"64M" is not a size`,
		"audit-max-size: 9999999999GiB":    "is not a size",
	} {
		wants(t, new(shell).parse(new(commands), "serve", "--config", settingsIn(t, text)), want)
	}
}

func TestAnAPITokenDoesNotGetTheLifetimeOfUsersTokens(t *testing.T) {
	r := at(t, nobody()).must(2, "api-token", "create", "--role=issuer", "--config", settingsIn(t, "ttl: 5m"))
	wants(t, r.errors, ":1: ttl: ignored", "missing flags: --ttl")
}

func TestClusterSettingsAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	r := sh.must(0, "settings", "leases=off", "auditIssued=False", "MAX_TTL=30d", "mode=Strict", "wanted-voters=3",
		"issuer=shop\r", "forget-after=1h", "forget-after=never")
	wants(t, r.out, "leases=false", "audit-issued=false", "max-ttl=720h", "mode=strict", "wanted-voters=3",
		"issuer=shop\n", "forget-after=0s")
	wants(t, r.errors, "forget-after: takes one value")
	if again := sh.must(0, strings.Fields("init "+r.out)...); !strings.Contains(again.errors, "has no effect") {
		t.Errorf("init does not say that it ignores the settings: %q", again.errors)
	}
	wants(t, sh.must(2, "settings", "issuer=a,mode=strict").errors, "issuer: its value contains mode=")
	for _, arg := range []string{"leases=null", "leases=", "mode=unspecified", "wanted-voters=-1"} {
		wants(t, sh.must(2, "settings", arg).errors, "is not a value for it: write ")
	}
}

func TestUnknownVariablesGetAWarning(t *testing.T) {
	for name, want := range map[string]string{
		"KEYQUORUM_RULES_FILE":  "did you mean KEYQUORUM_RULES?",
		"KEYQUORUM_ADDRESS":     "did you mean KEYQUORUM_ADDR?",
		"KEYQUORUM_DATADIR":     "did you mean KEYQUORUM_DATA_DIR?",
		"KEYQUORUM_TLS_CA_FILE": "did you mean KEYQUORUM_TLS_CA?",
		"KEYQUORUM_TOKEN":       "did you mean KEYQUORUM_API_TOKEN?",
		"keyquorum_region":      "did you mean KEYQUORUM_REGION?",
		"KEYQUORUM_DEFAULT_TTL": "it belongs to the whole cluster",
		"KEYQUORUM_PORT":        "no such setting",
	} {
		r := (&shell{t: t, env: map[string]string{name: "hunter2"}}).must(0, "version", "--json")
		wants(t, r.errors, name+": ignored", want)
		if strings.Contains(r.errors, "hunter2") || !json.Valid([]byte(r.errors)) {
			t.Errorf("want JSON without the value: %s", r.errors)
		}
	}
	quiet := &shell{t: t, env: map[string]string{
		"KEYQUORUM_SERVICE_HOST": "10.0.0.1", "KEYQUORUM_SERVICE_PORT": "7400", "KEYQUORUM_SERVICE_PORT_RPC": "7400",
		"KEYQUORUM_PORT": "tcp://10.0.0.1:7400", "KEYQUORUM_GATEWAY_PORT_7480_TCP_ADDR": "10.0.0.2",
		"KEYQUORUM_KEYRING": "env:KEYQUORUM_RING", "KEYQUORUM_RING": "x", "KEYQUORUM_API_TOKEN": "x",
		"KEYQUORUM_EMPTY": "", "OTHER": "x",
	}}
	if r := quiet.must(0, "version"); r.errors != "" {
		t.Error(r.errors)
	}
}

func TestFlagsWithoutAnEffectGetAWarning(t *testing.T) {
	t.Chdir(t.TempDir())
	sh := atDev(t)
	sh.must(0, "keyring", "init", "ring")
	head := " --head 1:" + strings.Repeat("0", 64)
	for line, want := range map[string]string{
		"keyring rotate ring --timeout 1s":   "--timeout: has no effect without --wait",
		"audit verify . --timeout 1s" + head: "--timeout: has no effect with --head",
		"health --api-token-file token":      "--api-token-file: has no effect",
		"audit --from 0":                     "--from: has no effect with 0",
		"sessions --json false":              "write --json=false",

		"api-token create --role verifier --ttl 1d --audience shop": "--audience: has no effect",
	} {
		r := sh.run(strings.Fields(line)...)
		if wants(t, r.errors, want); strings.Contains(r.errors, "--addr: has no effect") {
			t.Errorf("%s warns of a shared variable: %s", line, r.errors)
		}
	}
}

func TestTheNodesNotesAreShownBesideTheResult(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	r := sh.must(0, "issue", "ada", "--claims", `{"a":"`+strings.Repeat("x", 3000)+`"}`)
	wants(t, r.errors, "warning: ", "cookie")
	sh.must(0, "verify", r.out)
	wants(t, sh.must(0, "revoke", "bob").errors, "warning: ", "session")
	wants(t, sh.must(0, "revoke", "ada", "--session=a", "--session=b").errors, "session a: ", "; session b: ")
}

func TestHealthWarnsOfTLSFlagsWithPlainHTTP(t *testing.T) {
	t.Chdir(t.TempDir())
	url, _ := startDev(t)
	at(t, url).must(0, "setup", "c")
	args := []string{
		"health", "--tls-ca=c/operator/ca.crt", "--tls-cert=c/operator/tls.crt", "--tls-key=c/operator/tls.key",
	}
	const why = ": has no effect with an http:// address"
	wants(t, at(t, url).must(0, args...).errors, "--tls-ca"+why, "--tls-cert"+why, "--tls-key"+why)
	if r := at(t, strings.TrimPrefix(url, "http://")).must(3, args...); strings.Contains(r.errors, why) {
		t.Errorf("an address without a scheme uses TLS: %s", r.errors)
	}
}

func TestAnAPITokenIsNotRevokedAsAUser(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	apiToken := strings.TrimSpace(sh.must(0, "api-token", "create", "--role=verifier", "--ttl=1d").out)
	for _, text := range []string{apiToken, "Bearer " + apiToken} {
		r := sh.run("revoke", text)
		wants(t, r.errors, "keyquorum api-token revoke "+strings.Split(apiToken, "_")[1])
		if log := sh.must(0, "audit", "--json").out; r.code == 0 || strings.Contains(r.out+r.errors+log, apiToken) {
			t.Errorf("want a refusal, and the secret nowhere: %+v\n%s", r, log)
		}
	}
	token := sh.must(0, "issue", apiToken).out // no choice of name protects a user from being logged out
	sh.must(0, "revoke", apiToken)
	sh.must(1, "verify", token)
}

func TestWildcardsInLimitsGetAWarning(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	for _, flag := range []string{"--user", "--user-prefix", "--audience"} {
		for value, want := range map[string]bool{"shop-*": true, "shop-": false} {
			r := sh.must(0, "api-token", "create", "--role=issuer", "--ttl=1d", flag, value)
			if strings.Contains(r.errors, flag+": * is not a wildcard") != want {
				t.Errorf("%s %s: %s", flag, value, r.errors)
			}
		}
	}
}

func TestARefusedDurationSaysWhy(t *testing.T) {
	for text, want := range map[string]string{"1M": "months", "1y": "years", "30600w": "292 years", "15": "like 90s"} {
		wants(t, new(shell).parse(new(commands), "issue", "ada", "--ttl", text), "--ttl: ", want)
	}
}
