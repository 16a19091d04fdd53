package gateway

import (
	"fmt"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// use puts rules into effect if the gateway's settings can enforce them.
func (g *Gateway) use(set *rules.Set) error {
	for _, r := range set.Rules {
		if r.Access.IsOpen() && g.cfg.URLFrom == "" {
			return fmt.Errorf("%s: access: %s needs --url-from, because otherwise a client could choose which rule applies by sending its own URL header", r.Name, r.Access)
		}
		if len(r.Methods) > 0 && g.cfg.MethodFrom == "" {
			return fmt.Errorf("%s: methods: needs --method-from, because otherwise a client could choose which rule applies by sending its own method header", r.Name)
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
