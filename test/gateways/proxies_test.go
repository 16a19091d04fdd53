//go:build linux

package gateways_test

import "net/http"

// proxy is a program that asks the gateway, or a stand-in for one that Debian does not have.
type proxy struct {
	name    string
	files   []string // in docs/examples/proxies; the first names the gateway's flags
	main    string   // main.conf, for files that are only a part of the whole configuration
	command []string
	standIn func(*rig) http.Handler
	changes []string // pairs of texts that are replaced in the configuration, as users may do
	flags   string   // more flags of the gateway
	rules   string   // more lines of its rules
	// measured leaves out the wire that counts.
	measured bool
	// released takes the files of the first release, from testdata/released.
	released bool
	// folder has the files, if they are not today's.
	folder string
	// appServesDevices is for proxies that cannot route to the gateway.
	appServesDevices bool
	// dropsCookies has an application that does not echo refreshed cookies.
	dropsCookies bool
}

// In these texts, DIR is the folder of the files.
var proxies = []proxy{
	{
		name: "nginx", files: []string{"nginx.conf"}, command: []string{"nginx", "-c", "DIR/main.conf"},
		main: `
			daemon off;
			user root;
			pid DIR/pid;
			error_log stderr;
			events {}
			http {
				access_log off;
				client_body_temp_path DIR/body;
				proxy_temp_path DIR/proxy;
				include DIR/nginx.conf;
			}`,
	},
	{
		name: "Caddy", files: []string{"Caddyfile"}, command: []string{"caddy", "run", "--config", "DIR/Caddyfile"},
	},
	{
		name: "HAProxy", files: []string{"haproxy.cfg", "haproxy.lua"},
		command: []string{"haproxy", "-db", "-f", "DIR/haproxy.cfg"},
	},
	{
		name: "Apache", files: []string{"apache.conf", "apache.lua"},
		command: []string{"apache2", "-DFOREGROUND", "-f", "DIR/main.conf"},
		main: `
			ServerRoot /usr/lib/apache2
			ServerName localhost
			DefaultRuntimeDir DIR
			PidFile DIR/pid
			ErrorLog /dev/stderr
			User www-data
			Group www-data
			LoadModule mpm_event_module modules/mod_mpm_event.so
			LoadModule authz_core_module modules/mod_authz_core.so
			LoadModule proxy_module modules/mod_proxy.so
			LoadModule proxy_http_module modules/mod_proxy_http.so
			LoadModule lua_module modules/mod_lua.so
			LoadModule headers_module modules/mod_headers.so
			Listen PORT
			Include DIR/apache.conf`,
	},
	{name: "Traefik", files: []string{"traefik.yaml"}, standIn: traefik},
	{name: "Envoy", files: []string{"envoy.yaml"}, standIn: envoy},
	{name: "Envoy Gateway", files: []string{"envoy-gateway.yaml"}, standIn: envoyGateway},
	{name: "Istio", files: []string{"istio.yaml", "istio-mesh.yaml"}, standIn: istio, appServesDevices: true},
	{name: "Kong", files: []string{"kong.yaml"}, standIn: kong},
	{name: "APISIX", files: []string{"apisix.yaml", "apisix-config.yaml"}, standIn: apisix},
	{name: "ingress-nginx", files: []string{"ingress-nginx.yaml"}, standIn: ingressNginx, appServesDevices: true},
}
