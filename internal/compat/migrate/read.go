package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/datadir"
)

// oldNode is what a stopped node of 0.0.1 has stored.
type oldNode struct {
	*state
	term, index   uint64 // of its last entry
	configuration raft.Configuration
}

// read returns the state that the node would have as the next leader: all its entries count as committed.
func read(ctx context.Context, dir string, d *datadir.ReadOnly) (*oldNode, error) {
	n := &oldNode{state: newState()}
	if id := newestSnapshot(dir); id != "" {
		if err := n.restore(d.Snapshots(), id); err != nil {
			return nil, fmt.Errorf("snapshot %s: %w", id, err)
		}
	}
	if err := n.replay(ctx, d.Store()); err != nil {
		return nil, err
	}
	if n.head.ClusterId == "" {
		return nil, errors.New("it has no cluster: empty it")
	}
	return n, nil
}

// newestSnapshot uses the folders' names, TERM-INDEX-TIME. Raft's list would hide a damaged snapshot, and the
// revocations in it.
func newestSnapshot(dir string) (id string) {
	entries, _ := os.ReadDir(filepath.Join(dir, snapshotsDir)) // without them, replay needs the whole log
	var newest uint64
	for _, e := range entries {
		var term, index, ms uint64
		if _, err := fmt.Sscanf(e.Name(), "%d-%d-%d\n", &term, &index, &ms); err == nil && index >= newest {
			id, newest = e.Name(), index
		}
	}
	return id
}

func (n *oldNode) restore(snapshots raft.SnapshotStore, id string) error {
	meta, content, err := snapshots.Open(id)
	if err != nil {
		return err
	}
	defer content.Close()
	if !strings.HasPrefix(id, fmt.Sprintf("%d-%d-", meta.Term, meta.Index)) {
		return errors.New("meta.json has another term or index than the folder's name")
	}
	b, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	n.term, n.index, n.configuration = meta.Term, meta.Index, meta.Configuration
	n.state, err = readSnapshot(b)
	return err
}

func (n *oldNode) replay(ctx context.Context, log raft.LogStore) error {
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	var l raft.Log
	if log.GetLog(n.index, &l) == nil && l.Term != n.term {
		return nil // a leader's snapshot has replaced this log
	}
	for n.index < last && ctx.Err() == nil {
		if err := log.GetLog(n.index+1, &l); err != nil {
			return fmt.Errorf("log entry %d: %w", n.index+1, err)
		}
		n.term, n.index = l.Term, l.Index
		if l.Type == raft.LogConfiguration {
			n.configuration = raft.DecodeConfiguration(l.Data)
		}
		if l.Type == raft.LogCommand {
			if err := n.apply(l.Index, l.Data); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// name returns a member's name, or else its id.
func (n *oldNode) name(id string) string { return cmp.Or(n.members[id].GetName(), id) }

func (n *oldNode) voters() (names []string) {
	for _, s := range n.configuration.Servers {
		if s.Suffrage == raft.Voter {
			names = append(names, n.name(string(s.ID)))
		}
	}
	slices.Sort(names)
	return names
}
