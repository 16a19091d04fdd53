// Package backups implements BackupService.
package backups

import (
	"bytes"
	"context"
	"log/slog"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Node is the node that is backed up.
type Node interface {
	Name() string
	// Now reads the node's own clock.
	Now() time.Time
	// Current returns a state with everything that was acknowledged before the call.
	Current(ctx context.Context) (*fsm.View, error)
}

// Service implements keyquorumv1connect.BackupServiceHandler. All fields are required.
type Service struct {
	Node    Node
	Keyring *seal.Keyring
	Logger  *slog.Logger
}

// CreateBackup implements keyquorumv1connect.BackupServiceHandler.
func (s *Service) CreateBackup(ctx context.Context, _ *v1.CreateBackupRequest) (*v1.CreateBackupResponse, error) {
	start := s.Node.Now()
	state, err := s.Node.Current(ctx)
	if err != nil {
		return nil, err
	}
	complete := start // the earlier of the two is true even if the other is ahead
	if state.Time().Before(complete) {
		complete = state.Time()
	}
	b := &backup.Backup{State: state, Meta: backup.Meta{
		Created: start.UTC().Truncate(time.Second), CompleteBefore: backup.Cutoff(complete),
		Node: s.Node.Name(), CommitIndex: state.Position(),
	}}
	var file bytes.Buffer
	if err := backup.Write(&file, b, s.Keyring); err != nil {
		return nil, err
	}
	s.Logger.Info("a backup was created", "actor", rpc.OriginOf(ctx).Actor, "position", state.Position())
	return &v1.CreateBackupResponse{Backup: file.Bytes()}, nil
}
