package provision

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Cert issues or renews a certificate for a node or a client.
type Cert struct {
	Name     string        `arg:"" help:"The name of the client or node. For a node, it must be the same as in \"keyquorum serve --name\"."`
	CA       string        `name:"ca" required:"" percall:"" placeholder:"DIR" help:"The folder with the CA's key, such as cluster/root after \"keyquorum setup cluster\"."`
	Host     []string      `percall:"" placeholder:"HOST" help:"For a node: the host names and addresses at which others reach it."`
	Role     []string      `percall:"" oneof:"verifier,issuer,refresher,revoker,viewer,operator,auditor" placeholder:"ROLE" help:"For a client: its roles, out of verifier, issuer, refresher, revoker, viewer, operator, auditor."`
	Renew    bool          `percall:"" help:"Replace the existing certificate with one for the same hosts or roles, and keep its key. Without --out, it is the one in the folder that setup made for NAME, or else the one in the CA's folder."`
	Out      string        `percall:"" placeholder:"DIR" help:"The folder to write to. Default: the CA's. With --renew: the folder that has NAME.crt or tls.crt, such as /etc/keyquorum."`
	Push     bool          `percall:"" help:"With --renew: deliver the certificate to its node, as \"keyquorum push\" does."`
	ValidFor time.Duration `percall:"" default:"8760h" help:"How long the certificate is valid. It cannot outlast the CA."`
	Remote

	cli.Format
}

func (c *Cert) Check() (faults []string) {
	if err := identity.CheckName(c.Name); err != nil {
		faults = append(faults, "NAME: "+err.Error())
	}
	if c.Renew && len(c.Host)+len(c.Role) > 0 {
		faults = append(faults, "--renew: keeps the certificate's hosts and roles: leave out --host and --role, or create a new certificate")
	} else if !c.Renew && (len(c.Host) == 0) == (len(c.Role) == 0) {
		faults = append(faults, "give --host for a node's certificate, or --role for a client's, or --renew for an existing one")
	}
	if c.Push && (!c.Renew || c.Out != "") {
		faults = append(faults, "--push: needs --renew, and cannot be used together with --out")
	}
	for _, host := range c.Host {
		if err := certs.CheckHost(host); err != nil {
			faults = append(faults, "--host: "+err.Error())
		}
	}
	if err := certs.CheckValidity(c.ValidFor); err != nil {
		faults = append(faults, "--valid-for: "+err.Error())
	}
	return faults
}

func (c *Cert) Run(ctx context.Context, s *cli.Session) error {
	ca, err := certs.OpenCA(c.CA, nil)
	if err != nil {
		return err
	}
	if c.Push && !c.isOfNode() {
		return fmt.Errorf("--push: %s has no node %q: leave out --push, and copy a client's certificate yourself", c.cluster(), c.Name)
	}
	write, explain := c.create, c.explainNew
	if c.Renew {
		write, explain = c.renew, c.explainRenewed
	}
	cert, base, err := write(ca)
	if err != nil {
		return err
	}
	answer := certAnswer{
		c.Name, c.Role, c.Host, filepath.Join(c.CA, certs.CACertFile), base + ".crt", base + ".key",
		fmt.Sprintf("%040x", cert.SerialNumber), cli.Time(cert.NotBefore), cli.Time(cert.NotAfter),
	}
	if err := s.Answer(answer, nil, func(out *cli.Printer) { explain(out, answer) }); err != nil || !c.Push {
		return err
	}
	results, err := (&Push{Dir: c.cluster(), Names: []string{c.Name}, Remote: c.Remote}).deliver(ctx, s)
	if s.JSON {
		return cmp.Or(cli.List(s, results, nil, nil), err)
	}
	return err
}

// cluster returns the folder that has the CA's.
func (c *Cert) cluster() string { return filepath.Join(c.CA, "..") }

// isOfNode reports whether the cluster's folder has a node with the certificate's name.
func (c *Cert) isOfNode() bool {
	return exists(filepath.Join(c.cluster(), url.PathEscape(c.Name), serveSettings))
}

