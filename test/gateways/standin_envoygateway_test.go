//go:build linux

package gateways_test

import (
	"net/http"
	"regexp"
	"slices"
)

type envoyGatewayHeaders struct {
	Set     []struct{ Name, Value string }
	Remove  names
	OnMatch []struct{ Type, Value string } `yaml:"removeOnMatch"`
}

func (e envoyGatewayHeaders) apply(h http.Header) {
	for _, header := range e.Set {
		h.Set(header.Name, header.Value)
	}
	e.Remove.remove(h)
	for _, m := range e.OnMatch {
		text := regexp.QuoteMeta(m.Value)
		names{map[string]string{"Prefix": text + ".*", "Suffix": ".*" + text, "RegularExpression": m.Value}[m.Type]}.remove(h)
	}
}

type envoyGatewayRef struct{ Kind, Name, Port string }

type envoyGatewayResource struct {
	Kind     string
	Metadata metadata
	Spec     struct {
		Parents []envoyGatewayRef `yaml:"parentRefs"`
		Targets []envoyGatewayRef `yaml:"targetRefs"`
		Rules   []struct {
			Matches  []struct{ Path struct{ Type, Value string } }
			Filters  []struct{}
			Backends []envoyGatewayRef `yaml:"backendRefs"`
		}
		From []struct{ Kind, Namespace string }
		Auth struct {
			OnError int   `yaml:"statusOnError"`
			Request names `yaml:"headersToExtAuth"`
			HTTP    struct {
				Path     string
				Backends []envoyGatewayRef `yaml:"backendRefs"`
				Upstream names             `yaml:"headersToBackend"`
			}
		} `yaml:"extAuth"`
		CORS struct {
			Origins     []string `yaml:"allowOrigins"`
			Methods     []string `yaml:"allowMethods"`
			Headers     []string `yaml:"allowHeaders"`
			Credentials bool     `yaml:"allowCredentials"`
		}
		Headers struct {
			Early envoyGatewayHeaders `yaml:"earlyRequestHeaders"`
			Late  envoyGatewayHeaders `yaml:"lateResponseHeaders"`
		}
	}
}

func (e envoyGatewayResource) targets(other envoyGatewayResource) bool {
	return e.Metadata.Namespace == other.Metadata.Namespace &&
		slices.Contains(e.Spec.Targets, envoyGatewayRef{Kind: other.Kind, Name: other.Metadata.Name})
}

func (e envoyGatewayResource) grants(other envoyGatewayResource) bool {
	return slices.Contains(e.Spec.From, struct{ Kind, Namespace string }{other.Kind, other.Metadata.Namespace})
}

// before serves the paths of a route. Exact ones take precedence over those of other routes.
func (e envoyGatewayResource) before(r *rig, next http.Handler) http.Handler {
	var paths []string
	rule := e.Spec.Rules[0]
	for _, match := range rule.Matches {
		r.modelled(match.Path.Type == "Exact" && len(e.Spec.Rules) == 1 && len(rule.Filters) == 0, "one rule with exact paths")
		paths = append(paths, match.Path.Value)
	}
	return routed(pathIsOneOf(paths), upstream("127.0.0.1:"+rule.Backends[0].Port), next)
}

// envoyGateway follows internal/xds/translator, which configures Envoy. It serves every host, and normalizes no path.
func envoyGateway(r *rig) http.Handler {
	var device envoyGatewayResource
	kinds := make(map[string]envoyGatewayResource)
	for _, resource := range documents[envoyGatewayResource](r, "envoy-gateway.yaml") {
		if resource.Kind == "HTTPRoute" && len(resource.Spec.Rules[0].Matches) > 0 {
			device = resource
		} else {
			kinds[resource.Kind] = resource
		}
	}
	gateway, route, security, traffic := kinds["Gateway"], kinds["HTTPRoute"], kinds["SecurityPolicy"], kinds["ClientTrafficPolicy"]
	rule := route.Spec.Rules[0]
	r.modelled(len(route.Spec.Rules) == 1 && len(rule.Matches)+len(rule.Filters) == 0, "one plain rule for all paths")
	r.modelled(route.Spec.Parents[0].Name == gateway.Metadata.Name, "a route of the Gateway")
	r.modelled(security.targets(route) && traffic.targets(gateway), "policies for the route and the Gateway")

	auth, c, headers := security.Spec.Auth, security.Spec.CORS, traffic.Spec.Headers
	handler := subrequest{
		url:       "http://127.0.0.1:" + auth.HTTP.Backends[0].Port + auth.HTTP.Path,
		toGateway: append(auth.Request, "Authorization"), toApplication: auth.HTTP.Upstream,
		onDeny: everyName, onError: auth.OnError, hide5xx: true,
	}.before(upstream("127.0.0.1:" + rule.Backends[0].Port))
	handler = ownCORS{
		origins: c.Origins, methods: c.Methods, headers: c.Headers, credentials: c.Credentials, anyOrigin: true,
	}.before(handler)
	r.modelled(device.Spec.Parents[0].Name == gateway.Metadata.Name && !security.targets(device), "a route without a policy")
	r.modelled(kinds["ReferenceGrant"].grants(device) && kinds["ReferenceGrant"].grants(security), "permitted references")
	handler = device.before(r, handler)
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		headers.Early.apply(req.Header)
		withoutNamedHeaders(handler).ServeHTTP(&lateWriter{w, headers.Late.apply}, req)
	})
}
