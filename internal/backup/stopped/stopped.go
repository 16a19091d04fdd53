// Package stopped makes a backup from the data directory of a stopped node, without changing the directory.
//
// A node cannot know whether the end of its log was committed. So the backup has the state at the last entry that
// is known to be committed, less whatever the later entries revoke.
package stopped

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

// Progress is told when each step begins, and receives the bytes that it reads. An error from Write cancels the work.
type Progress interface {
	Step(what string)
	io.Writer
}

// Options configure Read.
type Options struct {
	Keyring      datadir.Keyring
	WithSessions bool
	// Now is the time by this machine's clock.
	Now      time.Time
	Progress Progress
}

// Read returns a backup of the node whose data directory is at path.
func Read(ctx context.Context, path string, o Options) (*backup.Backup, error) {
	o.Progress.Step("Checking the data directory")
	dir, err := datadir.OpenReadOnly(path)
	if err != nil {
		return nil, explain(err)
	}
	defer dir.Close()
	if err := dir.CheckKeyring(o.Keyring); err != nil {
		return nil, err
	}
	r := &reader{Options: o, dir: dir, fsm: fsm.New(fsm.Config{})}
	b, err := r.read(ctx)
	if err != nil {
		return nil, explain(fmt.Errorf("data directory %s: %w", path, err))
	}
	return b, nil
}

// explain adds a warning to the stores' advice to empty a damaged directory: it may be the last copy.
func explain(err error) error {
	if errors.Is(err, datadir.ErrDamaged) || errors.Is(err, raftstore.ErrDamaged) {
		return fmt.Errorf("%w, but only if the cluster still has a quorum; otherwise keep the directory, "+
			"and use another node or an earlier backup", err)
	}
	return err
}

type reader struct {
	Options
	dir      *datadir.ReadOnly
	fsm      *fsm.FSM
	timeline timeline
}

func (r *reader) read(ctx context.Context) (*backup.Backup, error) {
	snapshot, err := r.restore()
	if err != nil {
		return nil, err
	}
	r.Progress.Step("Replaying the log")
	end, err := findEnd(r.dir, snapshot)
	if err != nil {
		return nil, err
	}
	r.timeline = newTimeline(r.fsm.View().Time(), r.Now)
	if err := r.replay(ctx, snapshot.Index, end.committed, r.timeline.committed); err != nil {
		return nil, err
	}
	committed := r.fsm.View()
	if !committed.Founded() {
		return nil, errors.New("it has no committed state of a cluster: use another node")
	}
	if err := r.replay(ctx, end.committed, end.last, r.timeline.uncertain); err != nil {
		return nil, err
	}
	if !r.WithSessions {
		committed = committed.WithoutSessions()
	}
	state := committed.WithRevocationsOf(r.fsm.View())
	name := r.dir.ID()
	if m, ok := state.Member(name); ok && m.Name != "" {
		name = m.Name
	}
	return &backup.Backup{State: state, Meta: backup.Meta{
		Created: r.Now.UTC().Truncate(time.Second), CompleteBefore: backup.Cutoff(r.timeline.completeBefore()),
		WithSessions: r.WithSessions, Node: name, Stopped: true,
		CommitIndex: end.committed, Term: end.term, LastIndex: end.last,
		LateKeys:      committed.KeyCount() - state.KeyCount(),
		LateAPITokens: len(committed.APITokens()) - len(state.APITokens()),
	}}, nil
}

// restore loads the snapshot that the node would start from. Without one, the result has the index 0.
func (r *reader) restore() (*raft.SnapshotMeta, error) {
	_, snapshots, err := raftstore.Open(r.dir.Store(), r.dir.Store(), r.dir.Snapshots(), slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	newest, err := snapshots.List()
	if err != nil || len(newest) == 0 {
		return &raft.SnapshotMeta{}, err
	}
	r.Progress.Step("Reading the snapshot")
	meta, content, err := snapshots.Open(newest[0].ID)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return meta, r.fsm.Restore(io.NopCloser(io.TeeReader(content, r.Progress)))
}

// replay applies the entries after from up to to, and passes their times to note.
func (r *reader) replay(ctx context.Context, from, to uint64, note func(stamp)) error {
	for index := from + 1; index <= to; index++ {
		var l raft.Log
		if err := errors.Join(ctx.Err(), r.dir.Store().GetLog(index, &l)); err != nil {
			return err
		}
		if l.Type != raft.LogCommand {
			continue
		}
		entry, err := fsm.DecodeEntry(l.Data)
		if err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
		note(stamp{cluster: entry.Time, leader: l.AppendedAt})
		r.fsm.Apply(&l)
		if _, err := r.Progress.Write(l.Data); err != nil {
			return err
		}
	}
	return r.fsm.Err()
}
