package run

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/node"
)

// Server runs an opened node until ctx ends, and reloads its files on SIGHUP. more reload other files.
func Server(ctx context.Context, s *cli.Session, m *server.Server, log *slog.Logger, more ...func(cli.Reloaded)) error {
	err := Beside(ctx, m.Run, func(ctx context.Context) error {
		s.KeepReloading(ctx, log, func(ctx context.Context) cli.Reloaded {
			results := cli.Reloaded{}
			for _, reload := range more {
				reload(results)
			}
			if m.Certs != nil { // first, as the keyring's provider can be slow
				results["certificates"] = m.Certs.Reload(ctx)
			}
			results["keyring"] = m.ReloadKeyring(ctx)
			m.CheckNextStart(ctx)
			return results
		})
		return nil
	})
	if err == nil {
		log.Info("stopped gracefully")
	}
	return err
}

// Beside runs a node, and tasks beside it, until the node ends. A task that fails before then stops the node.
func Beside(ctx context.Context, runNode func(context.Context) error, tasks ...func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	var all errgroup.Group
	for _, task := range tasks {
		all.Go(func() error {
			if err := task(ctx); err != nil && ctx.Err() == nil {
				stop()
				return err
			}
			return nil
		})
	}
	err := runNode(ctx)
	stop()
	return errors.Join(err, all.Wait())
}

// StopAfter returns a function that runs a node, but stops it only once closeFirst has returned: for what needs the node
// while it shuts down. If the node ends by itself, closeFirst is left to the caller.
func StopAfter(closeFirst func(), runNode func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		later, stop := context.WithCancel(context.WithoutCancel(ctx))
		defer stop()
		defer context.AfterFunc(ctx, func() { closeFirst(); stop() })()
		return runNode(later)
	}
}

// AwaitReady waits until the node is ready.
func AwaitReady(ctx context.Context, n *node.Node) error {
	return cli.Poll(ctx, "the node to be ready", func() (bool, error) {
		err := n.Ready()
		return err == nil, err
	})
}
