package main

import (
	"os"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
)

func TestOldCommandLinesParse(t *testing.T) {
	config := settingsIn(t, "data-dir: data\nlog-format: json\nttl: 1m\n") // one file serves all commands
	for _, line := range []string{
		"cluster init --no-api-token --wait 1s --max-staleness 9s --audit-issued true --leader-region=",
		"cluster settings set --default-ttl 1m --min-ttl 1s --max-ttl 1h --forget-after 0 --wanted-voters 5",
		"cluster settings get", "cluster status", "cluster members", "cluster remove n1", "cluster transfer-leadership",
		"keys get ada", "keys list --limit 1", "delete ada", "api-token list", "audit tail --once --from 1",
		"keyring status file", "keyring retire --master-key 1", "verify - --omit-claims", "health --live",
		"ca init ca --valid-for 48h", "ca issue-node ca n1 --host a,b", "ca issue-client ca ops --role operator",
	} {
		args := append([]string{"--config", config}, strings.Fields(line)...)
		if messages := new(shell).parse(new(commands), args...); messages != "" {
			t.Errorf("%s: %s", line, messages)
		}
	}
}

func TestAliasesDoNotShadowTodaysCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("status", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"keyring status", "audit --user tail", "issue delete", "revoke -- --expected-key-id", "--config cluster status",
	} {
		if _, used := new(commands).Aliases(strings.Fields(line)); used {
			t.Errorf("%q is taken for an alias", line)
		}
	}
}

func TestOldLogFormat(t *testing.T) {
	var log strings.Builder
	serve := run.Serve{LogFormat: "json", LogLevel: "info"}
	serve.Logger(new(shell).session(&log, &log).Err).Info("started")
	wants(t, log.String(), `"msg":"started"`)
}

func TestOldCommandLetsAnIssuerRevoke(t *testing.T) {
	ca, sh := t.TempDir(), &shell{t: t}
	sh.must(0, "ca", "init", ca)
	for role, want := range map[string]string{"issuer": `["issuer","revoker"]`, "verifier": `["verifier"]`} {
		wants(t, sh.must(0, "ca", "issue-client", ca, role, "--role", role, "--json").out, want)
	}
}
