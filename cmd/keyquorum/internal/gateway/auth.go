package gateway

import (
	"errors"
	"fmt"
	"maps"
	"net/http"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const refusedMessage = "a request was refused"

// serveAuth tells a proxy whether it can pass a request on. page is the path after /auth.
func (g *Gateway) serveAuth(w http.ResponseWriter, r *http.Request, page string) {
	set := g.rules.Load()
	header, empty := w.Header(), make([]string, len(set.Headers))
	for i, name := range set.Headers { // where one is missing, some proxies pass on what the client sent
		header[name] = empty[i : i+1 : i+1]
	}
	g.allowOrigin(w, r)
	if name := suppliedCookieHeader(r.Header); name != "" {
		g.reject(w, forgery(name))
		return
	}
	d, err := g.decide(set, r, page)
	if err != nil {
		g.reject(w, err)
		return
	}
	if d.Access == rules.Public {
		g.admit(w, r, nil, set, &d)
		return
	}
	kq, err := g.clients.get(d.Realm)
	if err != nil {
		g.refuse(w, r, http.StatusServiceUnavailable, err)
		return
	}
	kq = g.cfg.guardOf(kq, g.cfg.mayHaveGrace(r, d.Grace))
	admit := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.admit(w, r, kq, set, &d) })
	uri := g.cfg.URLFrom.uri(r, page)
	w, r = &authWriter{w, &d, g.metrics, uri}, g.cfg.forGuard(r, uri)
	if d.Access == rules.Optional {
		kq.Optional(admit).ServeHTTP(w, r)
	} else {
		kq.Require(admit).ServeHTTP(w, r)
	}
}

var errPreflight = errors.New("a CORS preflight for a guarded page: let the proxy send preflights to /cors")

// decide returns what the client's request needs.
func (g *Gateway) decide(set *rules.Set, r *http.Request, page string) (d rules.Decision, err error) {
	method, err := g.cfg.MethodFrom.method(r)
	if err != nil {
		return d, err
	}
	if g.cfg.isForBinding(r, page, method) {
		if open, err := g.opensBinding(r); open || err != nil {
			return rules.Decision{Access: rules.Public}, err
		}
	}
	var targets []rules.Target
	if len(set.Rules) > 0 {
		if targets, err = g.cfg.URLFrom.targets(r, page); err != nil {
			return d, err
		}
	}
	all, err := withMethods(targets, method, r.Header)
	if err != nil {
		return d, err
	}
	d, err = set.Match(g.realm, all...)
	switch {
	case err != nil && len(targets) > 1:
		return d, fmt.Errorf("%w; the request names several URLs: set --url-from", err)
	case d.Access == rules.Required && isPreflight(method, r.Header):
		return d, errPreflight
	}
	return d, err
}

// admit responds for a guest or a user whom kq has verified.
func (g *Gateway) admit(w http.ResponseWriter, r *http.Request, kq *client.Client, set *rules.Set, d *rules.Decision) {
	v, identity := client.FromContext(r.Context()), http.Header{}
	err := identify(identity, v, d)
	if denial, ok := errors.AsType[*rules.Denial](err); ok {
		g.log.warn(denial.Error(), refusedMessage, "status", http.StatusForbidden, "user", v.User,
			"rule", denial.Rule.Name, "path", denial.Rule.Path, "claim", denial.Claim, "error", denial.Reason)
		http.Error(w, "the user may not see this page", http.StatusForbidden)
	} else if err != nil {
		g.reject(w, errors.New("the token's claims cannot be read"))
	} else if name := forged(set.Headers, r.Header, identity); name != "" {
		g.reject(w, forgery(name))
	} else if d.Demand == (rules.Demand{}) || kq.Meets(w, r, client.Demand{MaxAge: d.Recent.Duration(), Bound: d.Bound}) {
		maps.Copy(w.Header(), identity)
		w.WriteHeader(http.StatusOK)
	}
}

func forgery(header string) error {
	return errors.New("the request has a header that only the gateway may set: " + header)
}

// reject refuses a request that no login would help. err must contain no text from the request.
func (g *Gateway) reject(w http.ResponseWriter, err error) {
	status := http.StatusForbidden
	if errors.Is(err, errProxy) || errors.Is(err, errUnknownDevice) {
		status = http.StatusServiceUnavailable
	}
	g.log.warn(err.Error(), refusedMessage, "status", status, "error", err)
	http.Error(w, err.Error(), status)
}

// refuse responds if there is no valid token. Proxies understand only a few statuses.
func (g *Gateway) refuse(w http.ResponseWriter, _ *http.Request, status int, err error) {
	switch {
	case errors.Is(err, rpcclient.Reason(v1.VerifyResponse_AUDIENCE_MISMATCH)): // so it is valid elsewhere
		status = http.StatusForbidden
		w.Header().Del("WWW-Authenticate")
		w.Header().Del("Set-Cookie")
		rule := audienceRule(w)
		g.log.warn(rule, refusedMessage, "status", status, "rule", rule, "claim", "aud", "error", err)
	case status == http.StatusBadRequest || status == http.StatusUnauthorized:
		status = http.StatusUnauthorized
	case rpcclient.IsOverBudget(err): // one user's loop must not hide the cluster's failures
		g.log.warn("budget", refusedMessage, "status", status, "error", err)
	default:
		g.log.warn("cluster", refusedMessage, "status", status, "error", err)
	}
	http.Error(w, http.StatusText(status), status)
}

// audienceRule names what has set the audience for a response.
func audienceRule(w http.ResponseWriter) string {
	if w, ok := w.(*authWriter); ok {
		for _, r := range w.decision.Rules {
			if r.Audience != "" {
				return r.Name
			}
		}
	}
	return "--audience"
}