// create writes a new certificate and its key. base is the path of both files, without the extension.
func (c *Cert) create(ca *certs.CA) (cert *x509.Certificate, base string, err error) {
	request := certs.Request{Name: c.Name, Hosts: c.Host, ValidFor: c.ValidFor}
	for _, role := range c.Role {
		request.Roles = append(request.Roles, identity.Role(role))
	}
	leaf, err := ca.Issue(request)
	if err == nil && c.Out != "" {
		err = plainfile.MakeDir(c.Out)
	}
	if err != nil {
		return nil, "", err
	}
	base = filepath.Join(cmp.Or(c.Out, c.CA), url.PathEscape(c.Name))
	err = leaf.Write(base+".crt", base+".key")
	if errors.Is(err, fs.ErrExist) {
		err = fmt.Errorf("%[1]s.crt or %[1]s.key already exists and was not changed: renew it with --renew, or write to another folder with --out", base)
	}
	return leaf.Certificate(), base, err
}

// renew is like create for an existing certificate, from which it sets Host and Role.
func (c *Cert) renew(ca *certs.CA) (cert *x509.Certificate, base string, err error) {
	name := url.PathEscape(c.Name)
	paths := []string{filepath.Join(c.CA, "..", name, leafCert), filepath.Join(c.CA, name+".crt")}
	if c.Out != "" {
		paths = []string{filepath.Join(c.Out, name+".crt"), filepath.Join(c.Out, leafCert)}
	}
	found := slices.IndexFunc(paths, exists)
	if found < 0 {
		return nil, "", fmt.Errorf("there is no certificate at %s: name its folder with --out", cli.Either(paths))
	}
	cert, request, err := ca.Reissue(paths[found], c.Name, c.ValidFor)
	c.Host = request.Hosts
	for _, role := range request.Roles {
		c.Role = append(c.Role, string(role))
	}
	return cert, strings.TrimSuffix(paths[found], ".crt"), err
}

type certAnswer struct {
	Name        string   `json:"name"`
	Roles       []string `json:"roles,omitempty"`
	Hosts       []string `json:"hosts,omitempty"`
	CA          string   `json:"ca"`
	Certificate string   `json:"certificate"`
	Key         string   `json:"key"`
	Serial      string   `json:"serial"`
	NotBefore   string   `json:"notBefore"`
	NotAfter    string   `json:"notAfter"`
}

func (a certAnswer) fields() cli.Fields {
	return cli.Fields{
		{"roles", strings.Join(a.Roles, ", ")},
		{"hosts", strings.Join(a.Hosts, ", ")},
		{"serial", a.Serial},
		{"valid from", a.NotBefore},
		{"expires", a.NotAfter},
	}
}

func (c *Cert) explainNew(out *cli.Printer, a certAnswer) {
	out.Printf("Wrote the certificate of %s to %s,\nand its private key to %s, readable by its owner only.\n\n", c.Name, a.Certificate, a.Key)
	out.Fields(a.fields())
	out.Printf("\n%s Whoever has it can act as %s.\n", out.Paint(cli.Bold, "Keep "+a.Key+" secret."), c.Name)
	out.Paragraph("Give %s these two files and %s, but never the CA's key. Renew the certificate before it expires, with --renew.", c.Name, a.CA)
	if slices.Contains(c.Role, string(identity.Refresher)) {
		out.Paragraph("Nodes that do not know the role refresher refuse the whole certificate: update them first.")
	}
}

func (c *Cert) explainRenewed(out *cli.Printer, a certAnswer) {
	out.Printf("Renewed the certificate of %s in %s. Its key stays the same.\n\n", c.Name, a.Certificate)
	out.Fields(a.fields())
	out.Printf("\n")
	switch {
	case c.Push:
	case c.Out == "" && c.isOfNode():
		out.Printf("Deliver it to the node, which loads it without a restart:\n  %s push %s %s\n", cli.Invoked(), c.cluster(), c.Name)
	default:
		out.Paragraph("If %s runs with a copy of this file, replace that copy. Nodes and gateways load it without a restart.", c.Name)
	}
}
