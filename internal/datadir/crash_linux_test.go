package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// The test in this file traces a process that uses a store, and stops it after each of its writes and syncs. So it
// assumes nothing about when bbolt and the journal write or sync. At each stop it makes up what a kill or a power cut
// could leave on the disk, and opens that.

// step is one call of the traced process. It reopens the store if it has nothing else to do.
type step struct {
	store  []*raft.Log
	delete span
	term   uint64
	start  bool
}

var script = []step{
	{store: entries(1, 3, 1)},
	{},
	{start: true},
	{store: entries(4, 4, 1)},
	{store: []*raft.Log{padded(5, 3), padded(6, 1)}},
	{term: 2},
	{delete: span{6, 6}},
	{store: entries(6, 8, 2)},
	{},
	{store: entries(8, 9, 3)}, // Raft does not overwrite entries, but the store allows it
	{delete: span{1, 7}},
	{store: []*raft.Log{padded(10, journalPages-2)}},
	{store: []*raft.Log{padded(11, 2)}},
	{store: entries(12, 12, 3)},
	{store: entries(13, 13, 3)},
	{store: []*raft.Log{padded(14, journalPages+1)}},
	{store: entries(20, 21, 4)}, // after a snapshot from the leader
	{delete: span{8, 14}},
	{store: entries(22, 22, 4)},
	{delete: span{20, 22}},
	{store: entries(30, 30, 5)},
}

func init() { //nolint:gochecknoinits // only here are all calls made by the traced thread
	if path := os.Getenv("DATADIR_TEST_TRACED"); path != "" {
		if err := takeSteps(path); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		os.Exit(0)
	}
}

func (s step) reopens() bool { return s.store == nil && s.delete == span{} && s.term == 0 && !s.start }

// takeSteps calls getppid after each step, which tells the tracer that it is acknowledged.
func takeSteps(path string) error {
	s, err := OpenStore(path, StoreOptions{})
	for _, step := range script {
		switch {
		case err != nil:
		case step.store != nil:
			err = s.StoreLogs(step.store)
		case step.delete != span{}:
			err = s.DeleteRange(step.delete.lo, step.delete.hi)
		case step.term != 0:
			err = s.SetUint64([]byte("CurrentTerm"), step.term)
		case step.start:
			err = s.startJournal()
		default:
			if err = s.Close(); err == nil {
				s, err = OpenStore(path, StoreOptions{})
			}
		}
		os.Getppid()
	}
	return err
}

// contents has a summary of each entry by its index, and the term under the index 0.
type contents map[uint64]string

func summary(l *raft.Log) string { return fmt.Sprint(l.Term, string(l.Data), len(l.Extensions)) }

func after(script []step) contents {
	c := contents{0: "0"}
	for _, s := range script {
		for _, l := range s.store {
			c[l.Index] = summary(l)
		}
		maps.DeleteFunc(c, func(i uint64, _ string) bool { return i != 0 && s.delete.lo <= i && i <= s.delete.hi })
		if s.term != 0 {
			c[0] = fmt.Sprint(s.term)
		}
	}
	return c
}

func contentsOf(t *testing.T, s *Store) contents {
	t.Helper()
	term, _ := s.GetUint64([]byte("CurrentTerm"))
	c := contents{0: fmt.Sprint(term)}
	for i := uint64(1); i < 50; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); !errors.Is(err, raft.ErrLogNotFound) {
			must(t, err)
			c[i] = summary(&l)
		}
	}
	return c
}

// files has the content of each file by its name.
type files map[string][]byte

func filesIn(t *testing.T, dir string) files {
	t.Helper()
	all := files{}
	names, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range names {
		all[e.Name()] = bytesOf(t, filepath.Join(dir, e.Name()))
	}
	return all
}

var seed = maphash.MakeSeed()

func (f files) sum() (sum uint64) {
	for name, b := range f {
		sum += maphash.String(seed, fmt.Sprint(name, maphash.Bytes(seed, b)))
	}
	return sum
}

