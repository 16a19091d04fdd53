package server_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestTheDataDirectoryHasTheClustersFormat(t *testing.T) {
	dir, keyring := t.TempDir(), testKeyring(t)
	for i, run := range []struct {
		reads   int
		upgrade bool
		want    int
	}{
		{1, false, 1},
		{fsm.NewestFormat, false, 1},
		{fsm.NewestFormat, true, fsm.NewestFormat},
		{fsm.NewestFormat, false, fsm.NewestFormat},
	} {
		cfg := testServer(dir, keyring, io.Discard)
		cfg.Node.MaxFormat = run.reads
		runServer(t, cfg, func(ctx context.Context, s *server.Server) {
			if !run.upgrade {
				return
			}
			testkit.Await(t, "a leader", s.Leading)
			if _, err := s.Services.Upgrade.Upgrade(ctx, &v1.UpgradeRequest{}); err != nil {
				t.Error(err)
			}
		})
		b, err := os.ReadFile(filepath.Join(dir, "node.json"))
		if err != nil || !strings.Contains(string(b), fmt.Sprintf(`"format": %d,`, run.want)) {
			t.Fatalf("after run %d, want format %d: %s, %v", i+1, run.want, b, err)
		}
	}
}
