package gateway

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

func (g *Gateway) routeProbe(w http.ResponseWriter, r *http.Request) string {
	switch r.URL.Path {
	case "/livez":
		fmt.Fprintln(w, "ok")
	case "/readyz":
		g.serveReady(w, r)
	case "/metrics":
		g.metrics.handler.ServeHTTP(w, r)
	default:
		http.NotFound(w, r)
		return "other"
	}
	return r.URL.Path
}

// serveReady checks that a node verifies tokens for each realm of the current rules.
func (g *Gateway) serveReady(w http.ResponseWriter, r *http.Request) {
	realms := map[rules.Realm]bool{g.realm: true}
	for _, rule := range g.rules.Load().Rules {
		realms[rule.Or(g.realm)] = true
	}
	for realm := range realms {
		kq, err := g.clients.get(realm)
		if err == nil {
			_, err = kq.Verify(r.Context(), "no.valid.token")
		}
		if !errors.Is(err, client.ErrInvalidToken) {
			http.Error(w, fmt.Sprint(err), http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ok")
}
