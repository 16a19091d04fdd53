package server

import (
	"context"
	"errors"
	"time"

	"github.com/keyquorum/keyquorum/node"
)

const (
	commitIndexInterval = time.Second
	// lastSaveTimeout keeps a hanging disk from blocking the shutdown.
	lastSaveTimeout = 10 * time.Second
)

// runNode runs the node, and saves its commit index periodically and at the end, for backups of the stopped node.
// It saves the cluster's format at the same times.
func (s *Server) runNode(ctx context.Context) error {
	stop, saved := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(saved)
		s.saveProgress(stop)
	}()
	err := s.Node.Run(ctx)
	close(stop)
	if errors.Is(err, node.ErrStuck) {
		return err
	}
	select {
	case <-saved:
		return err
	case <-time.After(lastSaveTimeout):
		return errors.Join(err, node.ErrStuck)
	}
}

func (s *Server) saveProgress(stop <-chan struct{}) {
	for last := false; !last; {
		select {
		case <-stop:
			last = true
		case <-time.After(commitIndexInterval):
		}
		if s.store.SaveCommitIndex(s.View().Position()) != nil {
			return // the store reports a failed write, and halts the node
		}
		// A failure is retried in the next round. Until then, older versions still stop at the log or the snapshot.
		_ = s.dir.RaiseFormat(s.View().Format())
	}
}
