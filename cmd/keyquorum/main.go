// Command keyquorum is both the server, a node of a Keyquorum cluster, and its command-line client.
//
// This file lists the commands. Their code is in the packages below internal. To add one, see CONTRIBUTING.md.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/console"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/oldcli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/provision"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/tokens"
)

// commands has all commands, in the order in which they are listed. Those of the first group are for newcomers.
type commands struct {
	Demo   run.Demo        `cmd:"" group:"Start here" example:"demo" help:"See three nodes issue, verify, revoke, fail over. They run in this process, on loopback, with their logs in a temporary folder that is removed at the end."`
	Dev    run.Dev         `cmd:"" group:"Start here" example:"dev" help:"Run one node in memory, for the commands below. Everything is lost at its end. It has no TLS and no access control, so it listens on loopback only."`
	Issue  tokens.Issue    `cmd:"" group:"Start here" example:"issue ada --session phone --ttl 15m" help:"Issue a token for a user who has logged in. Prints only the token, so that you can pipe it. Whoever has it can act as the user until it expires."`
	Verify tokens.Verify   `cmd:"" group:"Start here" example:"verify < token" help:"Verify a token. The exit code is 0 if it is valid, and 1 if not; then the answer says why."`
	Revoke tokens.Revoke   `cmd:"" group:"Start here" example:"revoke ada --session phone" help:"End sessions of a user. Use it after a stolen token, a changed password or a lost device. When it returns, no node accepts the tokens of these sessions."`
	Start  provision.Start `cmd:"" group:"Start here" example:"start cluster" help:"Run one durable node, with TLS. The first run makes the keyring and certificates, founds the cluster, and writes an application's credential to DIR/app.env. Later runs continue with the same data. It renews its certificates while DIR/root has the CA's key. Other settings of the node are in DIR/n1/serve.yaml."`
	Setup  provision.Setup `cmd:"" group:"Start here" example:"setup cluster" help:"Make the keys and settings of a new cluster. Each node gets a folder with all that it needs, and so does the operator. The folder \"root\" has the CA's key and the master keyring: back it up, and keep it away from the nodes, as whoever has it can be every node and read every key. To add a node later, use --if-missing, and --node for the new node and for one that is in the cluster."`

	Sessions  tokens.Sessions  `cmd:"" group:"Sessions" example:"sessions ada" help:"Show the sessions of a user, or of all users."`
	Refresh   tokens.Refresh   `cmd:"" group:"Sessions" example:"refresh < tokens" help:"Exchange a refresh token for an access token. If there is a second line, it replaces the refresh token. The input can be the whole output of \"issue --refresh\". A refresh token that was replaced earlier ends its session."`
	SetClaims tokens.SetClaims `cmd:"" name:"set-claims" group:"Sessions" example:"set-claims ada --claims @claims.json" help:"Replace a user's claims without a logout. It changes sessions with a refresh token. When it returns, no node accepts their old access tokens."`
	Rotate    tokens.Rotate    `cmd:"" group:"Sessions" example:"rotate ada --session phone" help:"Replace a session's key before its time. Tokens of the old key stay valid until they expire, unless the cluster's mode is strict. The cluster rotates keys by itself when tokens expire. If a token was stolen, use revoke."`

	Gateway  gateway.Command      `cmd:"" group:"Cluster" example:"gateway --audience shop --cookie-name session" help:"Answer a proxy that asks whether a request has a valid token. It runs beside nginx, Caddy, HAProxy, Traefik or Envoy, or an application that is not written in Go, and answers from its own memory. docs/guides/gateway.md has their configurations."`
	Rules    gateway.RulesCommand `cmd:"" group:"Cluster" example:"rules https://shop.example/admin --rules rules.yaml" help:"Show which gateway rules apply to a URL. It also checks the rule files, and needs no gateway or cluster."`
	Serve    run.Serve            `cmd:"" group:"Cluster" example:"serve --config cluster/n1/serve.yaml" help:"Run a node of a cluster. It waits until its cluster is founded: run \"keyquorum init\" once. SIGTERM stops it gracefully. Certificates and the keyring are loaded again when their files change."`
	Init     admin.Init           `cmd:"" group:"Cluster" example:"init --config cluster/operator/client.yaml --wait 60s" help:"Found the cluster, once. This happens at the first node in --addr; the others find it and join. If it is in a cluster already, nothing changes."`
	Status   admin.Status         `cmd:"" group:"Cluster" example:"status" help:"Show the cluster and its nodes, and what to do. The exit code is 0 if the cluster is healthy, 1 if it accepts writes but something is to be done, and 3 if it accepts no writes or nobody answers."`
	Console  console.Command      `cmd:"" group:"Cluster" example:"console --config cluster/operator/client.yaml" help:"Serve a web page that shows the cluster. It has health, plots, sessions with a logout, token checks and the audit log. It listens on loopback, uses your credential, and prints a secret link."`
	Health   admin.Health         `cmd:"" group:"Cluster" example:"health --addr http://127.0.0.1:7403" help:"Ask one node whether it can serve. The exit code is 0 if it can, 1 if not, and 3 if nothing answers. A --probe-listen address has no TLS: write http:// before it."`
	Bench    run.Bench            `cmd:"" group:"Cluster" example:"bench --users 10000 --callers 64" help:"Measure the cluster as an application sees it. It issues, verifies, refreshes and revokes tokens as fast as it can, which slows other callers, and needs the roles issuer, verifier and revoker. Its users have random names, and are removed at the end, also after an error or one Ctrl-C. The audit records of these calls stay."`
	Settings admin.Settings       `cmd:"" group:"Cluster" example:"settings default-ttl=10m mode=strict" help:"Show or change the settings of the cluster. Tokens that were issued before do not change."`
	Backup   admin.Backup         `cmd:"" group:"Cluster" example:"backup create --output keyquorum.backup" help:"Create and check backups. \"keyquorum init --from\" recovers a cluster from one."`
	Remove   admin.Remove         `cmd:"" group:"Cluster" example:"remove n3" help:"Remove a node permanently. It stops serving. This is refused if the cluster would lose its quorum."`
	Upgrade  admin.Upgrade        `cmd:"" group:"Cluster" example:"upgrade" help:"Switch to the newest format after all nodes are updated. Until then, new features are off, and each node can go back to the old version. This cannot be undone. It is refused while a member is too old or does not respond, and it is safe to run again."`
	SetTime  admin.SetTime        `cmd:"" group:"Cluster" example:"set-time" help:"Set the log's time back after clocks were ahead. Use it if \"keyquorum status\" names it, and only when the clocks are right again. Users who logged in after the new time, by the log, have to log in again."`

	Migrate oldcli.Migrate `cmd:"" group:"Cluster" example:"migrate --data-dir data --keyring keyring" help:"Convert a data directory of commit 1cfdf08. The node must be stopped, and the original files are kept. In a cluster, convert only the node with the most up-to-date log: see docs/operating/migrating.md."`

	APIToken admin.APIToken `cmd:"" name:"api-token" group:"Access and keys" example:"api-token" help:"Show API tokens, for callers without a certificate."`
	Cert     provision.Cert `cmd:"" group:"Access and keys" example:"cert shop --ca cluster/root --role issuer,verifier" help:"Make a certificate for a client or a node. Writes NAME.crt and NAME.key."`
	Keyring  admin.Keyring  `cmd:"" group:"Access and keys" example:"keyring" help:"Show the master keys, and what to do next. They encrypt the keys of all sessions."`
	Audit    admin.Audit    `cmd:"" group:"Access and keys" example:"audit --follow" help:"Show the audit records."`

	Completion cli.Completion `cmd:"" group:"This program" example:"completion bash" help:"Print a script that completes commands in a shell."`
	Version    versionCommand `cmd:"" group:"This program" example:"version" help:"Print the version."`
}

// Aliases is part of cli.Aliased.
func (*commands) Aliases(args []string) (grammar any, used bool) { return oldcli.Aliases(args) }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := harden(); err != nil {
		fmt.Fprintln(os.Stderr, "keyquorum: warning: core dumps could not be disabled, and can contain keys and tokens:", err)
	}
	s := cli.NewSession(os.Stdin, os.Stdout, os.Stderr, os.LookupEnv)
	s.Environ, s.Version = os.Environ(), thisBuild().Version
	os.Exit(s.Run(ctx, &commands{}, os.Args[1:]))
}
