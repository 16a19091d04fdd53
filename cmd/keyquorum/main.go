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
	Demo   run.Demo        `cmd:"" group:"Start here" example:"demo" help:"Watch a short tour of a three-node cluster. It issues, verifies and revokes tokens, survives the loss of its leader, and keeps a page readable without a quorum. The nodes run in this process, on loopback. Their data is in a temporary folder that is removed at the end."`
	Dev    run.Dev         `cmd:"" group:"Start here" example:"dev" help:"Run one node in memory, to try things out. Other commands find it at its default address. All data is lost when it stops. It has no TLS and no access control, so it listens on loopback only."`
	Issue  tokens.Issue    `cmd:"" group:"Start here" example:"issue ada --session phone --ttl 15m" help:"Issue a token for a user who has logged in. Only the token is printed, so that you can pipe it. Whoever has the token can act as the user until it expires."`
	Verify tokens.Verify   `cmd:"" group:"Start here" example:"verify < token" help:"Verify a token. The exit code is 0 if it is valid. If it is not, the exit code is 1, and the output says why."`
	Revoke tokens.Revoke   `cmd:"" group:"Start here" example:"revoke ada --session phone" help:"Log a user out, on one device or on all. Use it also after a stolen token, a changed password or a lost device. Once the command has succeeded, no node accepts the tokens of these sessions."`
	Start  provision.Start `cmd:"" group:"Start here" example:"start cluster" help:"Run one node with TLS, and keep its data on disk. The first run creates the keyring and certificates, founds the cluster, and writes an application's credential to DIR/app.env. Later runs continue with the same data. The node renews its certificates as long as the CA's key is in DIR/root. Its other settings are in DIR/n1/serve.yaml."`
	Setup  provision.Setup `cmd:"" group:"Start here" example:"setup cluster" help:"Create the keys and settings of a new cluster. Each node gets a folder with all that it needs, and so does the operator. The folder \"root\" has the CA's key and the master keyring. Back it up, and keep it off the nodes: whoever has it can pose as any node and read every key. To add a node later, run setup again with --if-missing, and give --node twice: for the new node, and for one that is already in the cluster."`

	Sessions  tokens.Sessions  `cmd:"" group:"Sessions" example:"sessions ada" help:"Show the sessions of a user, or of all users."`
	Refresh   tokens.Refresh   `cmd:"" group:"Sessions" example:"refresh < tokens" help:"Exchange a refresh token for an access token. The input can be the whole output of \"issue --refresh\". The second line of the output is the refresh token to use next, so the output can replace the input. Presenting a spent refresh token ends its session."`
	SetClaims tokens.SetClaims `cmd:"" name:"set-claims" group:"Sessions" example:"set-claims ada --claims @claims.json" help:"Replace a user's claims without a logout. This works for sessions that have a refresh token. Once the command has succeeded, no node accepts their old access tokens, and the next refresh returns a token with the new claims."`
	Rotate    tokens.Rotate    `cmd:"" group:"Sessions" example:"rotate ada --session phone" help:"Replace a session's signing key now. Tokens of the old key stay valid until they expire, unless the cluster's mode is strict. The cluster rotates keys by itself when tokens expire. If a token was stolen, use revoke."`

	Gateway  gateway.Command      `cmd:"" group:"Cluster" example:"gateway --audience shop --cookie-name session" help:"Check the tokens of requests for a reverse proxy. The gateway runs beside nginx, Caddy, HAProxy, Traefik or Envoy, or beside an application that is not written in Go. It answers from its own cache. To configure the proxy, see docs/guides/gateway-proxy.md."`
	Rules    gateway.RulesCommand `cmd:"" group:"Cluster" example:"rules https://shop.example/admin --rules rules.yaml" help:"Show which gateway rules apply to a URL. It also checks the rule files, and needs no gateway or cluster."`
	Serve    run.Serve            `cmd:"" group:"Cluster" example:"serve --config cluster/n1/serve.yaml" help:"Run a node of a cluster. A new node waits until it can join a cluster, or until you found one with \"keyquorum init\". SIGTERM stops it gracefully. Certificates and the keyring are loaded again when their files change, and at once on SIGHUP."`
	Grow     provision.Grow       `cmd:"" group:"Cluster" example:"grow cluster --node n4=n4.internal" help:"Add nodes to a running cluster. It creates their folders, installs and starts them through ssh, updates the packaged gateways, and waits until the nodes vote. If wanted-voters is 1, it becomes 5. The node of start is restarted if it gets a new host. The exit code is that of status. It is safe to run the command again."`
	Push     provision.Push       `cmd:"" group:"Cluster" example:"push cluster --start" help:"Bring the machines in line with the cluster's folder. Each node gets its keyring, certificates and settings through ssh, and loads them without a restart. Packaged gateways get the nodes' addresses and the CA. If one machine fails, the others are still updated, and the exit code is 1. It is safe to run the command again."`
	Install  provision.Install    `cmd:"" group:"Cluster" example:"install n2 --start" help:"Install a node's files on this machine, as root. \"keyquorum push\" runs this for you. The files are checked before anything is changed, and go to /etc/keyquorum. A serve.yaml that you have edited there is kept."`
	Init     admin.Init           `cmd:"" group:"Cluster" example:"init --config cluster/operator/client.yaml --wait 60s" help:"Found a cluster out of new nodes. The first node in --addr founds it, and the others discover it and join. If that node is in a cluster already, nothing changes."`
	Status   admin.Status         `cmd:"" group:"Cluster" example:"status" help:"Show the cluster's health, and what to do next. The exit code is 0 if the cluster is healthy, 1 if it needs attention, and 3 if it has no leader or no node answers."`
	Console  console.Command      `cmd:"" group:"Cluster" example:"console --config cluster/operator/client.yaml" help:"Serve a web page that shows the cluster. There you can see health, plots, sessions and the audit log, check tokens, and log users out. The console listens on loopback, uses your credential, and prints a secret link."`
	Health   admin.Health         `cmd:"" group:"Cluster" example:"health --addr http://127.0.0.1:7403" help:"Ask one node whether it is ready for requests. The exit code is 0 if it is, 1 if not, and 3 if nothing answers. A --probe-listen address has no TLS: write http:// before it."`
	Bench    run.Bench            `cmd:"" group:"Cluster" example:"bench --users 10000 --callers 64" help:"Measure the cluster as an application sees it. It issues, verifies, refreshes and revokes tokens as fast as it can, which slows other callers. It needs the roles issuer, verifier and revoker. Its users have random names, and are logged out at the end, also after an error or one Ctrl-C. The audit records of these calls stay."`
	Settings admin.Settings       `cmd:"" group:"Cluster" example:"settings default-ttl=10m mode=strict" help:"Show or change the settings of the cluster. A change does not affect tokens that were already issued."`
	Backup   admin.Backup         `cmd:"" group:"Cluster" example:"backup create cluster --output cluster.tar.gz" help:"Create and check backups. \"keyquorum restore\" or \"keyquorum init --from\" recovers a cluster from one."`
	Restore  provision.Restore    `cmd:"" group:"Cluster" example:"restore cluster.tar.gz cluster" help:"Bring back a cluster's folder from an archive. With --old-cluster-is-off, it also recovers a cluster of one node. It never replaces a file, and refuses a folder that has a node's data or another cluster. For several nodes, continue with docs/runbooks/recover-cluster.md."`
	Remove   admin.Remove         `cmd:"" group:"Cluster" example:"remove n3" help:"Remove a node from the cluster for good. The node stops serving requests. This is refused if the cluster would lose its quorum."`
	Upgrade  admin.Upgrade        `cmd:"" group:"Cluster" example:"upgrade" help:"Switch the cluster to the newest data format. Run it after all nodes have the new version. Until then, new features are off, and each node can go back to the old version. The switch cannot be undone. It is refused while a member runs an old version or does not answer. It is safe to run the command again."`
	SetTime  admin.SetTime        `cmd:"" group:"Cluster" example:"set-time" help:"Set the log's time back after clocks ran ahead. Use it only if \"keyquorum status\" tells you to, and only after you have corrected the clocks. Users whose logins are dated after the new time have to log in again."`

	Migrate oldcli.Migrate `cmd:"" group:"Cluster" example:"migrate --data-dir data --keyring keyring" help:"Convert a data directory of release 0.0.1. The node must be stopped, and the original files are kept. In a cluster, convert only the node with the most up-to-date log: see docs/operating/migrating.md."`

	APIToken admin.APIToken `cmd:"" name:"api-token" group:"Access and keys" example:"api-token" help:"List, create and revoke API tokens. With an API token, a service can call the cluster without a certificate. Without a subcommand, all API tokens are listed."`
	Cert     provision.Cert `cmd:"" group:"Access and keys" example:"cert shop --ca cluster/root --role issuer,verifier" help:"Create a certificate for a client or a node. It is written to NAME.crt, and its private key to NAME.key."`
	Keyring  admin.Keyring  `cmd:"" group:"Access and keys" example:"keyring" help:"Show the master keys, and what to do next. Master keys encrypt the signing keys of all sessions. The subcommands create and change the keyring, which is the file that holds them."`
	Audit    admin.Audit    `cmd:"" group:"Access and keys" example:"audit --follow" help:"Show the audit records."`

	Completion cli.Completion `cmd:"" group:"This program" example:"completion bash" help:"Print a script that completes commands in a shell."`
	Version    versionCommand `cmd:"" group:"This program" example:"version" help:"Print the version."`
}

// Aliases is part of cli.Aliased.
func (*commands) Aliases(args []string) (grammar any, used bool) { return oldcli.Aliases(args) }

func main() {
	s := cli.NewSession(os.Stdin, os.Stdout, os.Stderr, os.LookupEnv)
	s.CatchSignals()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := harden(); err != nil {
		fmt.Fprintln(os.Stderr, "keyquorum: warning: core dumps could not be disabled, and can contain keys and tokens:", err)
	}
	s.Environ, s.Version = os.Environ(), thisBuild().Version
	os.Exit(s.Run(ctx, &commands{}, os.Args[1:]))
}
