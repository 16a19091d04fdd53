package datadir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

// journaled returns a new store with a journal, and its path.
func journaled(t testing.TB, o StoreOptions) (*Store, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "raft.db")
	s := open(t, path, o)
	must(t, s.startJournal())
	return s, path
}

// padded returns an entry that takes this many pages of the journal.
func padded(index uint64, pages int) *raft.Log {
	l := entries(index, index, 1)[0]
	l.Extensions = bytes.Repeat([]byte{byte(index)}, pages*pageRoom-100)
	return l
}

func bytesOf(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

func wantDamaged(t *testing.T, path, why string) {
	t.Helper()
	before := bytesOf(t, path)
	s, err := OpenStore(path, StoreOptions{})
	if err == nil {
		must(t, s.Close())
	}
	if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), why) || !strings.Contains(err.Error(), "join as a new member") {
		t.Fatalf("got %v, want damage with %q", err, why)
	}
	if !bytes.Equal(bytesOf(t, path), before) {
		t.Fatal("a refused store was changed")
	}
}

func TestAppendsReachBoltInBatches(t *testing.T) {
	s, path := journaled(t, StoreOptions{})
	before := bytesOf(t, path)
	for i := range uint64(journalPages / 64) {
		must(t, s.StoreLog(padded(i+1, 64)))
	}
	if !bytes.Equal(bytesOf(t, path), before) {
		t.Error("bbolt was written although the journal had room")
	}
	must(t, s.StoreLog(padded(9, 1)))
	must(t, s.StoreLog(padded(10, journalPages+1)))
	must(t, s.StoreLog(padded(11, 1)))
	for range 2 {
		if n, waiting := countLogs(t, s, 20), len(*s.checked.pending.Load()); n != 11 || waiting != 1 {
			t.Errorf("%d entries, of which %d are only in the journal", n, waiting)
		}
		must(t, s.Close())
		s = open(t, path, StoreOptions{})
	}
	if n := len(bytesOf(t, path+journalSuffix)); n != journalSize {
		t.Errorf("the journal has grown to %d bytes", n)
	}
}

func TestReadersMissNoEntryOnItsWayToBolt(t *testing.T) {
	s, _ := journaled(t, StoreOptions{})
	const last = 60
	var readers sync.WaitGroup
	readers.Go(func() {
		for end := uint64(0); end < last && !t.Failed(); {
			end, _ = s.LastIndex()
			if err := s.GetLog(end, new(raft.Log)); end > 0 && err != nil {
				t.Errorf("entry %d: %v", end, err)
			}
		}
	})
	for i := range uint64(last) {
		if err := s.StoreLog(padded(i+1, 100)); err != nil {
			t.Error(err)
		}
	}
	readers.Wait()
}

func TestDamageInTheJournalIsNoTornEnd(t *testing.T) {
	s, path := journaled(t, StoreOptions{})
	empty := bytesOf(t, path+journalSuffix)
	must(t, s.StoreLog(padded(1, 2)))
	must(t, s.StoreLog(padded(2, 2)))
	must(t, s.Close())
	good := bytesOf(t, path+journalSuffix)
	_, otherPath := journaled(t, StoreOptions{})
	const lastRecord = 2 * pageSize
	for name, c := range map[string]struct {
		damage func(b []byte) []byte
		why    string
	}{
		"a bit of the last entry": {func(b []byte) []byte { b[lastRecord+100] ^= 1; return b }, "checksum"},
		"a bit of its generation": {func(b []byte) []byte { b[lastRecord+7] ^= 1; return b }, "checksum"},
		"a bit after it":          {func(b []byte) []byte { b[journalSize-1] ^= 1; return b }, "checksum"},
		"zeros in its place":      {func(b []byte) []byte { clear(b[lastRecord : 4*pageSize]); return b }, "checksum"},
		"unused pages in its place": {func(b []byte) []byte {
			copy(b[lastRecord:], b[4*pageSize:6*pageSize])
			return b
		}, "checksum"},
		"a lost write before it": {func(b []byte) []byte { copy(b[pageSize:], empty[pageSize:][:sectorSize]); return b }, "a later one"},
		"a lost first record":    {func(b []byte) []byte { copy(b, empty[:lastRecord]); return b }, "a later one"},
		"cut off":                {func(b []byte) []byte { return b[:lastRecord] }, "bytes"},
		"empty":                  {func([]byte) []byte { return nil }, "bytes"},
		"another member's":       {func([]byte) []byte { return bytesOf(t, otherPath+journalSuffix) }, "another store's"},
	} {
		t.Run(name, func(t *testing.T) {
			must(t, os.WriteFile(path+journalSuffix, c.damage(slices.Clone(good)), 0o600))
			wantDamaged(t, path, c.why)
		})
	}
	must(t, os.Remove(path+journalSuffix))
	wantDamaged(t, path, "missing")
}

func TestFilesOfDifferentAgesAreRefused(t *testing.T) {
	s, path := journaled(t, StoreOptions{})
	must(t, s.StoreLog(padded(1, 1)))
	old := map[string][]byte{path: bytesOf(t, path), path + journalSuffix: bytesOf(t, path+journalSuffix)}
	for i := range uint64(4) {
		must(t, s.StoreLog(padded(i+2, journalPages)))
	}
	must(t, s.Close())
	for file, older := range old {
		newer := bytesOf(t, file)
		must(t, os.WriteFile(file, older, 0o600))
		wantDamaged(t, path, "older copy")
		must(t, os.WriteFile(file, newer, 0o600))
	}
}

func TestAStoreFromBeforeItsJournalIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	s := open(t, path, StoreOptions{})
	older := bytesOf(t, path)
	must(t, errors.Join(s.startJournal(), s.StoreLog(padded(1, 1)), s.Close()))
	must(t, os.WriteFile(path, older, 0o600))
	wantDamaged(t, path, "older copy")
}

func TestAJournalThatOthersCouldChangeIsRefused(t *testing.T) {
	s, path := journaled(t, StoreOptions{})
	must(t, errors.Join(s.Close(), os.Chmod(path+journalSuffix, 0o602)))
	if _, err := OpenStore(path, StoreOptions{}); !errors.Is(err, ErrPermissions) {
		t.Errorf("with the mode 0602: %v", err)
	}
	must(t, errors.Join(os.Chmod(path+journalSuffix, 0o600), os.Rename(path+journalSuffix, path+".away")))
	must(t, os.Symlink(path+".away", path+journalSuffix))
	if _, err := OpenStore(path, StoreOptions{}); !errors.Is(err, ErrDamaged) {
		t.Errorf("behind a link: %v", err)
	}
}

// Two torn records in one place must not make a whole one.
func TestATornRecordIsNotWrittenOver(t *testing.T) {
	s, path := journaled(t, StoreOptions{})
	must(t, s.StoreLog(padded(1, 1)))
	before := bytesOf(t, path+journalSuffix)
	must(t, s.StoreLog(padded(2, 2)))
	must(t, s.Close())
	torn := bytesOf(t, path+journalSuffix)
	copy(torn[pageSize:], before[pageSize:][:sectorSize])
	must(t, os.WriteFile(path+journalSuffix, torn, 0o600))

	s = open(t, path, StoreOptions{})
	expectBounds(t, s, 1, 1)
	must(t, s.StoreLogs(entries(2, 2, 2)))
	if !bytes.Equal(bytesOf(t, path+journalSuffix), torn) {
		t.Error("the torn record's generation goes on")
	}
	must(t, s.StoreLogs(entries(3, 3, 2)))
	must(t, s.Close())
	if n := countLogs(t, open(t, path, StoreOptions{}), 9); n != 3 {
		t.Errorf("%d entries", n)
	}
}

func TestNoWriteAfterTheJournalHasFailed(t *testing.T) {
	var alarm error
	s, path := journaled(t, StoreOptions{OnHang: func(err error) { alarm = err }})
	must(t, s.StoreLog(padded(1, 1)))
	must(t, s.checked.journal.file.Close())
	if s.StoreLog(padded(2, 1)) == nil || s.SetUint64([]byte("CurrentTerm"), 2) == nil || s.DeleteRange(1, 1) == nil || alarm == nil {
		t.Errorf("the store goes on; the alarm is %v", alarm)
	}
	expectBounds(t, s, 1, 1)
	must(t, s.Close())
	expectBounds(t, open(t, path, StoreOptions{}), 1, 1)
}

func TestOnlyFormat3HasAJournal(t *testing.T) {
	path := t.TempDir()
	d, err := Open(path, Options{})
	must(t, err)
	s, err := d.OpenStore(StoreOptions{})
	must(t, err)
	must(t, d.RaiseFormat(2))
	must(t, s.StoreLogs(entries(1, 2, 1)))
	if _, err := os.Stat(d.file(journalFile)); err == nil || s.checked.journal != nil {
		t.Error("release 0.1.0 could not open this directory")
	}

	must(t, os.MkdirAll(filepath.Join(d.file(journalFile+tmpSuffix), "in the way"), 0o700))
	if d.RaiseFormat(3) == nil {
		t.Error("a journal that cannot be created is not reported")
	}
	must(t, s.StoreLogs(entries(3, 3, 1)))
	must(t, os.RemoveAll(d.file(journalFile+tmpSuffix)))
	must(t, d.RaiseFormat(3))
	must(t, s.StoreLogs(entries(4, 5, 1)))
	must(t, d.Recheck())
	must(t, os.Rename(d.file(journalFile), d.file("away")))
	if err := d.Recheck(); err == nil || !strings.Contains(err.Error(), journalFile+" is missing") {
		t.Errorf("without the journal: %v", err)
	}
	must(t, os.Rename(d.file("away"), d.file(journalFile)))
	must(t, errors.Join(s.Close(), d.Close()))

	bolt, journal := bytesOf(t, d.file(storeFile)), bytesOf(t, d.file(journalFile))
	stopped, err := OpenReadOnly(path)
	must(t, err)
	var l raft.Log
	if last, _ := stopped.Store().LastIndex(); last != 5 || stopped.Store().GetLog(5, &l) != nil || len(*stopped.store.pending.Load()) != 2 {
		t.Errorf("a backup of the stopped node would end at entry %d", last)
	}
	if stopped.Store().StoreLogs(entries(6, 6, 1)) == nil {
		t.Error("it was written to")
	}
	must(t, stopped.Close())
	if !bytes.Equal(bytesOf(t, d.file(storeFile)), bolt) || !bytes.Equal(bytesOf(t, d.file(journalFile)), journal) {
		t.Error("reading has changed a file")
	}
}
