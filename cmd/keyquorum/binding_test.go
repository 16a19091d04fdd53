package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestASessionIsBoundToAThumbprint(t *testing.T) {
	t.Parallel()
	sh, key := atDev(t), softkey.New()
	for !strings.HasPrefix(key.Thumbprint(), "-") { // as one in 64 does
		key = softkey.New()
	}
	tokens := sh.pipe(0, "", "issue ada --dpop-jkt "+key.Thumbprint()+" --refresh").out
	wants(t, sh.pipe(1, tokens, "refresh").errors, "bound", "the session goes on")
	verdict := sh.pipe(0, tokens, "verify").out
	if !regexp.MustCompile(`logged in +\d{4}-.*\n +binding +bound\n`).MatchString(verdict) {
		t.Errorf("the verdict lacks the login time or the binding:\n%s", verdict)
	}
	wants(t, sh.pipe(0, tokens, "verify --json").out, `"loggedInAt":"`, `"bound":true`)
	wants(t, sh.pipe(0, tokens, "revoke --stdin").out, "1 session ended")

	wants(t, sh.pipe(1, "", "issue ada --refresh --dpop-jkt --json").errors, "thumbprint")
	verdict = sh.pipe(0, sh.pipe(0, "", "issue ada").out, "verify").out
	if strings.Contains(verdict, "logged in") || strings.Contains(verdict, "binding") {
		t.Errorf("the verdict on a plain token:\n%s", verdict)
	}
}

func TestListsShowTheBinding(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	api, err := rpcclient.New([]string{sh.env["KEYQUORUM_ADDR"]})
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	login, err := api.Login(t.Context(), &v1.LoginRequest{User: "ada", Session: "laptop", OfferBinding: true})
	if err != nil {
		t.Fatal(err)
	}
	if list := sh.pipe(0, "", "sessions").out + sh.pipe(0, "", "sessions --json").out; strings.Contains(strings.ToLower(list), "binding") {
		t.Errorf("without a key, the output must be as scripts know it:\n%s", list)
	}
	proof := softkey.New().Registration(login.GetBindingChallenge())
	if _, err := api.RegisterUnproven(t.Context(), &v1.RegisterRequest{Proof: proof}); err != nil {
		t.Fatal(err)
	}
	sh.pipe(0, "", "issue ada --refresh --session phone --label Pixel --dpop-jkt "+softkey.New().Thumbprint())
	sh.pipe(0, "", "issue ada --refresh --session tv")

	var rows []string
	for line := range strings.Lines(sh.pipe(0, "", "sessions ada").out) {
		cells := strings.Fields(line)
		rows = append(rows, cells[1]+" "+strings.Join(cells[6:], " "))
	}
	if got, want := strings.Join(rows, ", "), "SESSION LABEL BINDING, laptop - registered, phone Pixel bound, tv - -"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	wants(t, sh.pipe(0, "", "sessions --json").out, `"binding":"REGISTERED"`, `"binding":"BOUND"`)
	var records string
	testkit.Await(t, "the audit records", func() bool {
		records = sh.pipe(0, "", "audit --user ada --kind device-registered,session-bound").out
		return strings.Count(records, "\n") >= 2
	})
	wants(t, records, "DEVICE_REGISTERED  ada  session laptop", "SESSION_BOUND  ada  session phone")
}
