package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// BindFlag is --bind-sessions, for each command that serves /auth or the application API.
type BindFlag struct {
	BindSessions bool `help:"Bind new sessions to the device, in browsers that support it, so that copied cookies soon stop working. Update all gateways, proxy configurations and packages first."`
}

// The paths at which browsers register a key and refresh with it, below the cookie's path.
const (
	registerPath = client.BindingPath + "register"
	refreshPath  = client.BindingPath + "refresh"
)

// bindingEndpoint returns registerPath or refreshPath if path ends in it, and otherwise "". What precedes it does not
// matter, as a proxy may have added or removed a prefix.
func bindingEndpoint(path string) string {
	for _, endpoint := range [...]string{registerPath, refreshPath} {
		if strings.HasSuffix(path, endpoint) {
			return endpoint
		}
	}
	return ""
}

// serveBinding passes a browser's request for an endpoint to the client of the cookie that its query names, or else to
// that of realm.
func (g *Gateway) serveBinding(w http.ResponseWriter, r *http.Request, endpoint string, realm rules.Realm) {
	realm.Cookie = cmp.Or(r.URL.Query().Get("cookie"), realm.Cookie)
	kq, err := g.clients.get(realm)
	if err != nil { // a 4xx would end the binding
		g.refuse(w, r, http.StatusServiceUnavailable, err)
		return
	}
	r = r.WithContext(r.Context())
	r.URL = &url.URL{Path: endpoint}
	kq.ServeBinding(http.NotFoundHandler()).ServeHTTP(w, r)
}

// isForBinding reports whether the client's request, which the proxy describes in r, is a browser's registration or
// refresh. That opens a page, so only the exact path counts, and only from a source that clients cannot set.
func (c *Config) isForBinding(r *http.Request, page, method string) bool {
	if c.URLFrom == "" || !strings.Contains(c.URLFrom.uri(r, page), client.BindingPath) {
		return false
	}
	target, err := c.URLFrom.target(r, page)
	endpoint := bindingEndpoint(target.Path)
	if err != nil || endpoint == "" || target.Path != strings.TrimSuffix(c.Client.CookiePath, "/")+endpoint {
		return false
	}
	all, err := withMethods([]rules.Target{target}, cmp.Or(method, http.MethodPost), r.Header)
	return err == nil && !slices.ContainsFunc(all, func(t rules.Target) bool { return t.Method != http.MethodPost })
}

var errUnknownDevice = errors.New("the cluster cannot tell now whether the browser's bound session goes on")

// opensBinding reports whether a request for one of the two paths needs no user. A site that has not chosen binding gets
// no new public page: it passes only the refreshes of sessions that are still bound.
func (g *Gateway) opensBinding(r *http.Request) (bool, error) {
	device := strings.Trim(r.Header.Get("Sec-Secure-Session-Id"), `"`)
	if g.cfg.Client.BindSessions || !strings.HasPrefix(device, "kqd_") {
		return g.cfg.Client.BindSessions, nil
	}
	_, err := g.clients.nodes().ChallengeUnproven(r.Context(), &v1.ChallengeRequest{Token: device})
	if err != nil && !errors.Is(err, rpcclient.ErrConflict) { // a 4xx would end the binding
		return false, errUnknownDevice
	}
	return err == nil, nil
}

// checkRedirect returns the status for a guard's 307, which leads to uri, the browser's path and query. If these are
// unknown, it is a 401, which still deletes the cookie, so that the browser's next request works.
func checkRedirect(header http.Header, uri string) int {
	if _, err := url.ParseRequestURI(uri); err == nil {
		return http.StatusTemporaryRedirect
	}
	header.Del("Location")
	header.Set("WWW-Authenticate", `Bearer error="invalid_token"`)
	return http.StatusUnauthorized
}

// forGuard returns the proxy's request as a guard must see it. uri is the path and query of the client's request.
func (c *Config) forGuard(r *http.Request, uri string) *http.Request {
	r.RequestURI = uri                                    // in place, as a copy would slow every request
	if strings.Contains(r.URL.Path, client.BindingPath) { // the guard could serve it, and its 200 would admit the request
		r = r.WithContext(r.Context())
		r.URL = &url.URL{Path: "/auth"}
	}
	if uri == "" && c.hasGrace() { // a read could be redirected although its cookie is valid
		r = r.WithContext(r.Context())
		r.Method = http.MethodPost
	}
	return r
}
