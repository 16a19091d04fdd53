package provision

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// checkRestorable returns the files that the folder has, or an error if it has a node's data or another cluster.
func (d *startDir) checkRestorable(archive admin.Files) (admin.Files, error) {
	if !exists(d.Dir) {
		return admin.Files{}, nil
	}
	data := append(d.find("*/"+dataFolder), d.Dir)
	if settings, err := readSettingsFile(d.in(firstNode, serveSettings)); err == nil && exists(d.in(startFile)) {
		data = append(data, settings.get("data-dir"))
	}
	if at := slices.IndexFunc(data, cli.HasNode); at >= 0 {
		return nil, fmt.Errorf("%s has a node's data, which restore never replaces: if it is damaged, stop the node, "+
			"and move that directory away", data[at])
	}
	files, _, err := admin.ReadFolder(d.Dir)
	if err != nil {
		return nil, err
	}
	others, same := false, false
	for name, content := range files {
		others = others || path.Base(name) != ".gitignore" && name != foundedFile
		if path.Base(name) == certs.CACertFile && archive[name] != nil {
			if same = bytes.Equal(content, archive[name]); !same {
				break
			}
		}
	}
	if others && !same {
		return nil, fmt.Errorf("%s has other files, or a cluster with another CA: stop its node and move it away, "+
			"or name a new or empty folder", d.Dir)
	}
	return files, nil
}

// restore writes the files that the folder lacks, and leaves the plan for start.
func (d *startDir) restore(ctx context.Context, b *admin.CheckedBackup, plan *v1.RecoveryPlan, started bool) error {
	if err := d.makeFolder(started); err != nil {
		return err
	}
	if started {
		if err := d.lockBesideService(ctx); err != nil {
			return err
		}
		defer d.lock.Close()
	}
	if _, err := d.checkRestorable(b.Files); err != nil { // a unit that keeps restarting may have come first
		return err
	}
	if err := d.removeRecovery(); err != nil { // of an earlier attempt, perhaps with the wrong archive
		return err
	}
	if err := d.unpack(b.Files); err != nil {
		return err
	}
	if err := d.correctPaths(started); err != nil || !started || plan == nil {
		return err
	}
	if _, err := d.checkRestorable(b.Files); err != nil { // the settings may name a data directory elsewhere
		return err
	}
	return d.leaveRecovery(ctx, b, plan)
}

// makeFolder creates the folder. That of the unit goes to the unit's user, who then gets all that root writes in it.
func (d *startDir) makeFolder(started bool) error {
	if err := cmp.Or(os.MkdirAll(filepath.Dir(d.Dir), 0o700), plainfile.MakeDir(d.Dir)); err != nil {
		return err
	}
	if !started || os.Geteuid() != 0 || !isSingleUnitFolder(d.Dir) {
		return nil
	}
	if info, err := os.Stat(d.Dir); err != nil || plainfile.OfService(info) {
		return err
	}
	service, err := user.Lookup(serviceUser)
	if err != nil {
		return fmt.Errorf("%w: install the package first, or name another folder than %s", err, d.Dir)
	}
	if err := os.Chmod(d.Dir, 0o711); err != nil { //nolint:gosec // as in the unit, so that applications can read ca.crt
		return err
	}
	uid, _ := strconv.Atoi(service.Uid) // numbers, on a system that has root
	gid, _ := strconv.Atoi(service.Gid)
	for _, path := range slices.Concat(d.find("*/*"), d.find("*"), []string{d.Dir}) { // the folder last: till then it is root's alone
		if err := os.Lchown(path, uid, gid); err != nil {
			return err
		}
	}
	return nil
}

// lockBesideService takes the lock of start, also as root. It outwaits a unit that fails and is restarted.
func (d *startDir) lockBesideService(ctx context.Context) (err error) {
	if err := d.unlessKept(plainfile.WriteNew(d.in(startLockFile), nil, 0o600)); err != nil {
		return err
	}
	if d.lock, err = plainfile.OpenFile(d.in(startLockFile), os.O_RDWR, 0); err != nil {
		return err
	}
	waiting, stop := context.WithTimeout(ctx, 2*time.Second)
	defer stop()
	if cli.Poll(waiting, "the lock", func() (bool, error) { err = filelock.Lock(d.lock); return err == nil, err }) != nil {
		return errors.Join(fmt.Errorf("%s: %w: stop its node first", d.Dir, err), d.lock.Close())
	}
	return nil
}

// unpack writes a CA's certificate first, by which a second attempt knows the folder. It writes start.json last, without
// which start refuses the folder.
func (d *startDir) unpack(files admin.Files) error {
	names := slices.Sorted(maps.Keys(files))
	rank := map[string]int{certs.CACertFile: -1, startFile: 1}
	slices.SortStableFunc(names, func(a, b string) int { return rank[path.Base(a)] - rank[path.Base(b)] })
	for _, name := range names {
		mode := fs.FileMode(0o600)
		if name == certs.CACertFile { // see provideCredential
			mode = 0o644
		}
		if err := plainfile.MakeDir(d.in(path.Dir(name))); err != nil {
			return err
		}
		if err := d.unlessKept(plainfile.WriteNew(d.in(name), files[name], mode)); err != nil {
			return err
		}
	}
	return nil
}

// correctPaths updates the settings files if the folder was somewhere else.
func (d *startDir) correctPaths(started bool) (err error) {
	if started {
		if d.state, err = readStartState(d.in(startFile)); err != nil {
			return err
		}
		return d.followFolder()
	}
	client, err := readSettingsFile(d.in(operatorFolder, clientFile))
	if err != nil {
		return err
	}
	if folder := filepath.Dir(client.get("tls-cert")); filepath.IsAbs(folder) && filepath.Dir(folder) != d.Dir {
		return d.movePaths(filepath.Dir(folder))
	}
	return nil
}
