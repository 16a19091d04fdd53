//go:build unix

package seal_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seal"
)

func rotate(t *testing.T, s *seal.Store) uint32 {
	t.Helper()
	id, err := s.Rotate(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func always(uint32) bool { return true }
func never(uint32) bool  { return false }

func TestAConcurrentChangeIsNotLost(t *testing.T) {
	path := initFile(t)
	other, err := os.ReadFile(initFile(t))
	if err != nil {
		t.Fatal(err)
	}
	store := seal.File(path)
	seal.AfterRead(store, func() {
		if err := os.WriteFile(path, other, 0o600); err != nil {
			t.Error(err)
		}
	})
	if _, err := store.Rotate(t.Context()); err == nil || !strings.Contains(err.Error(), "by somebody else") {
		t.Errorf("%v, want a refusal", err)
	}
	if now, _ := os.ReadFile(path); !bytes.Equal(now, other) {
		t.Error("the change of another process was overwritten")
	}
}

// A key that Rotate returned is in the keyring, even if several callers add keys at the same time.
func TestConcurrentRotationsKeepAllKeys(t *testing.T) {
	path := initFile(t)
	var mu sync.Mutex
	var added []uint32
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 10 {
				if id, err := seal.File(path).Rotate(t.Context()); err == nil {
					mu.Lock()
					added = append(added, id)
					mu.Unlock()
				}
			}
		})
	}
	all.Wait()
	ids := load(t, seal.File(path)).IDs()
	for _, id := range added {
		if !slices.Contains(ids, id) {
			t.Errorf("key %d was added, but is missing", id)
		}
	}
	if len(added) == 0 {
		t.Error("no caller could add a key")
	}
}

func TestRotateAddsAKeyThatIsNotPrimaryYet(t *testing.T) {
	store := seal.File(initFile(t))
	before := load(t, store)
	added := rotate(t, store)
	after := load(t, store)
	if after.Primary() != before.Primary() || !slices.Equal(after.IDs(), []uint32{before.Primary(), added}) {
		t.Fatalf("the keys are %v with %d as the primary, want %d and then %d", after.IDs(), after.Primary(), before.Primary(), added)
	}
	random, sealed := newKey(t, after, "ada")
	if _, err := before.Open("ada", random, sealed); err != nil {
		t.Errorf("a key that was sealed after the rotation does not open with the previous keyring: %v", err)
	}
	if !bytes.Equal(before.GossipKey(), after.GossipKey()) {
		t.Error("the gossip key has changed")
	}
	again, err := after.Reseal(added, "ada", random, sealed)
	if err != nil {
		t.Fatal(err)
	}
	one, _ := after.Open("ada", random, sealed)
	two, err := after.Open("ada", random, again)
	if err != nil || !bytes.Equal(one.Bytes(), two.Bytes()) {
		t.Errorf("the re-sealed key differs: %v", err)
	}
	if _, err := before.Open("ada", random, again); !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("a keyring without the new master key opens the re-sealed key: %v", err)
	}
	if _, err := after.Open("bob", random, again); !errors.Is(err, seal.ErrDamaged) {
		t.Errorf("the re-sealed key opens for another user: %v", err)
	}
}

func TestDropRemovesAKey(t *testing.T) {
	store := seal.File(initFile(t))
	first := load(t, store).Primary()
	second := rotate(t, store)
	if err := store.Drop(t.Context(), second+1, first); !errors.Is(err, seal.ErrNoSuchKey) {
		t.Errorf("dropping an unknown key: %v", err)
	}
	if err := store.Drop(t.Context(), first, first); err == nil {
		t.Error("the primary key was dropped")
	}
	if err := store.Drop(t.Context(), first, second); err != nil {
		t.Fatal(err)
	}
	if k := load(t, store); k.Primary() != second || !slices.Equal(k.IDs(), []uint32{second}) {
		t.Errorf("the remaining keys are %v with %d as the primary, want %d", k.IDs(), k.Primary(), second)
	}
}

