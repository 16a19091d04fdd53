package migrate

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/uuid"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/auditfile"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/seed"
	"github.com/keyquorum/keyquorum/node/keyring"
)

// stage writes a complete data directory to stagingDir, or removes that if it fails. view is the converted old state.
func (m Migration) stage(old *state, view *fsm.View) error {
	path := filepath.Join(m.Dir, stagingDir)
	if err := os.RemoveAll(path); err != nil {
		return err
	}
	d, err := datadir.Open(path, datadir.Options{})
	if err == nil {
		err = errors.Join(m.stageAudit(d.Audit(), old), m.stageCluster(d, view), d.Close())
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(path))
	}
	return nil
}

// stageCluster makes d the only voter of the old cluster's successor, as "init --from" does.
func (m Migration) stageCluster(d *datadir.Dir, view *fsm.View) (err error) {
	r := fsm.Recovery{
		ClusterID: uuid.NewString(), Founder: fsm.Member{ID: d.ID()}, KeepSessions: true, ContinueAudit: true,
		Source: "data directory of commit 1cfdf08", Time: m.Now, Origin: fsm.Origin{Actor: actor}, // stored text
	}
	for _, t := range view.APITokens() {
		r.KeepAPITokens = append(r.KeepAPITokens, t.ID)
	}
	r.KeyringCheck, err = m.Keyring.ProveUnder(view.PrimaryMasterKey(), keyring.ProofCluster, r.ClusterID)
	if err != nil {
		return err
	}
	successor, err := fsm.Recover(view, r)
	if err != nil {
		return err
	}
	if err := d.NoteKeyring(m.Keyring); err != nil {
		return err
	}
	snapshots, err := d.Snapshots(nil)
	if err != nil {
		return err
	}
	store, err := d.OpenStore(datadir.StoreOptions{})
	if err != nil {
		return err
	}
	return errors.Join(seed.Stores(store, store, snapshots, successor), store.Close())
}

// stageAudit copies the audit files, and appends the records that they lack. Their last record is also a check of the
// replay against what the old version did.
func (m Migration) stageAudit(to string, old *state) error {
	if err := copyFiles(filepath.Join(m.Dir, auditDir), to); err != nil {
		return err
	}
	files, err := auditfile.Open(to, auditfile.Options{Logger: m.Logger})
	if err != nil {
		return err
	}
	last := files.Head()
	replayed := slices.ContainsFunc(old.records, func(e audit.Entry) bool { return e.Head() == last })
	if last.Sequence >= old.before.Sequence && last != old.before && !replayed {
		return fmt.Errorf("its log does not lead to record %d of its audit files, so revocations may be missing: "+
			"use a complete copy of the stopped node", last.Sequence)
	}
	return files.Append(old.before, old.records)
}

// copyFiles copies the files in a directory durably. The directory may be missing.
func copyFiles(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err = os.Mkdir(to, 0o700)
	for _, e := range entries {
		if err == nil && !e.IsDir() {
			err = copyFile(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()))
		}
	}
	return errors.Join(err, plainfile.Sync(to))
}

func copyFile(from, to string) error {
	in, err := plainfile.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := plainfile.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}