// disk knows what is durable: names by a sync of the directory, and contents by a sync of the file.
type disk struct {
	names    map[string]uint64
	contents map[uint64][]byte
}

func inode(t *testing.T, path string) uint64 {
	t.Helper()
	var stat unix.Stat_t
	must(t, unix.Stat(path, &stat))
	return stat.Ino
}

func (d *disk) sync(t *testing.T, dir, path string) {
	t.Helper()
	if path != dir {
		d.contents[inode(t, path)] = bytesOf(t, path)
		return
	}
	clear(d.names)
	for name := range filesIn(t, dir) {
		d.names[name] = inode(t, filepath.Join(dir, name))
	}
}

// cut returns what a power cut leaves of the files in dir. keep decides about each name and sector that is not synced.
func (d *disk) cut(t *testing.T, dir string, all files, keep func() bool) files {
	t.Helper()
	left := files{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		written := all[name]
		id := inode(t, filepath.Join(dir, name))
		if d.names[name] != id && !keep() {
			continue
		}
		if left[name] = d.contents[id]; bytes.Equal(left[name], written) {
			continue
		}
		b := slices.Clone(left[name])
		for at := 0; at < len(written); at += sectorSize {
			sector := written[at:min(at+sectorSize, len(written))]
			if !bytes.HasPrefix(b[min(at, len(b)):], sector) && keep() {
				b = append(b, make([]byte, max(0, at+len(sector)-len(b)))...)
				copy(b[at:], sector)
			}
		}
		left[name] = b
	}
	return left
}

// trace runs takeSteps, and calls stopped after each system call, with its number and its first argument.
func trace(t *testing.T, path string, stopped func(pid, call, argument int)) {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	child := exec.CommandContext(t.Context(), os.Args[0])
	child.Env, child.Stdout = append(os.Environ(), "DATADIR_TEST_TRACED="+path), os.Stdout
	child.SysProcAttr = &syscall.SysProcAttr{Ptrace: true}
	must(t, child.Start())
	pid := child.Process.Pid
	var status syscall.WaitStatus
	_, err := syscall.Wait4(pid, &status, 0, nil)
	must(t, errors.Join(err, syscall.PtraceSetOptions(pid, syscall.PTRACE_O_TRACESYSGOOD|unix.PTRACE_O_EXITKILL)))
	for entered, call, argument := false, 0, int64(0); ; {
		must(t, syscall.PtraceSyscall(pid, 0)) // this drops Go's signals for preemption
		_, err := syscall.Wait4(pid, &status, 0, nil)
		if must(t, err); !status.Stopped() {
			break
		}
		if status.StopSignal() != syscall.SIGTRAP|0x80 {
			continue
		}
		if entered = !entered; !entered {
			stopped(pid, call, int(argument))
		} else if fields := strings.Fields(string(bytesOf(t, fmt.Sprintf("/proc/%d/syscall", pid)))); len(fields) > 1 {
			call, _ = strconv.Atoi(fields[0])
			argument, _ = strconv.ParseInt(fields[1], 0, 64)
		}
	}
	if !status.Exited() || status.ExitStatus() != 0 {
		t.Fatalf("the traced process ended with the status %#x", status)
	}
}

