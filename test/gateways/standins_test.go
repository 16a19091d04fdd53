//go:build linux

package gateways_test

// A stand-in models a proxy that Debian does not package. It knows the proxy's built-in behaviour, and takes the
// rest from the configuration files. This file has the parts that the stand-ins share.

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// documents decodes a YAML file of the rig.
func documents[T any](r *rig, name string) (all []T) {
	r.Helper()
	for d := yaml.NewDecoder(strings.NewReader(r.read(r.dir + "/" + name))); ; {
		var one T
		if err := d.Decode(&one); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			r.Fatalf("%s: %v", name, err)
		}
		all = append(all, one)
	}
}

// names selects headers by regular expressions for their names.
type names []string

var everyName = names{".*"}

func (n names) of(h http.Header) http.Header {
	selected, pattern := h.Clone(), regexp.MustCompile("(?i)^("+strings.Join(n, "|")+")$")
	maps.DeleteFunc(selected, func(name string, _ []string) bool { return !pattern.MatchString(name) })
	return selected
}

func (n names) remove(h http.Header) {
	for name := range n.of(h) {
		delete(h, name)
	}
}

// transport is not the default one, whose connections every httptest.Server closes when its test ends.
var transport = new(http.Transport)

// upstream passes requests on to an address.
func upstream(address string) http.Handler {
	p := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(address, "http://")})
	p.Transport = transport
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("X-Forwarded-Proto", "http")
		p.ServeHTTP(w, r)
	})
}

// routed passes the requests that match to one handler, and the others to another.
func routed(match func(*http.Request) bool, matching, others http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if match(r) {
			matching.ServeHTTP(w, r)
		} else {
			others.ServeHTTP(w, r)
		}
	})
}

// pathIsOneOf matches the path as the client sent it.
func pathIsOneOf(paths []string) func(*http.Request) bool {
	return func(r *http.Request) bool { return slices.Contains(paths, r.URL.EscapedPath()) }
}

// withoutNamedHeaders removes the headers that Connection names when a request arrives, as Traefik and Envoy do.
// Otherwise upstream removes them last, as Kong does.
func withoutNamedHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range forgetNamedHeaders(r.Header) {
			r.Header.Del(name)
		}
		next.ServeHTTP(w, r)
	})
}

// forgetNamedHeaders leaves only an upgrade in Connection, and returns the other names.
func forgetNamedHeaders(h http.Header) []string {
	all := list(strings.ToLower(strings.Join(h["Connection"], ",")))
	if h.Del("Connection"); slices.Contains(all, "upgrade") {
		h.Set("Connection", "upgrade")
	}
	return slices.DeleteFunc(all, func(name string) bool { return name == "upgrade" })
}

// withOwnConnection ignores the names in Connection, as nginx does.
func withOwnConnection(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		forgetNamedHeaders(r.Header)
		next.ServeHTTP(w, r)
	})
}

// convention is how a proxy tells the gateway the URL and the method.
type convention int

const (
	inPath convention = iota
	inForwardedHeaders
	inOriginalHeaders
)

// subrequest is a proxy's step that asks the gateway.
type subrequest struct {
	url        string
	convention convention
	trusting   bool // keeps a client's X-Forwarded-* headers

	toGateway     names // of the request
	toApplication names // of the gateway's response
	cleared       names // of the request, once the gateway has allowed it
	onAllow       names // of the gateway's response, for the client
	onDeny        names

	signIn  string // where a 401 redirects to, if anywhere
	onError int    // the status if the gateway is unreachable
	hide5xx bool   // treats a 5xx from the gateway the same way

	hideRedirects    bool // replaces their status with onError, as nginx does
	resolveRedirects bool // against the gateway's address
}

func (s subrequest) request(r *http.Request) *http.Request {
	req, _ := http.NewRequestWithContext(context.WithoutCancel(r.Context()), http.MethodGet, s.url, nil)
	req.Header = s.toGateway.of(r.Header)
	req.Header.Del("Upgrade") // it is for one hop
	switch s.convention {
	case inPath:
		req.Method, req.Host, req.URL.Opaque = r.Method, r.Host, req.URL.Path+r.URL.RequestURI()
	case inForwardedHeaders:
		for name, value := range map[string]string{"Method": r.Method, "Host": r.Host, "Uri": r.URL.RequestURI()} {
			if name = "X-Forwarded-" + name; !s.trusting || req.Header.Get(name) == "" {
				req.Header.Set(name, value)
			}
		}
	case inOriginalHeaders:
		req.Header.Set("X-Original-Url", "http://"+r.Host+r.URL.RequestURI())
		req.Header.Set("X-Original-Method", r.Method)
	}
	return req
}

