//go:build unix

package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestBenchChecksItsRolesBeforeItWrites(t *testing.T) {
	t.Parallel()
	o, dir := newTestCA(t), t.TempDir()
	o.sh.must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	o.sh.must(0, "cert", "admin", "--ca", o.dir, "--role", "operator,auditor")
	n := serveNode(t, dir, "n1", "--insecure=false",
		"--tls-ca", o.path("ca.crt"), "--tls-cert", o.path("n1.crt"), "--tls-key", o.path("n1.key"))
	admin := &shell{t: t, env: map[string]string{
		"KEYQUORUM_ADDR": n.rpc, "KEYQUORUM_TIMEOUT": "1m", "KEYQUORUM_TLS_CA": o.path("ca.crt"),
		"KEYQUORUM_TLS_CERT": o.path("admin.crt"), "KEYQUORUM_TLS_KEY": o.path("admin.key"),
	}}
	admin.pipe(0, "", "init --wait 1m")
	with := func(flags string) *shell {
		return &shell{t: t, env: map[string]string{
			"KEYQUORUM_ADDR": n.rpc, "KEYQUORUM_TLS_CA": o.path("ca.crt"),
			"KEYQUORUM_API_TOKEN": admin.pipe(0, "", "api-token create --ttl 1h "+flags).out,
		}}
	}
	for roles, missing := range map[string]string{
		"issuer,verifier": "revoker", "issuer,revoker": "verifier", "revoker": "issuer or verifier",
	} {
		wants(t, with("--role "+roles).must(1, smallBench()...).errors, "cannot act as "+missing+",")
	}
	limited := with("--role issuer,verifier,revoker --user-prefix shop: --audience shop --max-ttl 15m")
	if r := limited.must(1, smallBench()...); strings.Contains(r.errors, "may be left") {
		t.Errorf("users that were refused are reported as left:\n%s", r.errors)
	}

	// The audit files are written in order, so all earlier records are there once this run's are.
	report, _ := benchReportOf(t, limited.must(0, smallBench("--user-prefix", "shop:", "--audience", "shop")...))
	awaitLine(t, admin, report.UserPrefix, "audit", "--json")
	others := strings.ReplaceAll(admin.must(0, "audit", "--json").out, report.UserPrefix, "")
	if strings.Contains(others, "bench-") {
		t.Errorf("a refused run has written:\n%s", others)
	}
	if report.RefreshSkipped == "" {
		t.Error("an API token with --max-ttl and without --max-session has measured refreshes")
	}
	wantNoBenchUsers(t, admin)
}