func TestACrashAtEachWriteAndSyncLosesNothing(t *testing.T) {
	testkit.Full(t)
	if unix.Access("/dev/shm", unix.W_OK) == nil {
		t.Setenv("GOTMPDIR", "/dev/shm") // the disk is simulated, so a real one would only cost time
	}
	dir, scratch := t.TempDir(), t.TempDir()
	d, random := &disk{map[string]uint64{}, map[uint64][]byte{}}, rand.New(rand.NewPCG(1, 2))
	crashes := map[string]func() bool{
		"a kill":                           func() bool { return true },
		"a power cut that keeps nothing":   func() bool { return false },
		"a power cut that keeps half":      func() bool { return random.IntN(2) == 0 },
		"a power cut that keeps most":      func() bool { return random.IntN(16) != 0 },
		"a power cut that keeps very much": func() bool { return random.IntN(1024) != 0 },
	}
	acknowledged, stops := 0, 0
	synced := map[string]bool{}   // in this step
	tried := map[[2]uint64]bool{} // most crashes leave the same files as another one in the same step
	trace(t, filepath.Join(dir, "raft.db"), func(pid, call, argument int) {
		file, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, argument))
		switch call {
		case unix.SYS_GETPPID:
			// A start cannot know whether its predecessor was killed before a sync. A power cut must not undo what it has read.
			for name := range d.names {
				if script[acknowledged].reopens() && !synced[name] {
					t.Errorf("step %d has opened the store without syncing %s", acknowledged, name)
				}
			}
			clear(synced)
			acknowledged++
		case unix.SYS_FSYNC, unix.SYS_FDATASYNC:
			d.sync(t, dir, file)
			synced[filepath.Base(file)] = true
		case unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_FTRUNCATE:
			if !strings.HasPrefix(file, dir) {
				return
			}
		case unix.SYS_RENAMEAT:
		default:
			return
		}
		stops++
		written := filesIn(t, dir)
		for _, crash := range slices.Sorted(maps.Keys(crashes)) {
			left := d.cut(t, dir, written, crashes[crash])
			key := [2]uint64{uint64(acknowledged), left.sum()}
			if tried[key] {
				continue
			}
			tried[key] = true
			if err := recovers(t, scratch, left, acknowledged); err != nil {
				t.Fatalf("%s after %d steps, at the system call %d on %s: %v", crash, acknowledged, call, file, err)
			}
		}
	})
	if t.Logf("%d stops, %d different crashes", stops, len(tried)); acknowledged != len(script) || stops < 4*len(script) {
		t.Errorf("the tracer saw %d steps and %d stops", acknowledged, stops)
	}
}

// recovers checks that the files have all acknowledged steps, and all or none of the next. The store must then go on.
func recovers(t *testing.T, dir string, left files, acknowledged int) error {
	t.Helper()
	must(t, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
	for name, b := range left {
		must(t, os.WriteFile(filepath.Join(dir, name), b, 0o600))
	}
	allowed := []contents{after(script[:acknowledged]), after(script[:min(acknowledged+1, len(script))])}
	for _, goOn := range []bool{true, false} {
		s, err := OpenStore(filepath.Join(dir, "raft.db"), StoreOptions{})
		if err != nil {
			return err
		}
		got := contentsOf(t, s)
		if !slices.ContainsFunc(allowed, func(c contents) bool { return maps.Equal(c, got) }) {
			return errors.Join(fmt.Errorf("the store has %v, want one of %v", got, allowed), s.Close())
		}
		if last, _ := s.LastIndex(); goOn {
			next := entries(last+1, last+1, 9)
			must(t, errors.Join(s.startJournal(), s.StoreLogs(next)))
			got[last+1], allowed = summary(next[0]), []contents{got}
		}
		must(t, s.Close())
	}
	return nil
}

// After a failed sync, Linux goes on returning what it could not write. So a start must not believe its cache.
func TestAStartReadsTheJournalFromTheDisk(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	fromDisk := func(read func()) int64 {
		var before, after unix.Rusage
		must(t, unix.Getrusage(unix.RUSAGE_THREAD, &before))
		read()
		must(t, unix.Getrusage(unix.RUSAGE_THREAD, &after))
		return int64(after.Inblock-before.Inblock) * 512 //nolint:unconvert // it has 32 bits on some systems
	}
	s, path := journaled(t, StoreOptions{})
	must(t, errors.Join(unix.Fadvise(int(s.checked.journal.file.Fd()), 0, 0, unix.FADV_DONTNEED), s.Close()))
	if fromDisk(func() { bytesOf(t, path+journalSuffix) }) < journalSize {
		t.Skip("this file system does not count reads from a disk")
	}
	if n := fromDisk(func() { open(t, path, StoreOptions{}) }); n < journalSize/2 {
		t.Errorf("only %d bytes came from the disk", n)
	}
}
