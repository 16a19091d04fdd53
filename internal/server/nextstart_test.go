package server_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// hangingSource is a settings file on a disk that hangs: no context interrupts reading it.
type hangingSource struct {
	asked   atomic.Bool
	release chan struct{}
}

func (h *hangingSource) Next(context.Context) (server.Settings, *seal.Keyring, error) {
	h.asked.Store(true)
	<-h.release
	return server.Settings{}, nil, io.ErrUnexpectedEOF
}

func TestACheckThatHangsDoesNotKeepTheNodeFromEnding(t *testing.T) {
	source := &hangingSource{release: make(chan struct{})}
	defer close(source.release)
	cfg := testServer(t.TempDir(), testKeyring(t), io.Discard)
	cfg.Source = source
	var returned atomic.Bool
	runServer(t, cfg, func(ctx context.Context, m *server.Server) {
		go func() {
			m.CheckNextStart(ctx)
			returned.Store(true)
		}()
		testkit.Await(t, "the check to begin", source.asked.Load)
	})
	testkit.Await(t, "the check to be abandoned", returned.Load)
}
