package sidecar

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// TestMain also runs the sidecars, and the node that a test changes.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || os.Args[1] != "sidecar" && os.Args[1] != "node" {
		os.Exit(testkit.RealTime(m))
	}
	if os.Args[1] == "node" {
		node(os.Args[2])
		return
	}
	// SIGTERM can still come while the process exits, so it stays caught.
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	if err := Run(ctx, os.Args[2:], os.Stdout); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

// node answers each input line with its time, and with the results of writing to a file and of opening one.
func node(path string) {
	file, err := os.Create(path)
	if err != nil {
		fmt.Println(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		now := time.Now().UnixNano()
		_, written := file.WriteString("line\n")
		another, opened := os.Open(os.DevNull)
		another.Close()
		fmt.Printf("%d|%v|%v\n", now, written, opened)
	}
}

// process is a process that a test has started. The test reads its output line by line.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	input  io.Writer
	output *bufio.Reader
}

func start(t *testing.T, args ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(os.Args[0], args...)}
	runtime.LockOSThread() // never unlocked, since the kernel ends the process together with the thread that started it
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p.cmd.Stderr = os.Stderr
	in, inErr := p.cmd.StdinPipe()
	out, outErr := p.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, p.cmd.Start()); err != nil {
		t.Fatal(err)
	}
	p.input, p.output = in, bufio.NewReader(out)
	t.Cleanup(func() { p.cmd.Process.Kill(); p.cmd.Wait() })
	return p
}

// sidecar starts a sidecar, and waits until its fault is in effect. It skips the test if the kernel does not support the fault.
func sidecar(t *testing.T, args ...string) *process {
	t.Helper()
	p := start(t, append([]string{"sidecar"}, args...)...)
	if line := p.line(); strings.HasPrefix(line, "cannot:") {
		t.Skip(line)
	} else if line != "on" {
		t.Fatalf("the sidecar says %q, want on", line)
	}
	return p
}

func (p *process) line() string {
	p.t.Helper()
	line, err := p.output.ReadString('\n')
	if err != nil {
		p.t.Fatalf("%v after %q", err, line)
	}
	return strings.TrimSuffix(line, "\n")
}

// end makes a sidecar undo its fault, and returns the last line of its output.
func (p *process) end() string {
	p.t.Helper()
	p.cmd.Process.Signal(syscall.SIGTERM)
	rest, _ := io.ReadAll(p.output)
	if err := p.cmd.Wait(); err != nil {
		p.t.Fatalf("the sidecar ends with %v: %s", err, rest)
	}
	return strings.TrimSpace(string(rest))
}

// kill ends a sidecar before it can undo anything.
func (p *process) kill() {
	p.cmd.Process.Kill()
	p.cmd.Wait()
}

func needRoot(t *testing.T) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root: it changes rules and processes as a sidecar does")
	}
}

// The node and its peer are two addresses in the test's own network namespace.
const nodeIP, peerIP = "127.0.0.1", "127.0.0.2"

// newNetwork moves the test, and the sidecars that it starts, into a new network namespace with these addresses.
func newNetwork(t *testing.T) {
	t.Helper()
	needRoot(t)
	runtime.LockOSThread() // and never unlocked, so that the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("no network namespace: %v", err)
	}
	if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Skipf("ip: %v: %s", err, out)
	}
}