func TestChangesKeepModeAndOwner(t *testing.T) {
	path := initFile(t)
	if err := os.Chmod(path, 0o400); err != nil {
		t.Fatal(err)
	}
	if os.Geteuid() == 0 {
		if err := os.Chown(path, 0, 12345); err != nil {
			t.Fatal(err)
		}
	}
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	rotate(t, seal.File(link))
	after, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	a, b := before.Sys().(*syscall.Stat_t), after.Sys().(*syscall.Stat_t)
	if before.Mode() != after.Mode() || a.Uid != b.Uid || a.Gid != b.Gid {
		t.Errorf("%v of %d:%d became %v of %d:%d", before.Mode(), a.Uid, a.Gid, after.Mode(), b.Uid, b.Gid)
	}
	if info, _ := os.Lstat(link); info.Mode()&fs.ModeSymlink == 0 {
		t.Error("the link became a file")
	}
	if len(load(t, seal.File(path)).IDs()) != 2 {
		t.Error("the link's target was not changed")
	}
	assertAlone(t, path)
}

func TestAFailedChangeChangesNothing(t *testing.T) {
	path := initFile(t)
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := seal.File(path).Rotate(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("%v, want context.Canceled", err)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := seal.File(path).Rotate(t.Context()); err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("a keyring that others can read was changed: %v", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	var faults []error
	for range seal.MaxKeys {
		_, err := seal.File(path).Rotate(t.Context())
		faults = append(faults, err)
	}
	if err := errors.Join(faults[:seal.MaxKeys-1]...); err != nil {
		t.Fatal(err)
	}
	if err := faults[seal.MaxKeys-1]; err == nil || !strings.Contains(err.Error(), "at most 32") {
		t.Errorf("one key too many: %v", err)
	}
	if len(load(t, seal.File(path)).IDs()) != seal.MaxKeys {
		t.Error("a change that failed changed the file")
	}
	if err := os.WriteFile(path, before[:len(before)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := seal.File(path).Rotate(t.Context()); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("an incomplete keyring was changed: %v", err)
	}
	assertAlone(t, path)
}

func TestEnvCannotBeChanged(t *testing.T) {
	const name = "KEYQUORUM_TEST_KEYRING"
	if err := seal.Env(name).Init(t.Context()); !errors.Is(err, seal.ErrReadOnly) {
		t.Errorf("init: %v", err)
	}
	content, err := os.ReadFile(initFile(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(name, string(content))
	if _, err := seal.Env(name).Rotate(t.Context()); !errors.Is(err, seal.ErrReadOnly) {
		t.Errorf("rotate: %v", err)
	}
	if err := seal.Env(name).Init(t.Context()); !errors.Is(err, fs.ErrExist) {
		t.Errorf("init of an existing keyring: %v", err)
	}
}

func TestCompareAndUpdate(t *testing.T) {
	path := initFile(t)
	store := seal.File(path)
	running := load(t, store)
	random, sealed := newKey(t, running, "ada")
	first := running.Primary()
	second := rotate(t, store)
	next := load(t, store)
	change, err := running.Compare(next, always)
	if err != nil || !slices.Equal(change.Added, []uint32{second}) || change.Dropped != nil {
		t.Fatalf("after adding a key: %+v, %v", change, err)
	}
	clone := running.Clone()
	running.Update(next)
	if !running.Has(second) || clone.Has(second) {
		t.Error("the key was not added, or was also added to the clone")
	}
	if _, err := running.Open("ada", random, sealed); err != nil {
		t.Error(err)
	}
	if err := store.Drop(t.Context(), first, second); err != nil {
		t.Fatal(err)
	}
	less := load(t, store)
	if _, err := running.Compare(less, always); !errors.Is(err, fault.ErrKeyring) || !strings.Contains(err.Error(), "is gone") {
		t.Errorf("Compare of a keyring without a key that is needed: %v", err)
	}
	if change, err = running.Compare(less, never); err != nil || !slices.Equal(change.Dropped, []uint32{first}) {
		t.Fatalf("after dropping a key: %+v, %v", change, err)
	}
	running.Update(less)
	if _, err := running.Open("ada", random, sealed); !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("a dropped key still opens: %v", err)
	}
	if _, err := running.Compare(load(t, seal.File(initFile(t))), never); !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("another cluster's keyring: %v", err)
	}
}

// A keyring may have a different key with the same id.
func TestADifferentKeyWithTheSameIDIsRefused(t *testing.T) {
	mine, other := newKeyring(t), newKeyring(t)
	if _, err := mine.Compare(seal.Disguised(mine, other), never); !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("a different key with the same id was accepted: %v", err)
	}
}
