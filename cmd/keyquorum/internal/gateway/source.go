package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// URLSource says where the proxy puts the host and path of the client's request. Proxies pass on the client's own
// headers, so only a source that the proxy overwrites can be trusted.
type URLSource string

// The values of --url-from.
const (
	FromPath         URLSource = "path"
	FromForwardedURI URLSource = "x-forwarded-uri"
	FromOriginalURL  URLSource = "x-original-url"
)

// MethodSource is FromRequest, or the header in which the proxy puts the method of the client's request.
type MethodSource string

// FromRequest means that the proxy asks with the client's method.
const FromRequest MethodSource = "request"

var (
	errProxy   = errors.New("the proxy does not name the page or method")
	errNoPage  = fmt.Errorf("%w: no path follows /auth: check --url-from", errProxy)
	errIngress = fmt.Errorf("%w: ingress-nginx needs --url-from x-original-url", errProxy)
)

// only returns a header that the proxy has to set. With two values, one may be the client's.
func only(r *http.Request, name string) (string, error) {
	values := r.Header.Values(name)
	if len(values) != 1 || values[0] == "" {
		return "", fmt.Errorf("%w: it must send %s exactly once: check --url-from and --method-from", errProxy, name)
	}
	return values[0], nil
}

// targets returns what the client asks for, without the method. page is the path after /auth.
func (s URLSource) targets(r *http.Request, page string) ([]rules.Target, error) {
	if s == "" {
		return guessTargets(r, page)
	}
	target, err := s.target(r, page)
	return []rules.Target{target}, err
}

func (s URLSource) target(r *http.Request, page string) (none rules.Target, err error) {
	switch {
	case s == FromOriginalURL:
		url, err := only(r, "X-Original-Url")
		if err != nil {
			return none, err
		}
		return rules.ParseURL(url)
	case r.Header.Get("X-Sent-From") == "nginx-ingress-controller": // Host is the gateway's own
		return none, errIngress
	case s == FromForwardedURI:
		host, hostErr := only(r, "X-Forwarded-Host")
		uri, uriErr := only(r, "X-Forwarded-Uri")
		if err := cmp.Or(uriErr, hostErr); err != nil {
			return none, err
		}
		return rules.NewTarget(host, uri)
	case page == "":
		return none, errNoPage
	}
	return rules.NewTarget(r.Host, page)
}

// uri returns the path and query of the client's request; empty if the proxy has sent none. Without a source, the
// client may have chosen it.
func (s URLSource) uri(r *http.Request, page string) string {
	switch {
	case s == FromOriginalURL:
		_, rest, _ := strings.Cut(r.Header.Get("X-Original-Url"), "://")
		return strings.TrimLeftFunc(rest, func(c rune) bool { return c != '/' })
	case s == FromForwardedURI || page == "":
		return r.Header.Get("X-Forwarded-Uri")
	case r.URL.RawQuery != "":
		return page + "?" + r.URL.RawQuery
	}
	return page
}

// maxGuesses limits the work for one request.
const maxGuesses = 8

// guessTargets returns every target that the proxy may have named. The rules of all apply, and none can open a page,
// so a client gains nothing by adding a header.
func guessTargets(r *http.Request, page string) (targets []rules.Target, err error) {
	hosts, path := r.Host, page
	if page == "" {
		path, _, _ = strings.Cut(r.Header.Get("X-Forwarded-Uri"), "?")
		hosts = cmp.Or(strings.Join(r.Header.Values("X-Forwarded-Host"), ","), hosts)
	}
	if path == "" {
		return nil, errNoPage
	}
	for _, host := range strings.SplitN(hosts, ",", maxGuesses+1) {
		targets = append(targets, rules.Target{Host: rules.HostOf(strings.TrimSpace(host)), Path: path})
	}
	if page == "" && (r.URL.RawQuery != "" || r.URL.ForceQuery) { // nginx adds no path to "GET http://shop.example?x"
		targets = append(targets, rules.Target{Host: rules.HostOf(r.Host), Path: "/"})
	}
	// ingress-nginx sends an absolute URL. Some load balancers use the same header for a path.
	if url := r.Header.Get("X-Original-Url"); url != "" && url[0] != '/' {
		target, err := rules.ParseURL(url)
		if err != nil {
			return nil, err
		}
		targets = append(targets, target)
	}
	if len(targets) > maxGuesses {
		return nil, errors.New("the request names too many hosts")
	}
	return targets, nil
}

// method returns the client's method; empty if no source is set.
func (s MethodSource) method(r *http.Request) (string, error) {
	switch s {
	case "":
		return "", nil
	case FromRequest:
		return r.Method, nil
	}
	method, err := only(r, string(s))
	if strings.ContainsAny(method, ", \t") {
		return "", fmt.Errorf("%w: it must overwrite %s, not append to it", errProxy, s)
	}
	return method, err
}

// otherMethods are headers that frameworks obey instead of the method, and the one that a preflight asks about.
var otherMethods = []string{"X-Http-Method-Override", "X-Http-Method", "X-Method-Override", requestMethodHeader}

// withMethods returns the targets with each method that the application could act on.
func withMethods(targets []rules.Target, method string, header http.Header) ([]rules.Target, error) {
	if method == "" || len(targets) == 0 {
		return targets, nil
	}
	methods := []string{method}
	for name, values := range header {
		if slices.ContainsFunc(otherMethods, func(known string) bool { return isRead(name, known) }) {
			methods = append(methods, strings.Fields(strings.ReplaceAll(strings.Join(values, " "), ",", " "))...)
		}
	}
	if len(methods) > maxGuesses {
		return nil, errors.New("the request names too many methods")
	}
	var all []rules.Target
	for _, target := range targets {
		for _, target.Method = range methods {
			all = append(all, target)
		}
	}
	return all, nil
}
