//go:build unix

// Package conformance checks that a login behaves the same in every language. Each framework has a small application with
// the same routes, which docs/internals/testing.md lists. The suite uses them as a browser does.
package conformance

import (
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.RealTime(m)) }

type check struct {
	name string
	run  func(*site)
	// rotation marks the checks whose course changes if a refresh replaces the refresh cookie, or the API is a gateway's.
	rotation bool
}

var checks = []check{
	{"guests", (*site).guests, false},
	{"credentials", (*site).credentials, false},
	{"refresh and cache headers", (*site).refresh, true},
	{"a late refresh cookie", (*site).lateRefreshCookie, true},
	{"parallel tabs", (*site).parallelTabs, true},
	{"a login ends the old session", (*site).loginEndsTheOldSession, false},
	{"labels", (*site).labels, false},
	{"claims that change during a login", (*site).claimsChangeDuringLogin, false},
	{"a refused login", (*site).refusedLogin, false},
	{"a switch of user in a request that refreshes", (*site).switchWhileRefreshing, true},
	{"a switch of user beside a slow refresh", (*site).switchBesideASlowRefresh, true},
	{"remember me", (*site).rememberMe, true},
	{"logout", (*site).logout, true},
	{"logout with an expired token", (*site).logoutWithAnExpiredToken, false},
	{"a repeated logout waits for finality", (*site).repeatedLogoutIsFinal, false},
	{"a changed password", (*site).changedPassword, true},
	{"a second factor", (*site).secondFactor, false},
	{"devices", (*site).devices, false},
	{"changed claims", (*site).changedClaims, true},
	{"watch", (*site).watch, true},
	{"cross-origin writes", (*site).crossOriginWrites, false},
	{"an outage", (*site).outage, true},
}

// Each application has its own "keyquorum start", and nothing but the variables of app.env.
func TestWithStart(t *testing.T) {
	forEachFramework(t, func(t *testing.T, f framework) { f.serve(t, start(t)).check() })
}

// A refresh replaces the refresh cookie only five minutes after the login. So these checks run again with a gateway, in
// front of a node whose clock the test can advance.
func TestWithRotation(t *testing.T) {
	forEachFramework(t, func(t *testing.T, f framework) { f.serve(t, startGateway(t)).check() })
}

// forEachFramework runs all frameworks at once, whatever -parallel says: most of their time is spent waiting.
func forEachFramework(t *testing.T, test func(*testing.T, framework), more ...framework) {
	t.Helper()
	testkit.Full(t)
	t.Parallel()
	var all sync.WaitGroup
	for _, f := range slices.Concat(frameworks, more) {
		all.Go(func() { t.Run(f.name, func(t *testing.T) { test(t, f) }) })
	}
	all.Wait()
}

func (s *site) check() {
	s.run(slices.DeleteFunc(slices.Clone(checks), func(c check) bool { return s.rotates() && !c.rotation }))
}

func (s *site) run(checks []check) {
	for _, c := range checks {
		s.Run(c.name, func(t *testing.T) { c.run(&site{t, s.backend, s.address, s.usesAPI}) })
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
