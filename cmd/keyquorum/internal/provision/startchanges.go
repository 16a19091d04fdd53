package provision

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// This file has what start does if its machine or its folder has changed since the last run.

// existingFolder returns the folder, or else the one in which it will be created.
func (d *startDir) existingFolder() string {
	path := d.Dir
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return path
}

// unitMark returns the file which records that a cluster has run in the folder of singleUnit. It is outside that folder,
// which systemd creates again, empty, after it was deleted or moved.
func unitMark() string { return packaged(nodeConfig, foundedFile) }

// markMachine writes unitMark, if the package has created the folder for it.
func (d *startDir) markMachine(log *slog.Logger) {
	if !isSingleUnitFolder(d.Dir) || !isFile(packaged(nodeConfig)) {
		return
	}
	if err := writeMark(unitMark()); err != nil {
		log.Warn("cannot record that this machine has a cluster: if its folder is lost, the next start founds another", "error", err)
	}
}

const markText = "This file keeps \"keyquorum start\" from founding a second cluster here.\n"

func writeMark(path string) error {
	if isFile(path) {
		return nil
	}
	return plainfile.WriteNew(path, []byte(markText), 0o600)
}

// isFile differs from exists in a folder that this user cannot enter.
func isFile(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// checkNotMoved refuses to begin anew where a cluster's files were moved away. The new cluster would look healthy,
// but have another CA and keyring than the applications, the backups and the other nodes.
func (d *startDir) checkNotMoved() error {
	const lostData = `If the node's data is lost, see docs/runbooks/node-does-not-start.md`
	if exists(d.in(startFile)) {
		return nil
	}
	moved := d.movedTo()
	if (d.Dir == packaged(nodeData) || isSingleUnitFolder(d.Dir)) && moved == "" && isFile(unitMark()) {
		return fmt.Errorf(`this machine had a cluster, but %[1]s has no %[2]s: stop the unit keyquorum-single, and mount or move `+
			`the folder back. If it is lost, run "keyquorum restore BACKUP %[1]s": see docs/runbooks/disk-lost.md if the cluster `+
			`has other nodes, and restore-single-node.md if not. `+
			`To begin anew, with other keys and no sessions, empty the folder and delete %[3]s`, d.Dir, startFile, unitMark())
	}
	if moved != "" {
		return fmt.Errorf("%s has no cluster, but %s has the one that ran there, with its CA and keyring: stop the service, and move "+
			"that folder back. %s. For a new cluster, name another folder, or move the old one further away", d.Dir, moved, lostData)
	}
	if exists(d.in(foundedFile)) {
		return fmt.Errorf("%s had a cluster, but its %s is gone: put the folder's files back. %s. "+
			"For a new cluster, name a new or empty folder, or delete all of this one, with %s", d.Dir, startFile, lostData, foundedFile)
	}
	return nil
}

// movedTo returns a folder of this user beside this one, whose cluster last ran here; empty if there is none.
func (d *startDir) movedTo() string {
	parent := filepath.Dir(d.Dir)
	entries, _ := os.ReadDir(parent) // without them, there is no telling
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil || !info.IsDir() {
			continue
		}
		if owner, ok := plainfile.Owner(info); ok && owner != os.Geteuid() && !plainfile.OfService(info) {
			continue
		}
		folder := filepath.Join(parent, entry.Name())
		if state, err := readStartState(filepath.Join(folder, startFile)); err == nil && state.Dir == d.Dir && state.Cluster != "" {
			return folder
		}
	}
	return ""
}

// closeSecrets takes the keys in the folder away from this process's own group, and returns their paths. Kubernetes'
// fsGroup gives them to it at every mount. Keys that others can read stay as they are, so that they are refused.
func (d *startDir) closeSecrets() (closed []string) {
	for _, path := range slices.Concat(d.find("*/"+keyringFile), d.find("*/"+leafKey), d.find("*/"+certs.CAKeyFile)) {
		if plainfile.CloseToGroup(path) {
			closed = append(closed, path)
		}
	}
	return closed
}

// checkAddress warns if the advertised address is not this machine's, and reports whether it once was. If it never was,
// it warns only once. The node goes on: a router or a container can forward the address, or it can come back.
func (d *startDir) checkAddress(ctx context.Context, address string, log *slog.Logger) (lost bool) {
	host, _, _ := net.SplitHostPort(address)
	if isLoopbackHost(host) {
		return false
	}
	own, err := isOwnHost(ctx, host)
	switch {
	case err != nil:
	case !own && d.state.OwnHost == host:
		log.Warn("this machine no longer has the node's address: restart with another --host", "host", host)
		return true
	case !own && d.state.ForwardedHost != host:
		log.Warn("this machine does not have the node's address: unless it is forwarded here, restart with another --host", "host", host)
		d.state.ForwardedHost = host
		err = d.save(d.state)
	case own && d.state.OwnHost != host:
		d.state.OwnHost = host
		err = d.save(d.state)
	}
	if err != nil {
		log.Warn("cannot check that this machine has the node's address", "host", host, "error", err)
	}
	return false
}

// isOwnHost reports whether a name or an address leads to one of this machine's interfaces.
func isOwnHost(ctx context.Context, host string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return false, nil
	} else if err != nil {
		return false, err
	}
	own, err := net.InterfaceAddrs()
	return slices.ContainsFunc(ips, func(ip net.IP) bool {
		return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(ip)
		})
	}), err
}

// explainListen adds the next step to an error about the node's sockets.
func (d *startDir) explainListen(err error) error {
	op, ok := errors.AsType[*net.OpError](err)
	switch {
	case !ok || op.Op != "listen":
		return err
	case errors.Is(op, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: this machine does not have that address: correct it in %s", err, d.in(firstNode, serveSettings))
	}
	return fmt.Errorf("%w: choose other ports with --port", err)
}

// explainDenied adds the next step to an error about the folder, or a file in it, that this user cannot use.
func explainDenied(dir string, err error) error {
	file, ok := errors.AsType[*fs.PathError](err)
	if ok && errors.Is(file, fs.ErrPermission) && os.Geteuid() > 0 && strings.HasPrefix(file.Path, dir) {
		if info, missing := os.Stat(dir); missing == nil {
			return fmt.Errorf("%w: %s", err, deniedAdvice(dir, info, os.Geteuid()))
		}
	}
	return err
}

// deniedAdvice has the user self repair only a folder of their own. Another one can be a service's.
func deniedAdvice(dir string, info fs.FileInfo, self int) string {
	if owner, ok := plainfile.Owner(info); ok && owner != self {
		return plainfile.OwnerAdvice(dir, owner)
	}
	return fmt.Sprintf(`if a copy has changed the files, run "chown -R %d %s && chmod -R u+rwX %[2]s"`, self, dir)
}
