package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/console"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type consoleCommand struct {
	Listen string `percall:"" form:"hostport" default:"127.0.0.1:0" placeholder:"HOST:PORT" help:"A loopback address. Port 0 for any free port."`
	cli.Cluster
}

// anyLoopbackPort suits the console, as its link changes with each start anyway.
const anyLoopbackPort = "127.0.0.1:0"

func (c *consoleCommand) Check() []string {
	if !isLoopback(c.Listen) {
		return []string{"--listen: the console has no TLS and acts with your credential: use a loopback address, " +
			"and an SSH tunnel from other machines"}
	}
	return nil
}

// isLoopback reports whether only this machine can reach HOST:PORT.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

func (c *consoleCommand) Run(ctx context.Context, s *cli.Session) error {
	page, err := newConsole(c.Listen, &c.Cluster)
	if err != nil {
		return fmt.Errorf("--listen: %w (for any free port, leave it out)", err)
	}
	_ = s.Answer(map[string]string{"url": page.Link()}, nil, func(out *cli.Printer) { // s.Out remembers the error
		out.Printf("%s\n\nOpen this link in a browser on this machine. Keep it secret: it gives access\n"+
			"with your credential. Stop the console with Ctrl-C.\n", page.Link())
	})
	return page.Run(ctx)
}

func newConsole(address string, c *cli.Cluster) (*console.Console, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	return console.New(listener, console.Config{
		Addrs: c.Addr, Dialer: c, Rules: consoleRules{c}, Timeout: cmp.Or(c.Timeout, 2*memberTimeout),
		Certificates: append(
			expiriesIn(c.TLSCert, "Your certificate", `Renew it with "keyquorum cert".`),
			expiriesIn(c.TLSCA, "CA", "Change the CA: see docs/operating/access.md.")...),
	}), nil
}

// expiriesIn returns when the certificates in a file expire. The client has reported any error in the file.
func expiriesIn(path, kind, remedy string) (all []console.Expiry) {
	if path == "" {
		return nil
	}
	text, _ := plainfile.Read(path, cli.MaxInput, nil)
	chain, _ := certs.ParseCertificates(text)
	for _, cert := range chain {
		name := cmp.Or(cert.Subject.CommonName, path)
		all = append(all, console.Expiry{Kind: kind, Name: name, At: cert.NotAfter, Remedy: remedy})
	}
	return all
}

// consoleRules gives the console the conclusions of status, and the filter of audit.
type consoleRules struct{ cluster *cli.Cluster }

func (consoleRules) Conclude(asked *v1.StatusResponse, nodes []console.Node) console.Health {
	var rows []row
	for _, n := range nodes {
		rows = append(rows, row{n.Member, n.Status})
	}
	verdict, state := judge(asked, rows)
	all := clusterWide(asked, rows)
	health := console.Health{Level: console.Warning, Verdict: verdict, Warnings: all.GetWarnings()}
	if state == nil {
		health.Level, health.Verdict = console.Good, strings.TrimPrefix(verdict, "healthy: ")
	} else if errors.Is(state, cli.ErrUnsettled) {
		health.Level = console.Bad
	}
	if advice := all.GetUpgradeAdvice(); advice != "" {
		health.Warnings = append(health.Warnings, "Upgrade: "+advice)
	}
	health.Warnings = append(health.Warnings, attributed(rows, func(res *v1.StatusResponse) []string {
		return []string{res.GetTimingAdvice()}
	})...)
	return health
}

func (r consoleRules) Unanswered(err error) string {
	switch {
	case refusedToken(r.cluster, err):
		return tokenWithoutQuorum
	case errors.Is(err, rpcclient.ErrUnauthenticated):
		return "the nodes do not accept the credential: start the console with --config DIR/operator/client.yaml"
	}
	return "no node answers: check that one runs, and start the console with its --addr and your --config"
}

func (consoleRules) Role(m *v1.Member, leader string) string { return roleName(m, leader) }

func (consoleRules) Filter(user, kind, until string) (console.Filter, error) {
	end, err := parseAuditTime(until, time.Now())
	if err != nil {
		return nil, err
	}
	f := &consoleFilter{auditFilter{user: user, until: end}}
	if kind != "" {
		f.kinds = make([]audit.Kind, 1)
		f.kinds[0], err = parseAuditKind(kind)
	}
	return f, err
}

type consoleFilter struct{ auditFilter }

func (f *consoleFilter) Matches(r *v1.AuditRecord) bool { return f.matches(r) }

func (f *consoleFilter) Last(ctx context.Context, node *rpcclient.Client, stored uint64) (uint64, error) {
	if f.until.IsZero() {
		return stored, nil
	}
	after, err := (&auditFilter{since: f.until}).first(ctx, node, stored)
	return after - 1, err
}
