package main

import "github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"

// Suggestions is part of cli.Suggester. The keys are commands that other tools have, and that newcomers try here.
func (*commands) Suggestions() cli.Suggestions {
	return cli.Suggestions{ //nolint:gosec // G101: advice, not credentials
		"login, signin, authenticate, sign, mint":                    `To log in a user whose password you have checked, run "keyquorum issue USER". To authenticate yourself to a cluster, add --config DIR/operator/client.yaml to each command.`,
		"logout, signout, logoff, invalidate, kick, sessions revoke": `To log a user out, run "keyquorum revoke USER". For one device only, add --session ID.`,
		"validate, check, inspect, introspect, decode, whoami":       `To check a token and see its user, run "keyquorum verify < token".`,
		"renew, extend":                                                 `To get a new access token, run "keyquorum refresh < tokens". To renew a certificate, see "keyquorum help cert".`,
		"token, tokens":                                                 `For users' tokens, run "keyquorum issue USER", "keyquorum verify" or "keyquorum revoke USER". For the credentials of applications, run "keyquorum api-token".`,
		"ls, list, users, session":                                      `To list the sessions, run "keyquorum sessions". To list the nodes, run "keyquorum status".`,
		"recover, backup restore, backup recover":                       `To recover a single node, see "keyquorum help restore". For several, start empty nodes and run "keyquorum init --from BACKUP --old-cluster-is-off". First read docs/runbooks/recover-cluster.md.`,
		"snapshot, dump, export, backup save":                           `To back up a cluster, run "keyquorum backup create DIR --output FILE".`,
		"join, add, addnode, cluster join, cluster add":                 `A new node joins by itself. Create its files with "keyquorum setup DIR --if-missing --node OLD=HOST --node NEW=HOST", where OLD is a node of the cluster. Then run "keyquorum serve --config FILE" on its machine.`,
		"leave, rm, removenode, decommission, cluster leave":            `To take a node out of the cluster, run "keyquorum remove NODE".`,
		"ps, nodes, members, peers, info, leader":                       `To see the nodes and their health, run "keyquorum status".`,
		"run, up, server, agent, daemon":                                `To try Keyquorum, run "keyquorum dev". For a node that keeps its data, run "keyquorum start DIR".`,
		"stop, down, shutdown, restart":                                 `To stop a node, press Ctrl-C or send it SIGTERM. To take it out of the cluster for good, run "keyquorum remove NODE".`,
		"bootstrap, cluster create":                                     `To create a cluster of one node, run "keyquorum start DIR". For several nodes, begin with "keyquorum setup DIR".`,
		"config, configure, set, get":                                   `To see the cluster's settings, run "keyquorum settings". To change one, add NAME=VALUE.`,
		"log, logs, events, history, audit list, audit show, audit log": `To see who did what, run "keyquorum audit". A node writes its own log to standard error.`,
		"ui, web, dashboard":                                            `To see the cluster in a browser, run "keyquorum console".`,
		"api-token delete, api-token remove, api-token rm":              `To end an API token, run "keyquorum api-token revoke ID".`,
	}
}
