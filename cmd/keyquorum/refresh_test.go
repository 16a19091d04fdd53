package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

func TestRefreshTakesATokenAsItIsPasted(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	tokens := sh.pipe(0, "", "issue kqr_ada --refresh --idle 7d --max 2w").out
	access, refresh, _ := strings.Cut(strings.TrimSpace(tokens), "\n")
	other := sh.pipe(0, "", "issue kqr_ada --refresh --session kqr_phone --json").out
	wants(t, other, `"refreshToken":"kqr_`)
	for _, pasted := range []string{tokens, other, "\ufeff\"" + refresh + "\"\r\n", "__Host-refresh=" + refresh + ";"} {
		r := sh.pipe(0, pasted, "refresh")
		wants(t, r.errors, "keep the one you have")
		wants(t, sh.pipe(0, r.out, "verify").out, "kqr_ada")
	}
	wants(t, sh.pipe(2, access, "refresh").errors, "not a refresh token")
	wants(t, sh.pipe(2, tokens+other, "refresh").errors, "has 2 refresh tokens")
	wants(t, sh.pipe(1, refresh[:30], "refresh").errors, "issue USER --refresh")
	wants(t, sh.pipe(1, refresh, "verify").errors, `"keyquorum refresh"`)
	wants(t, sh.pipe(2, "", "revoke "+refresh).errors, "revoke --stdin")
	sh.pipe(0, tokens, "verify")
	wants(t, sh.pipe(0, refresh, "revoke --stdin").out, "kqr_ada: 1 session ended")
	sh.pipe(1, refresh, "refresh")
	sh.pipe(0, other, "refresh")
}

func TestTheOutputOfRefreshCanReplaceItsInput(t *testing.T) {
	t.Parallel()
	cluster := clienttest.NewWith(t, clienttest.Settings{NoLeases: true})
	sh := at(t, cluster.Addrs()[0])
	for _, flag := range []string{"", " --json"} {
		tokens := sh.pipe(0, "", "issue ada --refresh"+flag).out
		for _, due := range []bool{false, false, true, false, true} {
			if due {
				cluster.Advance(6 * time.Minute)
			}
			old := refreshTokenIn.FindString(tokens)
			tokens = sh.pipe(0, tokens, "refresh"+flag).out
			if next := refreshTokenIn.FindString(tokens); next == "" || (next != old) != due {
				t.Fatalf("refresh%s, due=%t: %q became %q", flag, due, old, next)
			}
			if flag == "" {
				sh.pipe(0, tokens, "verify")
			} else if !json.Valid([]byte(tokens)) || strings.Contains(tokens, `"refreshToken":"kqr_`) != due {
				t.Errorf("due=%t: %s", due, tokens)
			}
		}
		if r := at(t, nobody()).pipe(3, tokens, "refresh"+flag); r.out != "" {
			t.Errorf("a failure prints %q", r.out)
		}
		sh.pipe(0, tokens, "refresh")
	}
}

var refreshTokenIn = regexp.MustCompile(`kqr_[\w-]+`)

func TestIssueTakesAnyTextAsALabel(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	sh.must(0, "issue", "ada", "--refresh", "--label", "Firefox\ton Linux "+strings.Repeat("x", 300))
	wants(t, sh.must(0, "sessions", "ada").out, "Firefox on Linux xxx")
}

func TestSetClaimsEndsAccessTokensAndKeepsTheLogin(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	tokens := sh.pipe(0, `{"role":"admin"}`, "issue ada --refresh --audience shop --label Firefox --claims -").out
	plain := sh.pipe(0, "", "issue ada --label Terminal").out
	wants(t, sh.pipe(0, "", "set-claims ada --claims {}").errors, "--audience", "--revoke-plain")
	wants(t, sh.pipe(0, `{"role":"guest"}`, "set-claims ada --audience shop --claims -").out, "1 session changed;")
	wants(t, sh.pipe(0, "", "sessions ada").out, "dormant", "Firefox", "Terminal")
	sh.pipe(1, tokens, "verify --audience shop")
	wants(t, sh.pipe(0, sh.pipe(0, tokens, "refresh").out, "verify --audience shop").out, "guest")
	wants(t, sh.pipe(0, "", "set-claims ada --claims {} --revoke-plain").out, "0 sessions changed, 1 ended")
	sh.pipe(1, plain, "verify")
}

