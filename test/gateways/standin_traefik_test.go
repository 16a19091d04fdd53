//go:build linux

package gateways_test

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
)

type traefikMiddleware struct {
	ForwardAuth *struct {
		Address  string
		Trusting bool   `yaml:"trustForwardHeader"`
		Headers  names  `yaml:"authResponseHeaders"`
		Regex    string `yaml:"authResponseHeadersRegex"`
		SignIn   string `yaml:"authSigninURL"`
		Preserve bool   `yaml:"preserveLocationHeader"`
	} `yaml:"forwardAuth"`
	Headers struct {
		Request     headerValues `yaml:"customRequestHeaders"`
		Response    headerValues `yaml:"customResponseHeaders"`
		Origins     []string     `yaml:"accessControlAllowOriginList"`
		Methods     []string     `yaml:"accessControlAllowMethods"`
		Headers     []string     `yaml:"accessControlAllowHeaders"`
		Credentials bool         `yaml:"accessControlAllowCredentials"`
	}
}

func (m traefikMiddleware) before(next http.Handler) http.Handler {
	if auth := m.ForwardAuth; auth != nil {
		copied := auth.Headers
		if auth.Regex != "" {
			copied = append(slices.Clone(copied), ".*("+auth.Regex+").*")
		}
		return subrequest{
			url: auth.Address, convention: inForwardedHeaders, trusting: auth.Trusting,
			toGateway: everyName, toApplication: copied, cleared: copied, onDeny: everyName,
			signIn: auth.SignIn, onError: 500, resolveRedirects: !auth.Preserve,
		}.before(next)
	}
	h := m.Headers
	return ownCORS{
		origins: h.Origins, methods: h.Methods, headers: h.Headers, credentials: h.Credentials, anyOrigin: true,
	}.before(h.Response.before(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.Request.apply(r.Header)
		next.ServeHTTP(w, r)
	})))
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
	chain := func(name string) http.Handler {
		router := cfg.Routers[name]
		handler := upstream(cfg.Services[router.Service].LoadBalancer.Servers[0].URL)
		for _, name := range slices.Backward(router.Middlewares) {
			handler = cfg.Middlewares[name].before(handler)
		}
		return withoutNamedHeaders(handler)
	}
	const all = "PathPrefix(`/`)"
	pattern, ok := strings.CutPrefix(cfg.Routers["shop-h2c"].Rule, all+" && HeaderRegexp(`Upgrade`, `")
	r.modelled(len(cfg.Routers) == 3 && cfg.Routers["shop"].Rule == all && ok, "routers for all paths, an upgrade and devices")
	upgrade := regexp.MustCompile(strings.TrimSuffix(pattern, "`)"))
	isUpgrade := func(req *http.Request) bool { return slices.ContainsFunc(req.Header["Upgrade"], upgrade.MatchString) }

	var paths []string
	rule := cfg.Routers["shop-device"].Rule
	for matcher := range strings.SplitSeq(rule, " || ") {
		path, ok := strings.CutPrefix(matcher, "Path(`")
		r.modelled(ok && len(rule) > len(cfg.Routers["shop-h2c"].Rule), "a longest rule with whole paths")
		paths = append(paths, strings.TrimSuffix(path, "`)"))
	}
	return routed(pathIsOneOf(paths), chain("shop-device"), routed(isUpgrade, chain("shop-h2c"), chain("shop")))
}