// ask returns the status and the headers of a response, or 0 if there is none.
func ask(req *http.Request) (int, http.Header) {
	res, err := transport.RoundTrip(req)
	if err != nil {
		return 0, nil
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, res.Body) // keeps the connection
	res.Header.Del("Content-Length")
	return res.StatusCode, res.Header
}

func (s subrequest) before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		req := s.request(r)
		switch status, header := ask(req); {
		case status == 0 || status >= 500 && s.hide5xx:
			w.WriteHeader(cmp.Or(s.onError, http.StatusForbidden))
		case status == http.StatusOK || status < 300 && s.convention != inPath: // Envoy accepts only 200
			s.cleared.remove(r.Header)
			maps.Copy(r.Header, s.toApplication.of(header))
			maps.Copy(w.Header(), s.onAllow.of(header))
			next.ServeHTTP(w, r)
		case status == http.StatusUnauthorized && s.signIn != "":
			http.Redirect(w, r, s.signIn, http.StatusFound)
		default:
			if status/100 == 3 && s.hideRedirects {
				status = s.onError
			}
			if to, err := req.URL.Parse(header.Get("Location")); status/100 == 3 && s.resolveRedirects && err == nil {
				header.Set("Location", to.String())
			}
			maps.Copy(w.Header(), s.onDeny.of(header))
			w.WriteHeader(status)
		}
	})
}

// ownCORS is a proxy's built-in CORS handler.
type ownCORS struct {
	origins, methods, headers []string
	credentials               bool
	// By default, it answers only preflights, and only those from its origins.
	anyOptions, anyOrigin bool
}

func (c ownCORS) before(next http.Handler) http.Handler {
	if len(c.origins) == 0 {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		origin := r.Header.Get("Origin")
		allowed := slices.Contains(c.origins, origin)
		if allowed {
			w.Header().Set("Access-Control-Allow-Origin", origin)
		}
		if allowed && c.credentials {
			w.Header().Set("Access-Control-Allow-Credentials", "true")
		}
		preflight := c.anyOptions || origin != "" && r.Header.Get("Access-Control-Request-Method") != ""
		if r.Method == http.MethodOptions && preflight && (allowed || c.anyOrigin) {
			w.Header().Set("Access-Control-Allow-Methods", strings.Join(c.methods, ","))
			w.Header().Set("Access-Control-Allow-Headers", strings.Join(c.headers, ","))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// lateWriter changes the headers of a response just before they are sent.
type lateWriter struct {
	http.ResponseWriter
	change func(http.Header) // nil once it has been called
}

// WriteHeader implements http.ResponseWriter.
func (w *lateWriter) WriteHeader(status int) {
	if w.change != nil && status >= http.StatusOK {
		w.change(w.Header())
		w.change = nil
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *lateWriter) Write(p []byte) (int, error) {
	if w.change != nil {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (w *lateWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// headerValues replace the headers with their names. An empty value removes the header.
type headerValues map[string]string

// removing returns the values that remove these headers.
func removing(names []string) headerValues {
	values := make(headerValues)
	for _, name := range names {
		values[name] = ""
	}
	return values
}

func (v headerValues) apply(h http.Header) {
	for name, value := range v {
		if h.Del(name); value != "" {
			h.Set(name, value)
		}
	}
}

// before applies the values to every response.
func (v headerValues) before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(&lateWriter{w, v.apply}, r) })
}

// likeNginx drops the request headers whose names nginx considers invalid.
func likeNginx(underscores bool, next http.Handler) http.Handler {
	valid := names{"[a-z0-9-]+"}
	if underscores {
		valid = names{"[a-z0-9_-]+"}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header = valid.of(r.Header)
		next.ServeHTTP(w, r)
	})
}

// modelled ends the test if a configuration uses something that its stand-in would ignore.
func (r *rig) modelled(ok bool, what string) {
	r.Helper()
	if !ok {
		r.Fatalf("the stand-in only models %s", what)
	}
}
