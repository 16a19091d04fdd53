package gateway

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// EndsWithTerminal is part of cli.Service.
func (*Command) EndsWithTerminal() bool { return false }

// AppSecretReload is the name of the application API's secret in the log of a SIGHUP.
const AppSecretReload = "app-secret"

// keepCurrent reloads the rules when they change, and all files on SIGHUP, until ctx ends.
func (c *Command) keepCurrent(ctx context.Context, s *cli.Session, g *Gateway) {
	watcher := rules.NewWatcher(c.files, g)
	var polling sync.WaitGroup
	defer polling.Wait()
	polling.Go(func() { watcher.Run(ctx) })
	s.KeepReloading(ctx, g.cfg.Log, func(ctx context.Context) cli.Reloaded {
		results := cli.Reloaded{}
		if len(c.files) > 0 {
			results["rules"] = watcher.Reload()
		}
		if c.SecretFile != "" {
			if results["password"] = c.readSecret(); results["password"] == nil {
				g.useSecret(c.secret)
			}
		}
		if c.AppListen != "" {
			if results[AppSecretReload] = c.readAppSecret(); results[AppSecretReload] == nil {
				g.useAppSecret(c.appSecret)
			}
		}
		if c.HasCredentialFiles() {
			results["credentials"] = g.clients.shared.Reload(ctx)
		}
		s.ReloadAddresses(results, func(addresses []string) error { return c.useAddresses(g, addresses) })
		return results
	})
}

func (c *Command) useAddresses(g *Gateway, addresses []string) error {
	if slices.Equal(addresses, c.Addr) {
		return nil
	}
	if err := c.checkAddresses(addresses); err != nil {
		return err
	}
	if err := g.clients.nodes().SetAddresses(addresses); err != nil {
		return err
	}
	c.Addr = addresses
	g.cfg.Log.Info("the addresses of the nodes were reloaded", "addr", strings.Join(addresses, ","))
	return nil
}

// secretHash stands for a password or a secret. Comparing hashes does not reveal its length.
type secretHash [sha256.Size]byte

func (g *Gateway) useSecret(secret []byte) {
	if bytes.ContainsAny(secret, "\r\n") {
		g.cfg.Log.Warn("--secret-file has several lines: all of them together are the password")
	}
	g.secret.Store(new(secretHash(sha256.Sum256(secret))))
}

// use puts rules into effect if the gateway's settings can enforce them.
func (g *Gateway) use(set *rules.Set) error {
	for _, r := range set.Rules {
		if r.Access.IsOpen() && g.cfg.URLFrom == "" {
			return fmt.Errorf("%s: access: %s needs --url-from, because otherwise a client could choose which rule applies by sending its own URL header", r.Name, r.Access)
		}
		if len(r.Methods) > 0 && g.cfg.MethodFrom == "" {
			return fmt.Errorf("%s: methods: needs --method-from, because otherwise a client could choose which rule applies by sending its own method header", r.Name)
		}
		if err := g.cfg.checkGrace(r); err != nil {
			return err
		}
		if _, err := g.clients.get(r.Or(g.realm)); err != nil {
			return fmt.Errorf("%s: %w", r.Name, err)
		}
	}
	g.rules.Store(set)
	g.metrics.rules.Set(float64(len(set.Rules)))
	g.metrics.rulesStale.Set(0)
	return nil
}

// Reload implements rules.Receiver. Requests that are under way finish with the old rules.
func (g *Gateway) Reload(set *rules.Set) error {
	if err := g.use(set); err != nil {
		return err
	}
	g.cfg.Log.Info("the rules were reloaded", "rules", len(set.Rules))
	g.LogWarnings()
	return nil
}

// ReloadFailed implements rules.Receiver.
func (g *Gateway) ReloadFailed(err error) {
	g.metrics.rulesStale.Set(1)
	g.cfg.Log.Error("the rules were not reloaded, and the old ones still apply", "error", err)
}

// LogWarnings logs the warnings about the current rules.
func (g *Gateway) LogWarnings() {
	for _, warning := range g.rules.Load().Warnings {
		g.cfg.Log.Warn("check this rule", "warning", warning)
	}
}
