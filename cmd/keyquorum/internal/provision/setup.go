// Package provision has the commands that write the keys, certificates and settings files that nodes need to start.
package provision

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/seal"
)

// Setup creates all files that must exist before the first node starts.
type Setup struct {
	Dir       string   `arg:"" help:"The folder to write to."`
	Node      []string `sep:"none" percall:"" placeholder:"NAME=HOST,..." help:"A node's name, and the host names and addresses at which it can be reached. Other nodes use the first of them. Repeat the flag for each node. Default: n1, n2 and n3 on this machine."`
	Client    []string `sep:"none" percall:"" placeholder:"NAME=ROLE,..." help:"A client, such as gateway=verifier. It gets a folder like the operator's, with only these roles. Can be repeated."`
	IfMissing bool     `percall:"" help:"Keep existing files, and create what is missing. If this adds nodes, their addresses are added to the clients' settings. Nodes' copies of the keyring from before a rotation are replaced."`

	cli.Format

	// returning has the nodes that count although they were removed.
	returning []string
}

// CreatesSettings is part of cli.SettingsCreator.
func (*Setup) CreatesSettings() {}

func (c *Setup) Check() (faults []string) {
	if c.Dir == "" {
		faults = append(faults, "DIR: must not be empty")
	}
	seen := []string{rootFolder, operatorFolder, ".", ".."}
	checkName := func(flag, name string) {
		if err := identity.CheckName(name); err != nil {
			faults = append(faults, flag+": the name "+err.Error())
		}
		if slices.Contains(seen, name) {
			faults = append(faults, fmt.Sprintf("%s: the name %q is already used", flag, name))
		}
		seen = append(seen, name)
	}
	for _, n := range c.nodes() {
		checkName("--node", n.name)
		for _, host := range n.hosts {
			if err := certs.CheckHost(host); err != nil {
				faults = append(faults, "--node: "+err.Error())
			}
		}
	}
	for _, client := range c.clients() {
		checkName("--client", client.Name)
		for _, role := range client.Roles {
			if !slices.Contains(clientRoles, role) {
				faults = append(faults, fmt.Sprintf("--client: %q is none of the roles %s", role, clientRoles))
			}
		}
	}
	return faults
}

// The names of what setup writes.
const (
	rootFolder, operatorFolder = "root", "operator"
	keyringFile, dataFolder    = "keyring", "data"
	leafCert, leafKey          = "tls.crt", "tls.key"
	serveSettings, clientFile  = "serve.yaml", "client.yaml"
)

// The folders of a node on its own machine. docs/operating/cluster.md creates them.
const nodeConfig, nodeData = "/etc/keyquorum", "/var/lib/keyquorum"

func (c *Setup) Run(ctx context.Context, s *cli.Session) (err error) {
	if c.Dir, err = filepath.Abs(c.Dir); err != nil {
		return err
	}
	nodes, err := c.plannedNodes()
	if err != nil {
		return err
	}
	if err := c.checkFolders(ctx, nodes); err != nil {
		return err
	}
	if err := c.makeRoot(ctx); err != nil {
		return err
	}
	existing := c.find("*/" + serveSettings)
	added := slices.DeleteFunc(slices.Clone(nodes), func(n setupNode) bool { return exists(filepath.Join(c.folder(n.name), serveSettings)) })
	if len(existing) > 0 && len(added) == len(nodes) {
		return fmt.Errorf("%s has the nodes of a cluster, and no --node names one of them: add a --node for an existing node, so that the new nodes can find the cluster", c.Dir)
	}
	var updated []string
	if len(existing) > 0 && len(added) > 0 || exists(c.in(growingFile)) {
		updated, err = c.grow(nodes)
	} else {
		err = c.makeFolders(nodes)
	}
	if err != nil {
		return err
	}
	copies := admin.UpdateKeyringCopies(ctx, s, c.in(rootFolder, keyringFile))
	answer := map[string]string{"dir": c.Dir, "config": c.in(operatorFolder, clientFile)}
	return s.Answer(answer, nil, func(out *cli.Printer) {
		copies.Print(out)
		if len(added) == 0 && copies.WereCurrent() {
			out.Printf("Nothing is missing in %s.\n", c.Dir)
		}
		c.explain(out, added, updated)
	})
}

