//go:build unix

package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// Node is a node, whether its process runs or not. Changes of the exported fields take effect at the next Start.
type Node struct {
	Name string
	// Dir is the data directory.
	Dir string
	// Host is the address at which the node listens; loopback unless changed before the first start.
	Host string
	// Flags are additional flags of "keyquorum serve".
	Flags []string
	// Env is the node's whole environment.
	Env []string
	// Setup has shell commands that run before the node starts, such as "umask 077".
	Setup string

	t       testing.TB
	ca      *authority
	keyring string
	log     string
	seeds   func() string
	// rpc, raft and gossip are the addresses at which the node listens.
	rpc, raft, gossip string
	proc              *process.Process
	// files has a certificate for each host at which the node has been.
	files map[string]certs.Files
	api   *rpcclient.Client
}

// Addr returns the node's RPC address; on loopback if it listens on all addresses.
func (n *Node) Addr() string {
	host, port, err := net.SplitHostPort(n.rpc)
	if ip := net.ParseIP(host); err == nil && ip != nil && ip.IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return n.rpc
}

// RaftAddr returns the address of the node's Raft port.
func (n *Node) RaftAddr() string { return n.raft }

// GossipAddr returns the address of the node's gossip port, for TCP and UDP.
func (n *Node) GossipAddr() string { return n.gossip }

// LogFile returns the path of the file with the node's output.
func (n *Node) LogFile() string { return n.log }

// Move gives the node new ports, from the next Start on.
func (n *Node) Move() {
	n.rpc, n.raft, n.gossip = FreeAddress(n.Host), FreeAddress(n.Host), FreeAddress(n.Host)
}

// Inside makes the node run in the given network namespace, and listen there at the given host, from the next Start on.
func (n *Node) Inside(namespace, host string) {
	n.Host = host
	n.rpc, n.raft, n.gossip = net.JoinHostPort(host, "7400"), net.JoinHostPort(host, "7401"), net.JoinHostPort(host, "7402")
	n.Setup = fmt.Sprintf("set -- ip netns exec %s \"$@\"", namespace)
}

// PID returns the id of the node's process.
func (n *Node) PID() int { return n.proc.PID() }

// Running reports whether the node's process runs.
func (n *Node) Running() bool { return n.proc != nil && !n.proc.Ended() }

// Start starts the node's process, and waits until it answers requests.
func (n *Node) Start() {
	n.t.Helper()
	n.Launch()
	testkit.Await(n.t, n.Name+" to take requests", func() bool {
		if n.proc.Ended() {
			n.t.Fatalf("%s has ended with exit code %d", n.Name, n.proc.Wait())
		}
		_, err := n.Status()
		return err == nil
	})
}

// Certificate returns the node's certificate for the host at which it listens.
func (n *Node) Certificate() certs.Files {
	if n.files == nil {
		n.files = make(map[string]certs.Files)
	}
	hosts := []string{"127.0.0.1"}
	if ip := net.ParseIP(n.Host); ip == nil || !ip.IsUnspecified() {
		hosts = append(hosts, n.Host)
	}
	if i := slices.Index(n.Flags, "--advertise"); i >= 0 {
		hosts = append(hosts, n.Flags[i+1])
	}
	key := strings.Join(hosts, " ")
	files, ok := n.files[key]
	if !ok {
		files = n.ca.Node(n.t, n.Name, hosts...)
		n.files[key] = files
	}
	return files
}

// Launch starts the node's process, and does not wait for it.
func (n *Node) Launch() {
	n.t.Helper()
	if n.Running() {
		n.t.Fatalf("%s runs already", n.Name)
	}
	if n.rpc == "" {
		n.Move()
	}
	api, err := rpcclient.New([]string{n.Addr()}, append(n.ca.options(), rpcclient.InOrder(), rpcclient.WithTimeout(2*time.Second))...)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(api.Close)
	n.api = api
	args := []string{
		"serve", "--name", n.Name, "--data-dir", n.Dir, "--keyring", n.keyring,
		"--listen", n.rpc, "--raft-listen", n.raft, "--gossip-listen", n.gossip, "--join", n.seeds(),
	}
	args = append(append(args, n.credentials()...), n.Flags...)
	n.proc = n.run(args)
}

// run starts the binary after the commands of Setup, and appends its output to the node's log.
func (n *Node) run(args []string) *process.Process {
	n.t.Helper()
	log, err := os.OpenFile(n.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		n.t.Fatal(err)
	}
	defer log.Close()
	cmd := process.Command("/bin/sh", append([]string{"-c", n.Setup + "\nexec \"$@\"", "sh", testkit.Binary(n.t)}, args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Env, n.Env...), log, log
	return process.Launch(n.t, cmd, syscall.SIGKILL)
}

// credentials returns the flags that secure the node's ports.
func (n *Node) credentials() []string {
	if n.ca == nil {
		return []string{"--insecure"}
	}
	files := n.Certificate()
	return []string{"--tls-cert", files.Certificate, "--tls-key", files.Key, "--tls-ca", files.CA}
}

// Refuses starts the node's process, which must refuse to run and end with exit code 1. It returns the output.
func (n *Node) Refuses() string {
	n.t.Helper()
	before := len(n.Log())
	n.Launch()
	if code := n.proc.Wait(); code != 1 {
		n.t.Errorf("%s exits %d, want 1", n.Name, code)
	}
	return n.Log()[before:]
}

// Kill ends the process immediately, as a power failure would.
func (n *Node) Kill() { n.proc.Kill() }

// Terminate stops the process in an orderly way, and waits for its end. The exit code must be 0.
func (n *Node) Terminate() {
	n.t.Helper()
	if code := n.proc.Terminate(); code != 0 {
		n.t.Errorf("%s exits %d after SIGTERM, want 0", n.Name, code)
	}
}

// Pause stops the process, with its connections open, until Resume.
func (n *Node) Pause() {
	n.t.Helper()
	n.proc.Pause()
}

// Resume continues a paused process.
func (n *Node) Resume() { n.proc.Resume() }

// Empty removes everything in the node's data directory. The node must not be running.
func (n *Node) Empty() {
	n.t.Helper()
	entries, err := os.ReadDir(n.Dir)
	if err != nil {
		n.t.Fatal(err)
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(n.Dir, e.Name())); err != nil {
			n.t.Fatal(err)
		}
	}
}

// Log returns everything that the node has printed.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.log)
	if err != nil && !os.IsNotExist(err) {
		n.t.Fatal(err)
	}
	return string(text)
}

// API returns a client of this node alone, created at its last start.
func (n *Node) API() *rpcclient.Client { return n.api }

// Status returns the node's own status.
func (n *Node) Status() (*v1.StatusResponse, error) {
	return n.api.Status(context.WithoutCancel(n.t.Context()))
}

// AwaitReady waits until the node is ready, and returns its status.
func (n *Node) AwaitReady() *v1.StatusResponse {
	n.t.Helper()
	var status *v1.StatusResponse
	testkit.Await(n.t, n.Name+" to be ready", func() bool {
		var err error
		status, err = n.Status()
		return err == nil && status.GetReady()
	})
	return status
}

// AwaitRevision waits until the node's state has reached the revision.
func (n *Node) AwaitRevision(revision uint64) {
	n.t.Helper()
	testkit.Await(n.t, n.Name+" to catch up", func() bool {
		status, err := n.Status()
		return err == nil && status.GetRevision() >= revision
	})
}
