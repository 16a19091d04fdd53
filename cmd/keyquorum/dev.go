package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// devCommand runs one node in memory.
type devCommand struct {
	cli.Format

	Listen string `form:"hostport" default:"127.0.0.1:7400" placeholder:"HOST:PORT" help:"A loopback address. Port 0 for any free port."`
}

// devTiming is short, as there are no other voters to wait for.
var devTiming = timing.Timing{Heartbeat: 20 * time.Millisecond, Lease: 10 * time.Millisecond, Drain: 2 * time.Second}

func (c *devCommand) Run(ctx context.Context, s *cli.Session) error {
	listener, err := listenLoopback(c.Listen)
	if err != nil {
		return err
	}
	n, err := devNode(listener)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	if _, err := n.Services.Cluster.Init(rpc.WithOrigin(ctx, fsm.Origin{Actor: "dev"}), &v1.InitRequest{}); err != nil && ctx.Err() == nil {
		stop()
		return errors.Join(fmt.Errorf("found the cluster of one: %w", err), <-done)
	}
	if awaitReady(ctx, n) != nil {
		return <-done
	}
	url := "http://" + listener.Addr().String()
	own := cli.Connection{Addr: []string{url}, Timeout: time.Minute} // there is no other node to ask instead
	page, err := newConsole(anyLoopbackPort, &cli.Cluster{Connection: own})
	if err != nil {
		stop()
		return errors.Join(fmt.Errorf("listen for the console: %w", err), <-done)
	}
	served := make(chan error, 1)
	go func() { served <- page.Run(ctx) }()
	answer := map[string]string{"url": url, "console": page.Link()}
	_ = s.Answer(answer, nil, func(out *cli.Printer) { greet(out, url, page.Link()) }) // s.Out remembers the error
	err = <-done
	stop()
	return errors.Join(err, <-served)
}

// listenLoopback listens at an address, which only this machine must be able to reach.
func listenLoopback(address string) (net.Listener, error) {
	if !isLoopback(address) {
		return nil, cli.Usagef("--listen: other machines can reach %s, and there is no access control: use a loopback address such as 127.0.0.1:7400", address)
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen: %w (for any free port: --listen 127.0.0.1:0)", err)
	}
	return listener, nil
}

// devNode makes a node that keeps everything in memory. Its Raft port is not used, as there are no other nodes.
func devNode(listener net.Listener) (*node.Node, error) {
	keyring, err := seal.NewKeyring()
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	raftListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	store := raft.NewInmemStore()
	n, err := node.New(node.Config{
		Settings: node.Settings{Name: "dev"}, ID: uuid.NewString(), Version: thisBuild().Version,
		RPCListener: listener, RPCAddress: listener.Addr().String(),
		RaftListener: raftListener, RaftAddress: raftListener.Addr().String(),
		Logs: store, Stable: store, Snapshots: raftstore.NewMemory(),
		Keyring: keyring, Timing: devTiming, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, errors.Join(err, listener.Close(), raftListener.Close())
	}
	return n, nil
}

// greet prints the node's URL, alone on the first line for scripts, and what to try. It writes only once, so that nothing fails if the
// reader closes the pipe after the first line, as head does.
func greet(out *cli.Printer, url, link string) {
	out.Printf(`%s

A Keyquorum node in memory, for trying things out. Every program on this machine can use it.
Issue a token:

  curl -s %[1]s/keyquorum.v1.TokenService/Issue -H 'Content-Type: application/json' -d '{"user": "ada"}'

or: keyquorum issue ada --addr %[1]s

See it in the console: %[2]s
Stop it with Ctrl-C.
`, url, link)
}
