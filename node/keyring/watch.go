package keyring

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/seal"
)

// Watcher reloads the keyring at intervals, and applies added and dropped master keys. On an error, the node keeps the current
// keyring. All fields are required.
type Watcher struct {
	Keyring *Keyring
	// Provider is where the keyring comes from; nil for a keyring that does not change.
	Provider seal.Provider
	Interval time.Duration
	// Save saves a changed keyring in the data directory before it is used. If it fails, the node keeps the current keyring.
	Save   func(*seal.Keyring) error
	Logger *slog.Logger

	mu      sync.Mutex // held while the keyring is loaded
	stopped bool       // set when Run returns: the data directory is then closed
	logged  string     // the last problem; empty if all is well
	// unreachable is set while the provider does not answer, refused while the node refuses its keyring.
	unreachable, refused atomic.Bool
	// fault points to the result of the last reload; nil before the first.
	fault atomic.Pointer[error]
	// seen is the stage of the rotation at the last reload; nil before the first.
	seen atomic.Pointer[stageSince]
}

// loadTimeout bounds one call of the provider.
const loadTimeout = 30 * time.Second

// Run loads the keyring until ctx ends, and returns nil.
func (w *Watcher) Run(ctx context.Context) error {
	if w.Provider == nil {
		return nil
	}
	for range pace.Every(ctx, w.Interval) {
		_ = w.Reload(ctx) // which has logged it
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	return nil
}

// Reachable reports whether the provider answered last time.
func (w *Watcher) Reachable() bool { return !w.unreachable.Load() }

// Refused reports whether the node has refused the provider's keyring, and keeps its own.
func (w *Watcher) Refused() bool { return w.refused.Load() }

// Fault returns why the last reload failed, or nil.
func (w *Watcher) Fault() error {
	if err := w.fault.Load(); err != nil {
		return *err
	}
	return nil
}

// Reload loads the keyring now, unless Run has returned. Each problem is logged only once.
func (w *Watcher) Reload(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.Provider == nil || w.stopped {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	next, err := w.Provider.Load(bounded)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	w.unreachable.Store(err != nil)
	if err == nil {
		err = w.update(next)
		w.refused.Store(err != nil)
	}
	w.fault.Store(&err)
	w.noteStage()
	switch {
	case err != nil && err.Error() != w.logged:
		w.logged = err.Error()
		w.Logger.Error("the master keyring could not be reloaded; the loaded one stays in use", "error", err)
	case err == nil && w.logged != "":
		w.logged = ""
		w.Logger.Info("the master keyring can be reloaded again")
	}
	return err
}

// update applies a changed keyring. It saves it first, so that a restart finds every key that other nodes have been told of.
func (w *Watcher) update(next *seal.Keyring) error {
	change, err := w.Keyring.Compare(next, w.Keyring.needed)
	if err != nil || change.Empty() {
		return err
	}
	if err := w.Save(next); err != nil {
		return fmt.Errorf("save it in the data directory: %w", err)
	}
	w.Keyring.Update(next)
	for _, id := range change.Added {
		w.Logger.Info("a master key was added to the keyring", "master_key", id)
	}
	for _, id := range change.Dropped {
		w.Logger.Info("a retired master key was dropped from the keyring", "master_key", id)
	}
	return nil
}
