package oldcli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/provision"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
)

type oldCA struct {
	Init        oldNewCA      `cmd:"" example:"setup cluster"`
	IssueNode   oldNodeCert   `cmd:"" example:"cert n4 --ca cluster/root --host n4.example"`
	IssueClient oldClientCert `cmd:"" example:"cert shop --ca cluster/root --role issuer,revoker"`
}

type oldNewCA struct {
	Dir      string        `arg:"" nonempty:"" help:"The CA's folder."`
	ValidFor time.Duration `percall:"" default:"87600h" help:"How long it is valid."`
	cli.Format
}

func (c *oldNewCA) Run(_ context.Context, s *cli.Session) error {
	if err := certs.CheckValidity(c.ValidFor); err != nil {
		return cli.Usagef("--valid-for: %v", err)
	}
	ca, err := certs.NewCAFor(c.ValidFor, nil)
	if err != nil {
		return err
	}
	if err = ca.Write(c.Dir); errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("there is a CA in %s already; it was not changed", c.Dir)
	}
	cert := ca.Certificate()
	answer := map[string]string{
		"certificate": filepath.Join(c.Dir, certs.CACertFile),
		"key":         filepath.Join(c.Dir, certs.CAKeyFile),
		"serial":      fmt.Sprintf("%040x", cert.SerialNumber),
		"notBefore":   cli.Time(cert.NotBefore),
		"notAfter":    cli.Time(cert.NotAfter),
	}
	return s.Answer(answer, err, func(out *cli.Printer) {
		out.Printf("Wrote the CA's certificate to %s, and its key to %s.\n", answer["certificate"], answer["key"])
		out.Printf("Keep %s secret, and off the nodes.\n", answer["key"])
	})
}

type oldCert struct {
	Dir      string        `arg:"" nonempty:"" help:"The CA's folder."`
	Name     string        `arg:"" help:"The name of the client or node."`
	Out      string        `percall:"" placeholder:"DIR" help:"The folder to write to. Default: the CA's."`
	ValidFor time.Duration `percall:"" default:"8760h" help:"How long it is valid."`
	cli.Format

	cert provision.Cert
}

func (c *oldCert) check(hosts, roles []string) []string {
	c.cert = provision.Cert{Name: c.Name, CA: c.Dir, Host: hosts, Role: roles, Out: c.Out, ValidFor: c.ValidFor}
	return c.cert.Check()
}

func (c *oldCert) Run(ctx context.Context, s *cli.Session) error { return c.cert.Run(ctx, s) }

type oldNodeCert struct {
	oldCert
	Host []string `percall:"" placeholder:"HOST" help:"The node's host names and addresses."`
}

func (c *oldNodeCert) Check() []string { return c.check(c.Host, nil) }

type oldClientCert struct {
	oldCert
	Role []string `percall:"" oneof:"verifier,issuer,revoker,viewer,operator,auditor" placeholder:"ROLE"`
}

func (c *oldClientCert) Check() []string {
	return c.check(nil, oldapi.WithRevoker(c.Role, "issuer", "revoker"))
}
