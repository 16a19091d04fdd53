// Package migrate converts a data directory of release 0.0.1, which had subjects instead of sessions. That release
// also calls its format 1, but its fields and operations have other meanings.
//
// A migration replays the log by the old rules (replay*.go), turns subjects into sessions (convert.go), founds a
// successor of the old cluster in a new folder (stage.go), and swaps the files (swap.go).
package migrate

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
	"github.com/keyquorum/keyquorum/node/keyring"
)

// Migration converts the data directory of a stopped node.
type Migration struct {
	Dir     string
	Keyring *seal.Keyring
	// Now decides which keys have no valid tokens left.
	Now time.Time
	// DryRun converts in memory only.
	DryRun bool
	// MostUpToDate confirms that this is the one node of its cluster to convert. A sole voter does not need it.
	MostUpToDate bool
	// Logger is told of damaged or missing audit files. It can be nil.
	Logger *slog.Logger
}

// Result is the outcome of a migration.
type Result struct {
	// Summary is nil if this run did not read the old log.
	*Summary
	// Migrated reports whether this run has completed the migration.
	Migrated bool `json:"migrated"`
	// Original is the folder with the old files; empty if there is none.
	Original string `json:"original,omitempty"`
}

// Summary describes a node of 0.0.1.
type Summary struct {
	Node    string   `json:"node"`
	Cluster string   `json:"oldClusterId"`
	Voters  []string `json:"voters"`
	// LastTerm and LastIndex are of its last entry. The most up-to-date log has the highest term, and then index.
	LastTerm  uint64 `json:"lastTerm"`
	LastIndex uint64 `json:"lastIndex"`
	Users     int    `json:"users"`
	APITokens int    `json:"apiTokens"`
}

// SoleVoter reports whether the node's log has every committed entry, because no other node votes.
func (s *Summary) SoleVoter() bool { return len(s.Voters) == 1 && s.Voters[0] == s.Node }

// Run migrates the directory, or finishes an interrupted migration. A directory of a later version is left as it is.
// The result can have a Summary even if there is an error.
func (m Migration) Run(ctx context.Context) (r Result, err error) {
	if !interrupted(m.Dir) {
		r.Summary, err = m.begin(ctx)
	} else if m.DryRun {
		err = Check(m.Dir)
	}
	if err != nil {
		return r, err
	}
	if exists(m.Dir, originalDir, identityFile) {
		r.Original = filepath.Join(m.Dir, originalDir)
	}
	if m.DryRun || r.Original == "" || !exists(m.Dir, stagingDir) {
		return r, nil
	}
	if err := finishSwap(m.Dir); err != nil {
		return r, fmt.Errorf("data directory %s: %w: run this command again to finish the migration", m.Dir, err)
	}
	r.Migrated = true
	return r, nil
}

// begin does everything up to the first move, under one lock. It returns nil if the directory is not of 0.0.1.
func (m Migration) begin(ctx context.Context) (*Summary, error) {
	d, err := datadir.OpenReadOnly(m.Dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	if err := d.CheckKeyring(m.Keyring); err != nil {
		return nil, err
	}
	if old, _ := hasOldSnapshot(m.Dir); !old && !hasOldFounding(d.Store()) {
		// Damage can hide the version, and must not pass for a directory that needs no migration.
		_, _, err := raftstore.Open(d.Store(), d.Store(), d.Snapshots(), slog.New(slog.DiscardHandler))
		return nil, err
	}
	old, err := read(ctx, m.Dir, d)
	if err != nil {
		return nil, fmt.Errorf("data directory %s cannot be read, and was not changed: %w", m.Dir, err)
	}
	summary := &Summary{
		Node: old.name(d.ID()), Cluster: old.head.ClusterId, Voters: old.voters(),
		LastTerm: old.term, LastIndex: old.index, Users: len(old.users), APITokens: len(old.head.ApiTokens),
	}
	if !m.DryRun && !m.MostUpToDate && !summary.SoleVoter() {
		return summary, fmt.Errorf(`%s belongs to a cluster and may lack revocations, so nothing was changed: `+
			`compare the voters with "keyquorum migrate --dry-run", then convert only one, with --most-up-to-date `+
			`(see docs/operating/migrating.md)`, summary.Node)
	}
	if err := m.replace(old.state); err != nil {
		return summary, fmt.Errorf("data directory %s: %w", m.Dir, err)
	}
	return summary, nil
}

func (m Migration) replace(old *state) error {
	if left, _ := os.ReadDir(filepath.Join(m.Dir, originalDir)); len(left) > 0 {
		return fmt.Errorf("its folder %s is left from an earlier migration: move it away", originalDir)
	}
	view, err := old.convert(m.Now)
	if err != nil {
		return err
	}
	if err := m.checkKeyring(view); err != nil || m.DryRun {
		return err
	}
	if err := m.stage(old, view); err != nil {
		return err
	}
	return beginSwap(m.Dir)
}

// checkKeyring refuses an outdated copy of the right keyring, which the proofs in node.json accept.
func (m Migration) checkKeyring(view *fsm.View) error {
	for _, k := range view.MasterKeys() {
		if (k.Keys > 0 || k.State == fsm.MasterKeyPrimary) && !m.Keyring.Has(k.ID) {
			return fmt.Errorf("%w: master key %d is missing: name the newest keyring", fault.ErrKeyring, k.ID)
		}
	}
	return m.Keyring.CheckProof(keyring.ProofCluster, view.ClusterID(), view.KeyringCheck())
}