// growingFile exists while nodes are being added, so that the next run updates the addresses if this one does not.
const growingFile = ".adding-nodes"

// grow adds the missing nodes to an existing cluster, and returns the clients' updated files.
func (c *Setup) grow(nodes []setupNode) (updated []string, err error) {
	if err := plainfile.Replace(c.in(growingFile), nil); err != nil {
		return nil, err
	}
	if err := c.makeFolders(nodes); err != nil {
		return nil, err
	}
	if updated, err = c.updateAddresses(); err != nil {
		return nil, err
	}
	return updated, plainfile.Remove(c.in(growingFile))
}

// find returns the paths in the folder that match a pattern.
func (c *Setup) find(pattern string) []string {
	paths, _ := fs.Glob(os.DirFS(c.Dir), pattern) // only a malformed pattern is an error
	for i, path := range paths {
		paths[i] = c.in(path)
	}
	return paths
}

func (c *Setup) in(parts ...string) string {
	return filepath.Join(append([]string{c.Dir}, parts...)...)
}

// folder is where the files of a node or a client are.
func (c *Setup) folder(name string) string { return c.in(url.PathEscape(name)) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// checkFolders returns an error if a folder has a certificate for other hosts, or a CA certificate or a keyring that does not belong to
// the one in root. The nodes would not accept each other, and a backup of root could not decrypt the users' keys.
func (c *Setup) checkFolders(ctx context.Context, nodes []setupNode) error {
	var folders []string
	for _, n := range nodes {
		if err := c.checkHosts(n); err != nil {
			return err
		}
		folders = append(folders, c.folder(n.name))
	}
	for _, client := range c.clients() {
		if err := c.checkRoles(client); err != nil {
			return err
		}
		folders = append(folders, c.folder(client.Name))
	}
	for _, folder := range append(folders, c.in(operatorFolder)) {
		if err := errors.Join(c.checkCopy(ctx, folder, certs.CACertFile, sameCA), c.checkCopy(ctx, folder, keyringFile, sameKeyring)); err != nil {
			return err
		}
	}
	return nil
}

func (c *Setup) checkCopy(ctx context.Context, folder, file string, same func(ctx context.Context, first, copied string) (bool, error)) error {
	first, copied := c.in(rootFolder, file), filepath.Join(folder, file)
	if !exists(copied) {
		return nil
	}
	if !exists(first) {
		return fmt.Errorf("%s is missing, and %s is a copy of it: put it back, then run this again", first, copied)
	}
	fits, err := same(ctx, first, copied)
	if err == nil && !fits {
		err = fmt.Errorf("%s and %s belong to different clusters: put the one that the nodes use in place of the other, then run this again", first, copied)
	}
	return err
}

// sameCA reports whether a copy contains the CA's certificate. While a cluster changes its CA, the copy has others as well.
func sameCA(_ context.Context, first, copied string) (bool, error) {
	one, err := plainfile.Read(first, cli.MaxInput, nil)
	if err != nil {
		return false, err
	}
	all, err := plainfile.Read(copied, cli.MaxInput, nil)
	compact := func(pem []byte) []byte { return bytes.Join(bytes.Fields(pem), nil) } // line ends can differ
	return bytes.Contains(compact(all), compact(one)), err
}

// sameKeyring reports whether two files are versions of one keyring, which differ by added or dropped master keys.
func sameKeyring(ctx context.Context, first, copied string) (bool, error) {
	one, err := seal.File(first).Load(ctx)
	if err != nil {
		return false, err
	}
	other, err := seal.File(copied).Load(ctx)
	if err != nil {
		return false, err
	}
	_, err = one.Compare(other, func(uint32) bool { return false })
	return err == nil, nil
}

// certificate returns the certificate in the folder of a node or a client; nil if there is none.
func (c *Setup) certificate(name string) (cert *x509.Certificate, path string, err error) {
	path = filepath.Join(c.folder(name), leafCert)
	text, err := plainfile.Read(path, cli.MaxInput, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, path, nil
	}
	chain, invalid := certs.ParseCertificates(text)
	if err := errors.Join(err, invalid); err != nil {
		return nil, path, fmt.Errorf("%s: %w", path, err)
	}
	return chain[0], path, nil
}

// checkHosts returns an error if the node has a certificate that is not valid for its hosts.
func (c *Setup) checkHosts(n setupNode) error {
	cert, path, err := c.certificate(n.name)
	if cert == nil {
		return err
	}
	for _, host := range n.hosts {
		switch {
		case cert.VerifyHostname(host) == nil:
		case n.name == firstNode && exists(c.in(startFile)):
			return fmt.Errorf(`--node %s: %s is not for the host %s: first restart the node with `+
				`"keyquorum start %s --host %[3]s"`, n.name, path, host, c.Dir)
		case cli.HasNode(filepath.Join(c.folder(n.name), dataFolder)): // deleting the folder would lose the data
			return fmt.Errorf(`--node %s: %s is not for the host %s. Name the host that it is for; or replace it with `+
				`"keyquorum cert", and change the addresses in %s`, n.name, path, host, serveSettings)
		default:
			return fmt.Errorf("--node %s: %s is not for the host %s. Name the host that it is for; or, to replace the node, delete the folder %s and run this again",
				n.name, path, host, c.folder(n.name))
		}
	}
	return nil
}

// unlessKept returns err, unless it says that a file exists and --if-missing keeps it.
func (c *Setup) unlessKept(err error) error {
	switch {
	case !errors.Is(err, fs.ErrExist):
		return err
	case c.IfMissing:
		return nil
	}
	return fmt.Errorf("%s already has files, and none was changed. Name another folder, or add what is missing with --if-missing", c.Dir)
}

// removeLoneKey deletes the key of a run that was interrupted before it wrote the certificate. The file next is written
// after both: if it exists, the key may be in use.
func (c *Setup) removeLoneKey(dir, key, cert, next string) error {
	has := func(name string) bool { return exists(filepath.Join(dir, name)) }
	if c.IfMissing && has(key) && !has(cert) && !has(next) {
		return plainfile.Remove(filepath.Join(dir, key))
	}
	return nil
}

// makeRoot creates the CA and the keyring, if they are missing.
func (c *Setup) makeRoot(ctx context.Context) error {
	root := c.in(rootFolder)
	for _, dir := range []string{c.Dir, root} {
		if err := plainfile.MakeDir(dir); err != nil {
			return err
		}
	}
	ca, err := certs.NewCA(nil)
	if err == nil {
		err = c.removeLoneKey(root, certs.CAKeyFile, certs.CACertFile, keyringFile)
	}
	if err == nil {
		err = c.unlessKept(ca.Write(root))
	}
	if err == nil {
		err = c.unlessKept(seal.File(filepath.Join(root, keyringFile)).Init(ctx))
	}
	return err
}

// makeFolders creates the folders of the nodes, the clients and the operator.
func (c *Setup) makeFolders(nodes []setupNode) error {
	ca, err := certs.OpenCA(c.in(rootFolder), nil)
	if err != nil {
		return err
	}
	// A keyring that others can read or change is refused: its copies would look as if it had always been secret.
	keyring, err := plainfile.Read(c.in(rootFolder, keyringFile), seal.MaxText, plainfile.Private)
	if err != nil {
		return err
	}
	defer clear(keyring)
	for _, n := range nodes {
		if err := c.write(c.folder(n.name), ca, certs.Request{Name: n.name, Hosts: n.hosts},
			setupFile{keyringFile, keyring}, setupFile{serveSettings, c.serveSettings(n, addresses(nodes, gossipPort))}); err != nil {
			return err
		}
	}
	operator := certs.Request{Name: operatorFolder, Roles: []identity.Role{identity.Operator, identity.Issuer, identity.Verifier, identity.Auditor}}
	for _, client := range append(c.clients(), operator) {
		if err := c.writeClient(ca, client, addresses(nodes, requestPort)); err != nil {
			return err
		}
	}
	return nil
}

type setupFile struct {
	name string
	text []byte
}

// write creates a folder with a certificate, its key, the CA's certificate and other files.
func (c *Setup) write(dir string, ca *certs.CA, request certs.Request, more ...setupFile) error {
	err := c.writeLeaf(dir, ca, request)
	for _, f := range append([]setupFile{{certs.CACertFile, certs.EncodeCertificate(ca.Certificate())}}, more...) {
		if err == nil {
			err = c.unlessKept(plainfile.WriteNew(filepath.Join(dir, f.name), f.text, 0o600))
		}
	}
	return err
}

// writeLeaf creates a certificate and its key. It looks for an existing one first: a CA in its last year issues none.
func (c *Setup) writeLeaf(dir string, ca *certs.CA, request certs.Request) error {
	if c.IfMissing && exists(filepath.Join(dir, leafCert)) {
		return nil
	}
	leaf, err := ca.Issue(request)
	if err != nil {
		return err
	}
	if err := plainfile.MakeDir(dir); err != nil {
		return err
	}
	if err := c.removeLoneKey(dir, leafKey, leafCert, certs.CACertFile); err != nil {
		return err
	}
	return c.unlessKept(leaf.Write(filepath.Join(dir, leafCert), filepath.Join(dir, leafKey)))
}

// serveSettings returns the settings file that a node starts with.
func (c *Setup) serveSettings(n setupNode, join string) []byte {
	config, data := nodeConfig, nodeData
	if n.local {
		config, data = c.folder(n.name), filepath.Join(c.folder(n.name), dataFolder)
	}
	var text []byte
	for _, setting := range slices.Concat([][2]string{
		{"name", n.name},
		{"data-dir", data},
		{"keyring", config + "/" + keyringFile}, // with /, as the node's machine may not be like this one
		{"tls-cert", config + "/" + leafCert},
		{"tls-key", config + "/" + leafKey},
		{"tls-ca", config + "/" + certs.CACertFile},
	}, n.network(), [][2]string{
		{"join", join},
		{"audit-keep-size", "4GiB"},
	}) {
		text = fmt.Appendf(text, "%s: %q\n", setting[0], setting[1])
	}
	return text
}

// explain prints what to do with the new nodes. If they extend a cluster, updated has the clients' files.
func (c *Setup) explain(out *cli.Printer, nodes []setupNode, updated []string) {
	self, client := cli.Invoked(), c.in(operatorFolder, clientFile)
	for _, other := range c.clients() {
		out.Printf("The files of the client %s are in %s.\n", other.Name, c.folder(other.Name))
	}
	if len(nodes) == 0 {
		for _, path := range updated {
			out.Printf("%s now lists all nodes; update any copies.\n", path)
		}
		return
	}
	out.Printf("%s has a folder for each node and one for the operator.\n", c.Dir)
	out.Printf("%s\n", out.Paint(cli.Bold, "Keep it secret, and back up its folder "+rootFolder+"."))
	out.Paragraph("That folder has the CA's key and the master keyring. Whoever has them can pose as any node and read every key. If the keyring is lost, every key is lost.")
	out.Printf("\n")
	if nodes[0].local {
		out.Printf("Start the nodes, each in its own terminal:\n")
		for _, n := range nodes {
			out.Printf("  %s serve --config %s\n", self, filepath.Join(c.folder(n.name), serveSettings))
		}
	} else {
		out.Printf("Each node's folder goes to its machine, which needs the package:\n")
		for _, n := range nodes {
			out.Printf("  %s  to %s\n", c.folder(n.name), n.hosts[0])
		}
		out.Printf("Send them through ssh, and start the nodes:\n")
		out.Printf("  %s push %s --start\n", self, c.Dir)
		out.Printf("Without ssh or the package, see docs/operating/push.md.\n")
	}
	if len(updated) > 0 {
		out.Printf("They join by themselves, once the cluster is founded. These files now list all nodes; update any copies:\n")
		for _, path := range updated {
			out.Printf("  %s\n", path)
		}
		if exists(c.in(startFile)) {
			out.Printf("Let up to five nodes vote:\n  %s settings wanted-voters=5 --config %s\n", self, client)
		}
		out.Printf("Then check the cluster, which also tells you if wanted-voters is too low:\n  %s status --config %s\n", self, client)
		if !nodes[0].local {
			out.Printf("Or let \"%s grow %s\" do all this, with the same --node flags.\n", self, c.Dir)
		}
		return
	}
	export := "export KEYQUORUM_CONFIG=" + client
	if runtime.GOOS == "windows" {
		export = "$env:KEYQUORUM_CONFIG = '" + client + "'"
	}
	out.Printf("Then found the cluster:\n  %s\n  %s init --wait 60s\n", export, self)
}
