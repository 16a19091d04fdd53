package provision

import (
	"context"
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

// Cert issues a certificate for a node or a client.
type Cert struct {
	Name     string        `arg:"" help:"The name of the client or node. For a node, it must be the same as in \"keyquorum serve --name\"."`
	CA       string        `name:"ca" required:"" percall:"" placeholder:"DIR" help:"The folder with the CA's key, such as cluster/root after \"keyquorum setup cluster\"."`
	Host     []string      `percall:"" placeholder:"HOST" help:"For a node: the host names and addresses at which others reach it."`
	Role     []string      `percall:"" oneof:"verifier,issuer,refresher,revoker,viewer,operator,auditor" placeholder:"ROLE" help:"For a client: its roles, out of verifier, issuer, refresher, revoker, viewer, operator, auditor."`
	Out      string        `percall:"" placeholder:"DIR" help:"The folder to write to. Default: the CA's."`
	ValidFor time.Duration `percall:"" default:"8760h" help:"How long the certificate is valid. It cannot outlast the CA."`

	cli.Format
}

func (c *Cert) Check() (faults []string) {
	if err := identity.CheckName(c.Name); err != nil {
		faults = append(faults, "NAME: "+err.Error())
	}
	if (len(c.Host) == 0) == (len(c.Role) == 0) {
		faults = append(faults, "give --host for a node's certificate, or --role for a client's")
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

func (c *Cert) Run(_ context.Context, s *cli.Session) error {
	leaf, err := c.issue()
	if err != nil {
		return err
	}
	if c.Out == "" {
		c.Out = c.CA
	} else if err := plainfile.MakeDir(c.Out); err != nil {
		return err
	}
	base := filepath.Join(c.Out, url.PathEscape(c.Name))
	err = leaf.Write(base+".crt", base+".key")
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%[1]s.crt or %[1]s.key already exists and was not changed: write to another folder with --out, then move the files", base)
	}
	cert := leaf.Certificate()
	answer := struct {
		Name        string   `json:"name"`
		Roles       []string `json:"roles,omitempty"`
		Hosts       []string `json:"hosts,omitempty"`
		CA          string   `json:"ca"`
		Certificate string   `json:"certificate"`
		Key         string   `json:"key"`
		Serial      string   `json:"serial"`
		NotBefore   string   `json:"notBefore"`
		NotAfter    string   `json:"notAfter"`
	}{
		c.Name, c.Role, c.Host, filepath.Join(c.CA, certs.CACertFile), base + ".crt", base + ".key",
		fmt.Sprintf("%040x", cert.SerialNumber), cli.Time(cert.NotBefore), cli.Time(cert.NotAfter),
	}
	return s.Answer(answer, err, func(out *cli.Printer) {
		out.Printf("Wrote the certificate of %s to %s,\nand its private key to %s, readable by its owner only.\n\n", c.Name, answer.Certificate, answer.Key)
		out.Fields(cli.Fields{
			{"roles", strings.Join(c.Role, ", ")},
			{"hosts", strings.Join(c.Host, ", ")},
			{"serial", answer.Serial},
			{"valid from", answer.NotBefore},
			{"expires", answer.NotAfter},
		})
		out.Printf("\n%s Whoever has it can act as %s.\n", out.Paint(cli.Bold, "Keep "+answer.Key+" secret."), c.Name)
		out.Paragraph("Give %s these two files and %s, but never the CA's key. Create a new certificate before this one expires, in another folder: use --out.",
			c.Name, answer.CA)
		if slices.Contains(c.Role, string(identity.Refresher)) {
			out.Paragraph("Nodes that do not know the role refresher refuse the whole certificate: update them first.")
		}
	})
}

func (c *Cert) issue() (*certs.Pair, error) {
	ca, err := certs.OpenCA(c.CA, nil)
	if err != nil {
		return nil, err
	}
	request := certs.Request{Name: c.Name, Hosts: c.Host, ValidFor: c.ValidFor}
	for _, role := range c.Role {
		request.Roles = append(request.Roles, identity.Role(role))
	}
	return ca.Issue(request)
}
