//go:build linux

package gateways_test

// These tests put a recorder in the gateway's place, to see what the route for device-bound sessions passes on.

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

const registerPath, refreshPath = "/_keyquorum/device/register", "/_keyquorum/device/refresh"

// recorder refuses all requests, as the gateway does when it wants a proof.
type recorder struct {
	mu       sync.Mutex
	requests []got
}

var challenging = http.Header{"Secure-Session-Challenge": {`"abc";id="kqd_1"`}, "Set-Cookie": {"a=1", "b=2"}}

// ServeHTTP implements http.Handler.
func (rec *recorder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.requests = append(rec.requests, got{method: r.Method, host: r.Host, uri: r.RequestURI, header: r.Header})
	maps.Copy(w.Header(), challenging)
	w.WriteHeader(http.StatusForbidden)
	_, _ = io.WriteString(w, "sign this")
}

func (rec *recorder) take() []got {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	defer func() { rec.requests = nil }()
	return rec.requests
}

func TestTheRouteForDevicesPassesOnOnlyItsTwoPaths(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	forEach(t, func(t *testing.T, p proxy) {
		if p.appServesDevices {
			t.Skip("it has no such route")
		}
		rec := new(recorder)
		server := httptest.NewServer(rec)
		defer server.Close()
		p.changes = []string{
			"7480", port(server.Listener.Addr().String()),
			// A site's own error pages:
			"location / {", "proxy_intercept_errors on; error_page 403 = @unavailable; location / {",
			"ProxyPreserveHost", "ProxyErrorOverride On\nProxyPreserveHost",
		}
		r := p.start(t)
		checkTheTwoPaths(r, rec)
		checkSimilarPaths(r, rec)

		server.Close()
		if res := r.fetch("POST", refreshPath, nil); res.status/100 != 5 {
			t.Errorf("without a gateway, a browser would end its session: %+v", res)
		}
	})
}

func checkTheTwoPaths(r *rig, rec *recorder) {
	sent := http.Header{
		"Sec-Secure-Session-Id": {`"kqd_1"`}, "Secure-Session-Response": {strings.Repeat("x", 6<<10)},
		"Cookie": {"session-refresh=1"}, "Sec-Fetch-Site": {"cross-site"},
	}
	for _, uri := range []string{registerPath + "?cookie=session", refreshPath + "?cookie=a%2Bb", refreshPath} {
		res, asked := r.fetch("POST", uri, sent), rec.take()
		if len(asked) != 1 || asked[0].method != "POST" || asked[0].uri != uri || "http://"+asked[0].host != r.proxy {
			r.Fatalf("%s: %d, and the gateway got %.300v", uri, res.status, asked)
		}
		if !includes(asked[0].header, sent) {
			r.Errorf("%s: the gateway got %.300v", uri, asked[0].header)
		}
		if res.status != 403 || res.body != "sign this" || !includes(res.header, challenging) || res.got != nil {
			r.Errorf("%s: %+v", uri, res)
		}
	}
}

func includes(all, some http.Header) bool {
	for name, values := range some {
		if !slices.Equal(all[name], values) {
			return false
		}
	}
	return true
}

// A proxy may refuse these paths, ask /auth about them, or normalize them to one of the two.
func checkSimilarPaths(r *rig, rec *recorder) {
	for _, path := range []string{
		"/auth/.." + refreshPath, "/auth/%2e%2e" + refreshPath, "/auth/..%2f" + refreshPath[1:], "/cors/.." + refreshPath,
		"/auth" + refreshPath, "/metrics?" + refreshPath, "/" + refreshPath, strings.ToUpper(refreshPath),
		"/_keyquorum/device/", "/_keyquorum/device/x", "/_keyquorum/device/../../metrics", "/_keyquorum/device/%2e%2e/%2e%2e/token",
		refreshPath + "/../../../metrics", refreshPath + "%2f..%2f..%2f..%2fmetrics", refreshPath + "/", refreshPath + "x",
		refreshPath + ";x", refreshPath + "%0a", refreshPath + "%3fx", refreshPath + "%20HTTP/1.1%0d%0aX:",
	} {
		if _, got := r.sendRaw([]string{"POST " + path + " HTTP/1.1", "Host: shop.example", "Content-Length: 0"}); got != nil {
			r.Errorf("%s: the application got %s", path, got.uri)
		}
		for _, asked := range rec.take() {
			if !slices.Contains([]string{"/auth", "/auth?", "/auth" + path, refreshPath}, asked.uri) {
				r.Errorf("%s: the gateway got %s", path, asked.uri)
			}
		}
	}
}
