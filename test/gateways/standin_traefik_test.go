//go:build linux

package gateways_test

import (
	"net/http"
	"slices"
)

type traefikMiddleware struct {
	ForwardAuth *struct {
		Address  string
		Trusting bool  `yaml:"trustForwardHeader"`
		Headers  names `yaml:"authResponseHeaders"`
	} `yaml:"forwardAuth"`
	Headers struct {
		Response    responseHeaders `yaml:"customResponseHeaders"`
		Origins     []string        `yaml:"accessControlAllowOriginList"`
		Methods     []string        `yaml:"accessControlAllowMethods"`
		Headers     []string        `yaml:"accessControlAllowHeaders"`
		Credentials bool            `yaml:"accessControlAllowCredentials"`
	}
}

func (m traefikMiddleware) before(next http.Handler) http.Handler {
	if auth := m.ForwardAuth; auth != nil {
		return subrequest{
			url: auth.Address, convention: inForwardedHeaders, trusting: auth.Trusting,
			toGateway: everyName, toApplication: auth.Headers, onDeny: everyName, onError: 500,
		}.before(next)
	}
	h := m.Headers
	return ownCORS{
		origins: h.Origins, methods: h.Methods, headers: h.Headers, credentials: h.Credentials, anyOrigin: true,
	}.before(h.Response.before(next))
}

// traefik follows pkg/middlewares/auth/forward.go and pkg/middlewares/headers.
func traefik(r *rig) http.Handler {
	cfg := documents[struct {
		HTTP struct {
			Routers map[string]struct {
				Rule, Service string
				Middlewares   []string
			}
			Middlewares map[string]traefikMiddleware
			Services    map[string]struct {
				LoadBalancer struct{ Servers []struct{ URL string } } `yaml:"loadBalancer"`
			}
		}
	}](r, "traefik.yaml")[0].HTTP
	router := cfg.Routers["shop"]
	r.modelled(len(cfg.Routers) == 1 && router.Rule == "PathPrefix(`/`)", "one router for all paths")
	handler := upstream(cfg.Services[router.Service].LoadBalancer.Servers[0].URL)
	for _, name := range slices.Backward(router.Middlewares) {
		handler = cfg.Middlewares[name].before(handler)
	}
	return handler
}
