package provision

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
)

var clientRoles = []identity.Role{
	identity.Verifier, identity.Issuer, identity.Refresher, identity.Revoker, identity.Viewer,
	identity.Operator, identity.Auditor,
}

// clients returns the certificates that --client asks for.
func (c *Setup) clients() (clients []certs.Request) {
	for _, given := range c.Client {
		name, list, _ := strings.Cut(given, "=")
		var roles []identity.Role
		for role := range strings.SplitSeq(list, ",") {
			roles = append(roles, identity.Role(strings.ToLower(strings.TrimSpace(role))))
		}
		slices.Sort(roles)
		clients = append(clients, certs.Request{Name: strings.TrimSpace(name), Roles: slices.Compact(roles)})
	}
	return clients
}

// checkRoles returns an error if the client already has a certificate with other roles.
func (c *Setup) checkRoles(client certs.Request) error {
	cert, path, err := c.certificate(client.Name)
	if cert == nil {
		return err
	}
	holder, err := identity.OfCertificate(cert)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if !slices.Equal(holder.Roles, client.Roles) {
		return fmt.Errorf("--client %s: %s has the roles %s: name those, or use another name",
			client.Name, path, holder.Roles)
	}
	return nil
}

// writeClient creates a client's folder, with a settings file for the nodes at addr.
func (c *Setup) writeClient(ca *certs.CA, client certs.Request, addr string) error {
	dir := c.folder(client.Name)
	settings := fmt.Appendf(nil, "addr: %q\ntls-ca: %q\ntls-cert: %q\ntls-key: %q\n",
		addr, filepath.Join(dir, certs.CACertFile), filepath.Join(dir, leafCert), filepath.Join(dir, leafKey))
	return c.write(dir, ca, client, setupFile{clientFile, settings})
}
