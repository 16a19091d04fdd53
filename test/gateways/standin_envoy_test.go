//go:build linux

package gateways_test

import (
	"cmp"
	"net"
	"net/http"
	"regexp"
	"strings"
)

type envoyPatterns struct {
	Patterns []struct{ Exact, Prefix string }
}

func (p envoyPatterns) names() (all names) {
	for _, one := range p.Patterns {
		all = append(all, cmp.Or(one.Exact, one.Prefix+".*"))
	}
	return all
}

type envoyRoute struct {
	Match struct {
		Prefix  string
		Path    struct{ Regex string } `yaml:"safe_regex"`
		Headers []struct {
			Name    string
			Present bool                   `yaml:"present_match"`
			Value   struct{ Exact string } `yaml:"string_match"`
		}
	}
	Route struct {
		Cluster string
		Rewrite string `yaml:"prefix_rewrite"`
	}
	Filters map[string]struct{ Disabled bool } `yaml:"typed_per_filter_config"`
}

func (e envoyRoute) matches(r *http.Request) bool {
	for _, h := range e.Match.Headers {
		value := r.Header.Get(h.Name)
		if h.Name == ":method" {
			value = r.Method
		}
		if value == "" || !h.Present && value != h.Value.Exact {
			return false
		}
	}
	if pattern := e.Match.Path.Regex; pattern != "" {
		return regexp.MustCompile("^(" + pattern + ")$").MatchString(r.URL.EscapedPath())
	}
	return strings.HasPrefix(r.URL.RequestURI(), e.Match.Prefix)
}

type envoyAuthz struct {
	OnError struct{ Code string } `yaml:"status_on_error"`
	Allowed envoyPatterns         `yaml:"allowed_headers"`
	Service struct {
		Server   struct{ Cluster string } `yaml:"server_uri"`
		Prefix   string                   `yaml:"path_prefix"`
		Response map[string]envoyPatterns `yaml:"authorization_response"`
	} `yaml:"http_service"`
}

func (a envoyAuthz) subrequest(clusters map[string]string) subrequest {
	return subrequest{
		url:           "http://" + clusters[a.Service.Server.Cluster] + a.Service.Prefix,
		toGateway:     append(a.Allowed.names(), "Authorization"),
		toApplication: a.Service.Response["allowed_upstream_headers"].names(),
		onAllow:       a.Service.Response["allowed_client_headers_on_success"].names(),
		onDeny:        envoyOnDeny(a.Service.Response["allowed_client_headers"].names()),
		onError:       map[string]int{"ServiceUnavailable": 503}[a.OnError.Code],
		hide5xx:       true,
	}
}

func envoyOnDeny(configured names) names {
	if len(configured) == 0 {
		return everyName
	}
	return append(configured, "WWW-Authenticate", "Location")
}

type envoyFilter[T any] struct {
	Name   string
	Config T `yaml:"typed_config"`
}

type envoyManager struct {
	Filters []envoyFilter[envoyAuthz] `yaml:"http_filters"`
	Routing struct {
		Hosts []struct {
			Routes []envoyRoute
			Remove []string `yaml:"response_headers_to_remove"`
		} `yaml:"virtual_hosts"`
	} `yaml:"route_config"`
}

type envoyResources struct {
	Listeners []struct {
		Chains []struct{ Filters []envoyFilter[envoyManager] } `yaml:"filter_chains"`
	}
	Clusters []struct {
		Name string
		Load struct {
			Endpoints []struct {
				LB []struct {
					Endpoint struct{ Address map[string]map[string]string }
				} `yaml:"lb_endpoints"`
			}
		} `yaml:"load_assignment"`
	}
}

// envoy follows source/extensions/filters/common/ext_authz/ext_authz_http_impl.cc.
func envoy(r *rig) http.Handler {
	cfg := documents[map[string]envoyResources](r, "envoy.yaml")[0]["static_resources"]
	clusters := make(map[string]string)
	for _, c := range cfg.Clusters {
		socket := c.Load.Endpoints[0].LB[0].Endpoint.Address["socket_address"]
		clusters[c.Name] = net.JoinHostPort(socket["address"], socket["port_value"])
	}
	manager := cfg.Listeners[0].Chains[0].Filters[0].Config
	authz := manager.Filters[0]
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		for _, route := range manager.Routing.Hosts[0].Routes {
			if !route.matches(req) {
				continue
			}
			handler := removing(manager.Routing.Hosts[0].Remove).before(upstream(clusters[route.Route.Cluster]))
			if !route.Filters[authz.Name].Disabled {
				handler = authz.Config.subrequest(clusters).before(handler)
			}
			if prefix := route.Route.Rewrite; prefix != "" {
				req.URL.Path = prefix + strings.TrimPrefix(req.URL.Path, route.Match.Prefix)
			}
			withoutNamedHeaders(handler).ServeHTTP(w, req)
			return
		}
		http.NotFound(w, req)
	})
}
