//go:build linux

package gateways_test

import (
	"net/http"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// The only node gets SIGTERM and starts again, as at an upgrade. The gateway is another process, and keeps running.
func TestNoRequestFailsWhileTheOnlyNodeRestarts(t *testing.T) {
	testkit.Full(t) // not parallel: on a crowded machine, a restart can take longer than requests wait
	const visitorsOfEachKind = 8
	c := e2e.Start(t, 1)
	refresh, access := logInMany(t, c.Application(), 2000)
	gateway := gatewayFront()(t, c)
	loads := map[string]*load{
		"pages with a cached token": {cookies: access[:1]},
		"pages with unseen tokens":  {cookies: access[1:1000]},
		"refreshes":                 {cookies: refresh[1000:]},
	}
	var all sync.WaitGroup
	var done atomic.Bool
	defer all.Wait()
	defer done.Store(true)
	for name, l := range loads {
		for range visitorsOfEachKind {
			all.Go(func() {
				if status := l.run(gateway, &done); status != http.StatusOK {
					t.Errorf("%s: status %d", name, status)
				}
			})
		}
	}
	progress := func() {
		for name, l := range loads {
			enough := l.begun.Load() + 3*visitorsOfEachKind
			testkit.Await(t, name, func() bool { return l.begun.Load() > enough || t.Failed() })
		}
	}
	progress()
	c.Nodes[0].Terminate()
	c.Nodes[0].Start()
	progress()
}

// load sends its Cookie headers in turn.
type load struct {
	cookies []string
	begun   atomic.Int64
}

// run sends requests until one fails, or done is set. It returns the last status.
func (l *load) run(to front, done *atomic.Bool) int {
	pace := time.NewTicker(20 * time.Millisecond) // leaves the processors to the node that starts
	defer pace.Stop()
	for ; ; <-pace.C {
		if status := to.status(l.cookies[int(l.begun.Add(1))%len(l.cookies)]); status != http.StatusOK || done.Load() {
			return status
		}
	}
}

// authTimeouts says where each proxy's files limit the wait for /auth. Traefik and ingress-nginx are left at their
// defaults, 30 and 60 seconds.
var authTimeouts = map[string]struct{ file, pattern, unit string }{
	"nginx":         {"nginx.conf", `keyquorum/auth;[^}]*proxy_read_timeout (\d+)s`, "s"},
	"Caddy":         {"Caddyfile", `forward_auth [^}]*response_header_timeout (\d+)s`, "s"},
	"HAProxy":       {"haproxy.lua", `timeout = (\d+)`, "ms"},
	"Apache":        {"apache.lua", `settimeout\((\d+)\)`, "s"},
	"Envoy":         {"envoy.yaml", `server_uri: .*timeout: (\d+)s`, "s"},
	"Envoy Gateway": {"envoy-gateway.yaml", `extAuth:\s+timeout: (\d+)s`, "s"},
	"Istio":         {"istio-mesh.yaml", `timeout: (\d+)s`, "s"},
	"Kong":          {"kong.yaml", `set_timeout\((\d+)\)`, "ms"},
	"APISIX":        {"apisix.yaml", `timeout: (\d+)`, "ms"},
}

func TestProxyFilesAllowMoreTimeThanTheGatewayTakes(t *testing.T) {
	const want = rpcclient.DefaultTimeout * 3 / 2
	r := &rig{TB: t}
	for _, p := range proxies {
		if p.name == "Traefik" || p.name == "ingress-nginx" {
			if regexp.MustCompile(`(?i)timeout`).MatchString(r.read(p.path(p.files[0]))) {
				t.Errorf("%s now sets a timeout: add it to authTimeouts", p.files[0])
			}
			continue
		}
		at, ok := authTimeouts[p.name]
		if !ok {
			t.Fatalf("add %s to authTimeouts", p.name)
		}
		found := regexp.MustCompile(at.pattern).FindStringSubmatch(r.read(p.path(at.file)))
		if found == nil {
			t.Fatalf("%s has no timeout that matches %s", at.file, at.pattern)
		}
		if got, err := time.ParseDuration(found[1] + at.unit); err != nil || got < want {
			t.Errorf("%s allows the gateway %s%s, want at least %v", at.file, found[1], at.unit, want)
		}
	}
}

// The node stays away, so the gateway waits as long as it ever does for a restart. Only its own 503 has CORS headers.
func TestProxiesOutwaitTheGateway(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEachReal(t, func(t *testing.T, p proxy) {
		c := e2e.NewInsecure(t, 1)
		c.Found()
		r := p.startFor(t, c.Addrs(), false)
		ada, unseen := cookie(r.issue("shop", "ada", nil)), cookie(r.issue("shop", "bob", nil))
		if res := r.fetch("GET", "/", ada); res.status != http.StatusOK {
			t.Fatalf("before the node stops: %+v", res)
		}
		c.Nodes[0].Terminate()
		if res := r.fetch("GET", "/", with(unseen, "Origin", origin)); res.status != http.StatusServiceUnavailable || !res.readable() {
			t.Errorf("want the gateway's 503: %+v", res)
		}
	})
}
