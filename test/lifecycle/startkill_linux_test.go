package lifecycle

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Every durable step ends with a sync: one before a file gets its name, one after, and one or two for each write to the log.
// Tracing takes much processor time, so the test runs alone in its package.
func TestStartRecoversFromAKillAtEverySync(t *testing.T) {
	testkit.Full(t)
	syncs := newStartSite(t).killAtSync(0)
	if t.Logf("the first run has %d syncs", syncs); syncs < 30 {
		t.Fatal("the trace has missed some")
	}
	const lanes = 4 // more traced processes would starve the clusters of other packages
	// Only the level deep kills at every sync. An odd step reaches both syncs of the pairs.
	step := testkit.ByLevel(3, 3, 1)
	var all sync.WaitGroup
	for lane := range lanes {
		all.Go(func() {
			for n := lane*step + 1; n <= syncs; n += lanes * step {
				t.Run(strconv.Itoa(n), func(t *testing.T) {
					s := newStartSite(t)
					s.killAtSync(n)
					s.run("for f in app.env root/keyring root/ca.crt; do cksum cluster/$f || true; done > sums")
					s.start()
					s.run("while read sum size f; do cksum $f; done < sums | cmp - sums")
					s.run(withAppEnv + "keyquorum issue ada | keyquorum verify")
					s.run(`test -f cluster/.gitignore; test -z "$(find cluster -name '.keyquorum-*')"`)
					if list := s.run("keyquorum api-token --json" + withOperatorFile); strings.Count(list, `"app"`) != 1 {
						t.Errorf("want one API token, got\n%s", list)
					}
				})
			}
		})
	}
	all.Wait()
}

// killAtSync traces the first run, and kills it when it begins its nth sync or reports that it is ready. It returns
// the number of syncs begun.
func (s *startSite) killAtSync(n int) (syncs int) {
	runtime.LockOSThread() // only the thread that started the process can trace it
	defer runtime.UnlockOSThread()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	s.check(err)
	defer null.Close()
	p, err := os.StartProcess(testkit.Binary(s.t), []string{"keyquorum", "start", "cluster", "--port", s.port}, &os.ProcAttr{
		Dir: s.dir, Env: []string{}, Files: []*os.File{null, null, null},
		Sys: &syscall.SysProcAttr{Ptrace: true, Setpgid: true},
	})
	s.check(err)
	timeout := time.AfterFunc(testkit.Timeout, func() { _ = p.Kill() })
	var status unix.WaitStatus
	thread, err := unix.Wait4(p.Pid, &status, unix.WALL, nil)
	s.check(err)
	s.check(unix.PtraceSetOptions(p.Pid, unix.PTRACE_O_TRACECLONE|unix.PTRACE_O_TRACESYSGOOD|unix.PTRACE_O_EXITKILL))
	for thread != p.Pid || status.Stopped() {
		call, fd, ok := enteredSyscall(thread)
		isSync := ok && (call == unix.SYS_FSYNC || call == unix.SYS_FDATASYNC)
		if isSync {
			syncs++
		}
		if isSync && syncs == n || ok && call == unix.SYS_WRITE && fd == 1 {
			s.check(p.Kill())
		}
		signal := 0
		if status.StopSignal() == unix.SIGURG { // Go's preemption
			signal = int(unix.SIGURG)
		}
		_ = unix.PtraceSyscall(thread, signal) // fails if the thread has ended
		thread, err = unix.Wait4(-p.Pid, &status, unix.WALL, nil)
		s.check(err)
	}
	if !timeout.Stop() || !status.Signaled() {
		s.t.Fatalf("the first run failed or hung after %d syncs", syncs)
	}
	return syncs
}

// enteredSyscall returns the number and first argument of the system call that a traced thread is about to make.
func enteredSyscall(thread int) (call, arg uint64, ok bool) {
	var info struct { // the start of ptrace_syscall_info
		op        uint8
		_         [23]byte
		call, arg uint64
	}
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO,
		uintptr(thread), unsafe.Sizeof(info), uintptr(unsafe.Pointer(&info)), 0, 0)
	return info.call, info.arg, errno == 0 && info.op == unix.PTRACE_SYSCALL_INFO_ENTRY
}