// listen opens a UDP socket at an address.
func listen(t *testing.T, ip string) *net.UDPConn {
	t.Helper()
	c, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(ip)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// arrive sends packets from one socket to another, and returns how many arrive.
func arrive(from, to *net.UDPConn, packets int) (arrived int) {
	for range packets {
		from.WriteTo([]byte("x"), to.LocalAddr()) // this fails if the node's own rules drop it
	}
	for arrived < packets {
		to.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
		if _, _, err := to.ReadFrom(make([]byte, 1)); err != nil {
			break
		}
		arrived++
	}
	return arrived
}

func arrives(from, to *net.UDPConn) bool { return arrive(from, to, 1) == 1 }

func TestCut(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	newNetwork(t)
	node, peer := listen(t, nodeIP), listen(t, peerIP)
	check := func(when string, in, out bool) {
		t.Helper()
		if got := arrives(peer, node); got != in {
			t.Errorf("%s, packets come in: %t", when, got)
		}
		if got := arrives(node, peer); got != out {
			t.Errorf("%s, packets go out: %t", when, got)
		}
	}
	check("before the cut", true, true)
	for _, c := range []struct {
		direction string
		in, out   bool
		proof     string
	}{
		{"in", false, true, "proof: 1 packets dropped"},
		{"out", true, false, "proof: 1 packets dropped"},
		{"both", false, false, "proof: 2 packets dropped"},
	} {
		s := sidecar(t, "cut", "--peers", peerIP+",127.0.0.3", "--direction", c.direction)
		check("cut "+c.direction, c.in, c.out)
		if proof := s.end(); proof != c.proof {
			t.Errorf("cut %s: %q, want %q", c.direction, proof, c.proof)
		}
		check("after the cut", true, true)
	}
	s, another := sidecar(t, "cut", "--peers", peerIP), sidecar(t, "cut", "--peers", "127.0.0.3")
	check("cut", false, false)
	s.kill()
	check("after the sidecar was killed", true, true)
	if proof := another.end(); proof != "proof: none" {
		t.Errorf("a cut that hits nothing: %q", proof)
	}
}

func TestRate(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	newNetwork(t)
	node, peer := listen(t, nodeIP), listen(t, peerIP)
	s := sidecar(t, "rate", "--peers", peerIP, "--direction", "out", "--bytes", "100")
	passed := 0
	for arrives(node, peer) { // 29 bytes each, so that 4 within a second are too many
		passed++
	}
	if passed == 0 {
		t.Error("no packet passes")
	}
	if n := arrive(peer, node, 10); n != 10 {
		t.Errorf("%d of 10 packets of the other direction arrive", n)
	}
	if proof := s.end(); proof != "proof: 1 packets dropped" {
		t.Errorf("%q", proof)
	}
}

func TestPackets(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	newNetwork(t)
	node, peer := listen(t, nodeIP), listen(t, peerIP)
	s := sidecar(t, "packets", "--peers", peerIP, "--direction", "out", "--delay", "150ms", "--jitter", "10ms")
	began := time.Now()
	node.WriteTo([]byte("x"), peer.LocalAddr())
	peer.SetReadDeadline(began.Add(time.Minute))
	if _, _, err := peer.ReadFrom(make([]byte, 1)); err != nil || time.Since(began) < 150*time.Millisecond {
		t.Errorf("a delayed packet arrives after %v: %v", time.Since(began), err)
	}
	if !arrives(peer, node) {
		t.Error("a packet of the other direction is delayed")
	}
	if proof := s.end(); proof != "proof: 1 packets delayed" {
		t.Errorf("%q", proof)
	}

	s = sidecar(t, "packets", "--peers", peerIP, "--loss", "0.5")
	arrived := arrive(node, peer, 40)
	if proof := s.end(); arrived == 0 || proof != fmt.Sprintf("proof: %d packets lost", 40-arrived) {
		t.Errorf("%d of 40 packets arrive, and the sidecar says %q", arrived, proof)
	}

	s = sidecar(t, "packets", "--peers", peerIP, "--loss", "1")
	if arrives(node, peer) {
		t.Error("a packet arrives though all are lost")
	}
	s.kill()
	if !arrives(node, peer) {
		t.Error("packets are lost after the sidecar was killed")
	}
}

// reading is a node's answer about its clock and its files, with the time of the question.
type reading struct {
	before, time, after time.Duration
	written, opened     string
}

func (p *process) read() reading {
	p.t.Helper()
	now := func() time.Duration { return time.Duration(time.Now().UnixNano()) }
	r := reading{before: now()}
	fmt.Fprintln(p.input)
	answer := strings.Split(p.line(), "|")
	r.after, r.written, r.opened = now(), answer[1], answer[2]
	fmt.Sscan(answer[0], &r.time)
	return r
}

// off reports whether the node's clock is ahead by d.
func (r reading) off(d time.Duration) bool { return r.before <= r.time-d && r.time-d <= r.after }

func TestClock(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	needRoot(t)
	node := start(t, "node", t.TempDir()+"/file")
	pid := fmt.Sprint(node.cmd.Process.Pid)
	if !node.read().off(0) {
		t.Fatal("the node's clock is wrong before anything was done")
	}
	for _, wall := range []time.Duration{time.Hour, -1500 * time.Millisecond} {
		s := sidecar(t, "clock", "--pid", pid, "--wall", wall.String())
		if r := node.read(); !r.off(wall) {
			t.Errorf("the clock is ahead by %v, want %v", r.time-r.before, wall)
		}
		if proof := s.end(); proof != fmt.Sprintf("proof: the clock was wrong by %v at the end", wall) {
			t.Errorf("%q", proof)
		}
		if r := node.read(); !r.off(0) {
			t.Errorf("the clock is ahead by %v after the fault", r.time-r.before)
		}
	}

	s := sidecar(t, "clock", "--pid", pid, "--drift", "1")
	a, b := node.read(), node.read()
	if gone := b.time - a.time; gone < 2*(b.before-a.after) || gone > 2*(b.after-a.before) {
		t.Errorf("in %v to %v, a clock of double speed goes on by %v", b.before-a.after, b.after-a.before, gone)
	}
	s.kill()
	for range time.Tick(20 * time.Millisecond) {
		if node.read().off(0) { // it becomes right by itself
			break
		}
	}
	s = sidecar(t, "clock", "--pid", pid, "--wall", "1m")
	if !node.read().off(time.Minute) {
		t.Error("the clock cannot be changed after a sidecar was killed")
	}
	s.end()
	if !node.read().off(0) {
		t.Error("the clock is wrong after a fault that came after one whose sidecar was killed")
	}
}

func TestLimit(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	needRoot(t)
	node := start(t, "node", t.TempDir()+"/file")
	pid := fmt.Sprint(node.cmd.Process.Pid)
	check := func(when, written, opened string) {
		t.Helper()
		if r := node.read(); !strings.Contains(r.written, written) || !strings.Contains(r.opened, opened) {
			t.Errorf("%s: writing: %s; opening: %s", when, r.written, r.opened)
		}
	}
	check("before", "<nil>", "<nil>")
	s := sidecar(t, "limit", "--pid", pid, "--files", "4")
	check("few files", "<nil>", "too many open files")
	if proof := s.end(); !strings.Contains(proof, "no more files could be opened in") {
		t.Errorf("%q", proof)
	}
	check("after it", "<nil>", "<nil>")
	s = sidecar(t, "limit", "--pid", pid, "--file-size", "5")
	check("short files", "file too large", "<nil>")
	s.kill()
	sidecar(t, "limit", "--pid", pid).end()
	check("after what a killed sidecar left was undone", "<nil>", "<nil>")
}

func TestWipe(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"a", "b/c", "b/d/e"} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if proof := sidecar(t, "wipe", "--dir", dir).end(); proof != "proof: deleted a, b" {
		t.Errorf("%q", proof)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestFill(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	needRoot(t)
	runtime.LockOSThread() // never unlocked, since the disk exists only for this thread and the sidecar
	dir := t.TempDir()
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		t.Skipf("no mount namespace: %v", err)
	}
	err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	if err := errors.Join(err, unix.Mount("", dir, "tmpfs", 0, "size=300k")); err != nil {
		t.Skipf("no small disk: %v", err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	write := func() error { return os.WriteFile(filepath.Join(dir, "file"), make([]byte, 10_000), 0o600) }
	s := sidecar(t, "fill", "--dir", dir)
	if err := write(); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("writing to a full disk: %v", err)
	}
	s.kill()
	if err := write(); err != nil {
		t.Errorf("after the sidecar was killed: %v", err)
	}
	if proof := sidecar(t, "fill", "--dir", dir).end(); !strings.Contains(proof, "bytes taken") {
		t.Errorf("%q", proof)
	}
	if err := unix.Mount("", dir, "tmpfs", unix.MS_REMOUNT, "size=300m"); err != nil {
		t.Fatal(err)
	}
	if line := start(t, "sidecar", "fill", "--dir", dir).line(); !strings.HasPrefix(line, "cannot:") {
		t.Errorf("a large disk: %q", line)
	}
}