func TestRevokeExceptKeepsOneSession(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	for kept, flag := range map[string]string{"phone": "--except phone", "": "--except-unnamed"} {
		tokens := map[string]string{}
		for _, session := range []string{"", "phone", "laptop"} {
			tokens[session] = sh.must(0, "issue", "ada", "--session", session).out
		}
		wants(t, sh.pipe(0, "", "revoke ada "+flag).out, "2 sessions ended")
		sh.pipe(0, tokens[kept], "verify")
	}
}

func TestRevokeExceptRefusesAnUnknownSession(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	tokens := sh.pipe(0, "", "issue ada --refresh --session phone --label Pixel").out
	sh.pipe(0, "", "set-claims ada --claims {}") // a dormant session counts too
	for flag, told := range map[string]string{
		"--except phnoe": "nothing was ended", "--except Pixel --json": "no session with this id",
		"--except-unnamed": "no unnamed session", "--except=-": "use --except-unnamed",
	} {
		wants(t, sh.pipe(1, "", "revoke ada "+flag).errors, told)
	}
	wants(t, sh.pipe(0, "", "revoke ada --except phone").out, "0 sessions ended")
	wants(t, sh.pipe(0, "", "revoke bob --except phone").out, "0 sessions ended")
	sh.pipe(0, tokens, "refresh")
}

func TestRevokeExceptWorksWithoutTheRoleViewer(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	node, err := url.Parse(sh.env["KEYQUORUM_ADDR"])
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(node))
	mux.HandleFunc(keyquorumv1connect.TokenServiceSessionsProcedure, func(w http.ResponseWriter, r *http.Request) {
		_ = connect.NewErrorWriter().Write(w, r, refusal(connect.CodePermissionDenied, "needs the role viewer"))
	})
	proxy := httptest.NewServer(mux)
	t.Cleanup(proxy.Close)
	sh.pipe(0, "", "issue ada")
	r := at(t, proxy.URL).pipe(0, "", "revoke ada --except phone")
	wants(t, r.out, "1 session ended")
	wants(t, r.errors, "cannot check")
}

func TestUnclearRequestsAboutSessionsAreNotSent(t *testing.T) {
	sh := at(t, nobody())
	for line, told := range map[string]string{
		"issue ada --max 7d":                                 "add --refresh",
		"issue ada --dpop-jkt a":                             "--dpop-jkt: applies only",
		"issue ada --refresh --dpop-jkt=":                    "must not be empty",
		"revoke ada --except=":                               "--except-unnamed",
		"revoke ada --except a --except b":                   "only one",
		"revoke ada --except a --session b":                  "leave out --session",
		"revoke --everybody --except a":                      "name USER",
		"revoke ada --stdin":                                 "leave out USER",
		"audit --kind refresh-reused":                        "--kind SESSION_ENDED",
		"revoke --stdin":                                     "whole access token",
		"set-claims ada":                                     "--claims",
		"set-claims ada --claims {} --session=":              "must not be empty",
		"set-claims ada --claims {} --session a --session b": "once for each",
		"settings adopt-until=01/02/2030":                    "is not a time",
	} {
		wants(t, sh.pipe(2, "x", line).errors, told)
	}
}

func TestTheLimitsOfSessionsAreStoredAndShown(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	wants(t, sh.pipe(0, "", "settings").out, "max-session=720h\n", "sessions-per-user=1000\n")
	day := time.Now().AddDate(0, 0, 5).Format(time.DateOnly)
	wants(t, sh.pipe(0, "", "settings max-session=1w sessions-per-user=2 adopt-until="+day).out,
		"max-session=168h\n", "sessions-per-user=2\n", "adopt-until="+day+"T00:00:00Z\n")
	wants(t, sh.pipe(1, "", "issue ada --refresh --max 8d").errors, "max-session")
	sh.pipe(0, "", "api-token create --role issuer,refresher --ttl 1d --max-session 2d")
	wants(t, sh.pipe(0, "", "api-token").out, "issuer,refresher", "--max-session 48h")
}
