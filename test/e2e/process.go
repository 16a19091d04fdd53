//go:build unix

package e2e

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// process is one run of the binary. Signals use its process handle, so they never reach another process that has reused its id.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed once it has ended
}

// launch runs the binary with exactly the environment env. Its output is appended to the file log. setup has shell commands
// that run before it, for properties that a process inherits, such as limits and the umask.
func launch(t testing.TB, log, setup string, env []string, args ...string) *process {
	t.Helper()
	out, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	line := append([]string{"/bin/sh", "-c", setup + "\nexec \"$@\"", "sh", testkit.Binary(t)}, args...)
	ctx := context.WithoutCancel(t.Context()) // the node's cleanup ends it
	p := &process{cmd: exec.CommandContext(ctx, line[0], line[1:]...), done: make(chan struct{})}
	p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = append([]string{}, env...), out, out
	p.cmd.SysProcAttr = notOrphaned()
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.done)
		_ = p.cmd.Wait() // ProcessState has the result
	}()
	return p
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// signal sends a signal. It has no effect if the process has ended.
func (p *process) signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) }

// kill ends the process as a power failure would, even if it is paused.
func (p *process) kill() {
	p.signal(syscall.SIGKILL)
	<-p.done
}

// exit waits until the process ends by itself, and returns its exit code. It fails the test if that takes too long.
func (p *process) exit(t testing.TB, within time.Duration) int {
	t.Helper()
	select {
	case <-p.done:
	case <-time.After(within):
		t.Fatalf("%s goes on after %s", strings.Join(p.cmd.Args[4:], " "), within)
	}
	return p.cmd.ProcessState.ExitCode()
}
