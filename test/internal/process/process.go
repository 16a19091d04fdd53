//go:build unix

// Package process runs programs beside a test: nodes, gateways, proxies and applications.
package process

import (
	"net"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// Process is one run of a program. Signals use its process handle, so they never reach another process that has reused its id.
type Process struct {
	// Log has what the program prints, unless the command sends it elsewhere.
	Log testkit.Log

	t    testing.TB
	cmd  *exec.Cmd
	done chan struct{} // closed once it has ended
}

// Command returns a command with an empty environment, so that the developer's own variables do not configure it.
func Command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...) //nolint:noctx // signals end it
	cmd.Env = []string{}
	return cmd
}

// Start runs a command until the end of the test, and then sends it SIGTERM. If the test failed, the output is shown.
func Start(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := Launch(t, cmd, syscall.SIGTERM)
	t.Cleanup(func() {
		defer func() {
			if p.Kill(); t.Failed() {
				Show(t, cmd.String(), p.Log.String())
			}
		}()
		p.Terminate()
	})
	return p
}

// Launch starts a command that the caller must end. If the test's own process dies first, Linux sends the signal ifOrphaned.
func Launch(t testing.TB, cmd *exec.Cmd, ifOrphaned syscall.Signal) *Process {
	t.Helper()
	p := &Process{t: t, cmd: cmd, done: make(chan struct{})}
	if cmd.Stdout == nil {
		cmd.Stdout = &p.Log
	}
	if cmd.Stderr == nil {
		cmd.Stderr = &p.Log
	}
	cmd.WaitDelay = time.Second // a child of the program may keep its output open
	signalIfOrphaned(cmd, ifOrphaned)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.done)
		_ = cmd.Wait() // ProcessState has the result
	}()
	return p
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended reports whether the process has ended.
func (p *Process) Ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Signal sends a signal. It has no effect if the process has ended.
func (p *Process) Signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) }

// Kill ends the process as a power failure would, even if it is paused.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.done
}

// Terminate asks the process to stop, and returns its exit code.
func (p *Process) Terminate() int {
	p.t.Helper()
	p.Signal(syscall.SIGTERM)
	return p.Wait()
}

// Wait waits until the process ends, and returns its exit code. It fails the test if that takes too long.
func (p *Process) Wait() int {
	p.t.Helper()
	select {
	case <-p.done:
	case <-time.After(testkit.Timeout):
		p.t.Fatalf("%s still runs after %s", p.cmd, testkit.Timeout)
	}
	return p.cmd.ProcessState.ExitCode()
}

// Pause stops the process, with its connections open, until Resume.
func (p *Process) Pause() {
	p.t.Helper()
	p.Signal(syscall.SIGSTOP)
	testkit.Await(p.t, "all threads of a process to stop", func() bool { return standsStill(p.PID()) })
}

// Resume continues a paused process.
func (p *Process) Resume() { p.Signal(syscall.SIGCONT) }

// AwaitPort waits until the process accepts connections at an address.
func (p *Process) AwaitPort(address string) {
	p.t.Helper()
	testkit.Eventually(p.t, func() error {
		if p.Ended() {
			p.t.Fatalf("%s has ended with exit code %d", p.cmd, p.Wait())
		}
		conn, err := net.DialTimeout("tcp", address, time.Second) //nolint:noctx // it has a timeout
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// Show logs the end of a program's output.
func Show(t testing.TB, program, output string) {
	t.Helper()
	const shown = 64 << 10
	t.Logf("what %s printed:\n%s", program, output[max(0, len(output)-shown):])
}
