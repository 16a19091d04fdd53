package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestCommandsPrintWhatTheyChanged(t *testing.T) {
	sh := at(t, (&fakeNode{}).serve(t))
	sh.must(0, "issue", "alice")
	for _, c := range [][2]string{
		{"rotate alice", "alice: rotated; the new key is 2-k\n"},
		{"revoke alice", "alice: 1 session ended; applied by 3 of 5 nodes in 6.25s; the others do not verify until they have it\n"},
		{"revoke alice", "alice: 0 sessions ended; applied by 3 of 5 nodes in 6.25s; the others do not verify until they have it\n"},
		{"revoke --everybody", "all users: 0 sessions ended; applied by 3 of 3 nodes in 4ms\nwaited for node n2\n"},
	} {
		if r := sh.must(0, strings.Fields(c[0])...); r.out != c[1] {
			t.Errorf("%s: %q", c[0], r.out)
		}
	}
	wants(t, sh.must(1, "rotate", "alice").errors, "not found: the user has no such session")
}

func TestRevokeEndsOnlyTheGivenSessions(t *testing.T) {
	all := []string{"alice -", "alice laptop", "alice phone", "bob phone"}
	for line, left := range map[string][]string{
		"revoke alice --session phone":   {"alice -", "alice laptop", "bob phone"},
		"revoke alice":                   {"bob phone"},
		"revoke --everybody":             {},
		"revoke":                         all, // a script runs this if its variable is empty
		"revoke --session phone":         all,
		"revoke alice --everybody":       all,
		"revoke --everybody --session a": all,
	} {
		n := &fakeNode{}
		sh := at(t, n.serve(t))
		sh.must(0, "issue", "alice")
		for _, s := range []string{"alice laptop", "alice phone", "bob phone"} {
			user, id, _ := strings.Cut(s, " ")
			sh.must(0, "issue", user, "--session", id)
		}
		code := 0
		if len(left) == len(all) {
			code = 2
		}
		sh.must(code, strings.Fields(line)...)
		if got := sessionsIn(sh.must(0, "sessions").out); !slices.Equal(got, left) {
			t.Errorf("%s: the remaining sessions are %q", line, got)
		}
	}
}

// sessionsIn returns the user and the session of each row.
func sessionsIn(table string) []string {
	var all []string
	for _, line := range strings.Split(strings.TrimSpace(table), "\n")[1:] {
		f := strings.Fields(line)
		all = append(all, f[0]+" "+f[1])
	}
	return all
}

// An empty session must be sent, so that the node refuses it. Without the session, the request would end all sessions of the
// user.
// A script whose variable is empty must not log out all devices of a user.
func TestAnEmptySessionEndsNothing(t *testing.T) {
	n := &fakeNode{}
	wants(t, at(t, n.serve(t)).must(2, "revoke", "alice", "--session", "").errors, "--session: must not be empty")
	if n.revoked != nil {
		t.Error(n.revoked)
	}
}

func TestSessionsAreATable(t *testing.T) {
	sh := at(t, (&fakeNode{}).serve(t))
	sh.must(0, "issue", "alice")
	sh.must(0, "issue", "alice", "--session", "phone")
	sh.must(0, "issue", "bob")
	want := []string{
		"USER   SESSION  STARTED               RENEWED               EXPIRES",
		"alice  -        2026-11-01T12:00:00Z  2026-11-01T12:00:00Z  2026-11-01T12:15:00Z",
		"alice  phone    2026-11-01T12:00:00Z  2026-11-01T12:00:00Z  2026-11-01T12:15:00Z",
		"bob    -        2026-11-01T12:00:00Z  2026-11-01T12:00:00Z  2026-11-01T12:15:00Z",
		"",
	}
	if got := sh.must(0, "sessions").out; got != strings.Join(want, "\n") {
		t.Errorf("got\n%swant\n%s", got, strings.Join(want, "\n"))
	}
	if got := sh.must(0, "sessions", "alice").out; got != strings.Join(slices.Delete(want, 3, 4), "\n") {
		t.Errorf("alice's sessions are\n%s", got)
	}
	if got := sh.must(0, "sessions", "carol").out; got != "USER  SESSION  STARTED  RENEWED  EXPIRES\n" {
		t.Errorf("%q", got)
	}
}

func TestSessionsReadsAllPages(t *testing.T) {
	n := &fakeNode{}
	sh := at(t, n.serve(t))
	for i := range 2500 {
		n.logIn(fmt.Sprintf("user-%04d", i/2), fmt.Sprint(i%2))
	}
	if rows := sessionsIn(sh.must(0, "sessions").out); len(rows) != 2500 || rows[2499] != "user-1249 1" {
		t.Errorf("%d rows, the last of which is %q", len(rows), rows[len(rows)-1])
	}
	lines := strings.Split(strings.TrimSpace(sh.must(0, "sessions", "--json").out), "\n")
	if len(lines) != 2500 || !strings.HasPrefix(lines[2499], `{"user":"user-1249","session":"1",`) {
		t.Errorf("%d lines of JSON, the last of which is %s", len(lines), lines[len(lines)-1])
	}
}

func TestNoTwoNamesLookAlike(t *testing.T) {
	n := &fakeNode{}
	sh := at(t, n.serve(t))
	names := []string{"ada", "ada ", " ada", "ada  lovelace", "ada lovelace", `"ada "`, "-", "zoë", "zoe\u0308", "ada\u200b"}
	shown := []string{"ada", `"ada "`, `" ada"`, `"ada  lovelace"`, "ada lovelace", `"\"ada \""`, `"-"`, "zoë", `"zoe\u0308"`, `"ada\u200b"`}
	for _, name := range names {
		n.logIn(name, "")
		n.logIn("zz", name)
	}
	out := sh.must(0, "sessions").out
	for _, name := range shown {
		wants(t, out, "\n"+name+"  ", "  "+name+"  ")
	}
	if r := sh.must(0, "rotate", "ada "); !strings.HasPrefix(r.out, `"ada ": `) {
		t.Error(r.out)
	}
}
