//go:build linux

package gateways_test

import (
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
)

type apisixRoute struct {
	URI      string
	Vars     [][3]string
	Upstream struct{ Nodes map[string]int }
	Plugins  struct {
		Auth struct {
			URI      string
			OnError  int   `yaml:"status_on_error"`
			Request  names `yaml:"request_headers"`
			Upstream names `yaml:"upstream_headers"`
			Client   names `yaml:"client_headers"`
		} `yaml:"forward-auth"`
		CORS struct {
			Origins     string `yaml:"allow_origins"`
			Methods     string `yaml:"allow_methods"`
			Headers     string `yaml:"allow_headers"`
			Credentials bool   `yaml:"allow_credential"`
		}
		Rewrite struct {
			Headers struct {
				Set    headerValues
				Remove []string
			}
		} `yaml:"response-rewrite"`
	}
}

func (a apisixRoute) upstream() http.Handler {
	return upstream(slices.Sorted(maps.Keys(a.Upstream.Nodes))[0])
}

// matches compares uri with the normalized path, although the upstream gets the path as the client sent it.
func (a apisixRoute) matches(r *http.Request) bool {
	for _, v := range a.Vars {
		if v[0] != "real_request_uri" || v[1] != "~~" || !regexp.MustCompile(v[2]).MatchString(r.RequestURI) {
			return false
		}
	}
	return strings.HasPrefix(path.Clean(r.URL.Path), strings.TrimSuffix(a.URI, "*"))
}

// list splits a comma-separated setting.
func list(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// apisix follows forward-auth.lua and cors.lua in apisix/plugins.
func apisix(r *rig) http.Handler {
	routes := documents[struct{ Routes []apisixRoute }](r, "apisix.yaml")[0].Routes
	r.modelled(len(routes) == 2 && routes[1].URI == "/*", "a route for devices, and one for all paths")
	settings := documents[struct {
		Nginx struct{ HTTP map[string]string } `yaml:"nginx_config"`
	}](r, "apisix-config.yaml")[0].Nginx.HTTP

	p := routes[1].Plugins
	handler := subrequest{
		url: p.Auth.URI, convention: inForwardedHeaders, onError: p.Auth.OnError,
		toGateway: p.Auth.Request, toApplication: p.Auth.Upstream, onDeny: p.Auth.Client,
	}.before(routes[1].upstream())
	handler = ownCORS{
		origins: list(p.CORS.Origins), methods: list(p.CORS.Methods), headers: list(p.CORS.Headers),
		credentials: p.CORS.Credentials, anyOptions: true, anyOrigin: true,
	}.before(handler)
	handler = removing(p.Rewrite.Headers.Remove).before(handler)
	handler = routed(routes[0].matches, routes[0].upstream(), p.Rewrite.Headers.Set.before(handler))
	return likeNginx(settings["underscores_in_headers"] != "off", withOwnConnection(handler))
}
