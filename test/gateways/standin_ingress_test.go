//go:build linux

package gateways_test

import (
	"net/http"
)

// metadata is that of a Kubernetes resource.
type metadata struct {
	Name, Namespace string
	Annotations     map[string]string
}

type ingressPath struct {
	Path    string
	Backend struct {
		Service struct{ Port struct{ Number string } }
	}
}

// ingressNginx follows rootfs/etc/nginx/template/nginx.tmpl. It serves every host.
func ingressNginx(r *rig) http.Handler {
	resources := documents[struct {
		Metadata metadata
		Data     headerValues
		Spec     struct {
			Rules []struct{ HTTP struct{ Paths []ingressPath } }
		}
	}](r, "ingress-nginx.yaml")
	paths := resources[0].Spec.Rules[0].HTTP.Paths
	r.modelled(len(resources) == 2 && len(paths) == 1 && paths[0].Path == "/", "an Ingress for / and a ConfigMap")
	get := func(name string) string {
		return resources[0].Metadata.Annotations["nginx.ingress.kubernetes.io/"+name]
	}

	copied := list(get("auth-response-headers"))
	auth := subrequest{
		url: get("auth-url"), convention: inOriginalHeaders, onError: 500, hide5xx: true, hideRedirects: true,
		toGateway: everyName, toApplication: copied, cleared: copied,
		onAllow: names{"Set-Cookie"}, onDeny: names{"WWW-Authenticate"},
	}
	if get("auth-always-set-cookie") == "true" {
		auth.onDeny = append(auth.onDeny, "Set-Cookie")
	}
	handler := auth.before(upstream("127.0.0.1:" + paths[0].Backend.Service.Port.Number))
	handler = removing([]string{"X-Accel-Expires"}).before(handler) // nginx consumes it
	if get("enable-cors") == "true" {
		handler = ownCORS{
			origins: list(get("cors-allow-origin")), credentials: get("cors-allow-credentials") != "false",
			methods: list(get("cors-allow-methods")), headers: list(get("cors-allow-headers")), anyOptions: true,
		}.before(handler)
	}
	if m := resources[1]; get("custom-headers") == m.Metadata.Namespace+"/"+m.Metadata.Name {
		handler = m.Data.before(handler)
	}
	return likeNginx(false, withOwnConnection(handler))
}
