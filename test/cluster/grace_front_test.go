package cluster_test

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/test/cluster"
)

const (
	graceLength = time.Minute
	// What a front makes of a request.
	fresh, marked, unavailable, unauthorized = "200", "200 in grace", "503", "401"
)

// front is a service with grace.
type front struct {
	*service

	t *testing.T
	c *cluster.Cluster
	// refreshes counts its calls of Refresh. tamper can answer in place of the nodes.
	refreshes atomic.Int32
	tamper    atomic.Pointer[roundTrip]
	mu        sync.Mutex
	lines     []string
}

func newFront(t *testing.T, c *cluster.Cluster, changes ...func(*client.Config)) *front {
	t.Helper()
	f := &front{t: t, c: c}
	f.service = newService(t, c, "front", append(changes, func(cfg *client.Config) {
		cfg.Grace, cfg.Logger = graceLength, slog.New(slog.NewTextHandler(f, nil))
		next := cfg.WrapTransport(nil)
		cfg.WrapTransport = func(http.RoundTripper) http.RoundTripper {
			return roundTrip(func(r *http.Request) (*http.Response, error) {
				if strings.HasSuffix(r.URL.Path, "/Refresh") {
					f.refreshes.Add(1)
				}
				if tamper := f.tamper.Load(); tamper != nil {
					if res, err := (*tamper)(r); res != nil || err != nil {
						return res, err
					}
				}
				return next.RoundTrip(r)
			})
		}
	})...)
	return f
}

func (f *front) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lines = append(f.lines, string(line))
	return len(line), nil
}

func (f *front) logged(text string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Count(strings.Join(f.lines, ""), text)
}

// intercept answers the calls of a method with an error of a node; "" stands for all methods.
func (f *front) intercept(method string, status int, body string) {
	f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
		if !strings.HasSuffix(r.URL.Path, method) {
			return nil, nil //nolint:nilnil // the node answers
		}
		header := http.Header{"Content-Type": {"application/json"}, "Keyquorum-Request-Id": {"1"}}
		return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(body))}, nil
	})))
}

// The errors of a node that is cut off, and of one that is overloaded.
const (
	cutOffError = `{"code":"unavailable","message":"cut off"}`
	busyError   = `{"code":"unavailable","message":"this node is overloaded",` +
		`"details":[{"type":"keyquorum.v1.Unavailable","value":"CAQ"}]}`
)

// login begins a session at the front, and gives its token the time to reach the cache.
func (f *front) login(user, session string, options ...client.IssueOption) *client.Token {
	f.t.Helper()
	token, err := f.Issue(f.t.Context(), user, nil, append(options, client.InSession(session), client.WithRefresh(0, 0))...)
	if err != nil {
		f.t.Fatal(err)
	}
	time.Sleep(time.Second)
	return token
}

func (f *front) request(method string, tokens ...*client.Token) *http.Request {
	r := httptest.NewRequestWithContext(f.t.Context(), method, "/", nil)
	for _, token := range tokens {
		r.AddCookie(f.Cookie(token))
		r.AddCookie(f.RefreshCookie(token))
	}
	return r
}

func serveGuarded(guard func(http.Handler) http.Handler, r *http.Request) (string, *httptest.ResponseRecorder) {
	w, mark := httptest.NewRecorder(), ""
	guard(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if v := client.FromContext(r.Context()); v == nil {
			mark = " as a guest"
		} else if v.InGrace {
			mark = " in grace"
		}
	})).ServeHTTP(w, r)
	return fmt.Sprint(w.Code, mark), w
}

func (f *front) read(tokens ...*client.Token) string {
	got, _ := serveGuarded(f.Require, f.request(http.MethodGet, tokens...))
	return got
}

func (f *front) expect(want, what string, tokens ...*client.Token) {
	f.t.Helper()
	if got := f.read(tokens...); got != want {
		f.t.Fatalf("%s: got %s, want %s; %+v", what, got, want, f.Stats())
	}
}

// cutOff disconnects the front, and waits for its grace.
func (f *front) cutOff() {
	f.c.Net.Isolate(f.host)
	f.awaitGrace()
}

func (f *front) awaitGrace() { f.c.Await("grace", func() bool { return f.Stats().InGrace }) }

func (f *front) awaitLease() { f.c.Await("a lease", func() bool { return f.Stats().LeaseAge >= 0 }) }

// loseLease leaves the front without a lease, while the cluster is there and answers all else.
func (f *front) loseLease() {
	f.intercept("/Follow", http.StatusServiceUnavailable, busyError)
	f.c.Await("the end of the lease", func() bool { return f.Stats().LeaseAge < 0 })
}

// inFront runs a test with a front and a cluster of one node.
func inFront(t *testing.T, test func(*testing.T, *front), changes ...func(*client.Config)) {
	t.Helper()
	in(t, func(t *testing.T) { test(t, newFront(t, cluster.New(t, 1, cluster.Options{}), changes...)) })
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
