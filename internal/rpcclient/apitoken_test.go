//go:build unix

package rpcclient_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

const (
	tokenOne = "kq_1_c2VjcmV0LW9uZQ"
	tokenTwo = "kq_2_c2VjcmV0LXR3bw"
)

func tokenFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "api-token")
	must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// tokenCheck accepts requests with one API token, and refuses all others as a node does.
type tokenCheck struct {
	mu       sync.Mutex
	accepted string
	headers  []string
}

func (d *tokenCheck) accept(token string) { d.mu.Lock(); defer d.mu.Unlock(); d.accepted = token }

func (d *tokenCheck) intercept(w http.ResponseWriter, r *http.Request) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	header := r.Header.Get("Authorization")
	d.headers = append(d.headers, header)
	if header == "Bearer "+d.accepted {
		return false
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusUnauthorized)
	_, _ = w.Write([]byte(`{"code":"unauthenticated","message":"who is calling?","details":[{"type":"keyquorum.v1.RequestInfo","value":"CgVyZXEtMQ"}]}`))
	return true
}

func TestEachRequestHasTheAPIToken(t *testing.T) {
	path := tokenFile(t, "\ufeff\n "+tokenOne+" \r\n")
	for _, option := range []rpcclient.Option{rpcclient.WithAPIToken(tokenOne), rpcclient.WithAPITokenFile(path)} {
		withNodes(t, 3, func(t *testing.T, f *testCluster) {
			ca := newCA(t)
			f.secure(ca, certs.Anyone)
			auth := &tokenCheck{accepted: tokenOne}
			f.intercept = auth.intercept
			c := f.own(rpcclient.WithTLS(certFiles(t, nil, ca)), option)
			for _, call := range methods {
				must(t, call(t.Context(), c))
			}
			rest(10 * time.Second) // the client also requests the members
			auth.mu.Lock()
			defer auth.mu.Unlock()
			for _, header := range auth.headers {
				if header != "Bearer "+tokenOne {
					t.Errorf("a request had the Authorization %q", header)
				}
			}
		})
	}
}

func TestAnAPITokensFileIsReadAgain(t *testing.T) {
	path := tokenFile(t, tokenOne)
	withNodes(t, 3, func(t *testing.T, f *testCluster) {
		ca := newCA(t)
		f.secure(ca, certs.Anyone)
		auth := &tokenCheck{accepted: tokenOne}
		f.intercept = auth.intercept
		c := f.own(rpcclient.WithTLS(certFiles(t, nil, ca)), rpcclient.WithAPITokenFile(path))
		verify(t, c)

		must(t, os.WriteFile(path, []byte(tokenTwo), 0o600))
		rest(time.Second)
		auth.accept(tokenTwo)
		verify(t, c) // it already has the new token

		must(t, os.WriteFile(path, []byte(tokenOne), 0o600))
		auth.accept(tokenOne)
		if err := methods["Verify"](t.Context(), c); !errors.Is(err, rpcclient.ErrUnauthenticated) {
			t.Error(err)
		}
		verify(t, c) // after a refusal, the file is read immediately

		must(t, os.WriteFile(path, []byte("rubbish rubbish"), 0o600))
		rest(time.Second)
		verify(t, c) // an invalid file changes nothing
		auth.accept(tokenTwo)
		for range 2 {
			err := methods["Verify"](t.Context(), c)
			if !errors.Is(err, rpcclient.ErrUnauthenticated) || !strings.Contains(err.Error(), path+" does not hold an API token") || strings.Contains(err.Error(), "rubbish") {
				t.Error(err)
			}
		}
	})
}

func TestInvalidAPITokensAreRefused(t *testing.T) {
	open := tokenFile(t, tokenOne)
	must(t, os.Chmod(open, 0o644))
	for _, c := range []struct {
		opts []rpcclient.Option
		told []string
	}{
		{[]rpcclient.Option{rpcclient.WithAPIToken("")}, []string{"API token: it is not of the form"}},
		{[]rpcclient.Option{rpcclient.WithAPIToken("hush hush")}, []string{"API token: it is not of the form"}},
		{[]rpcclient.Option{rpcclient.WithAPIToken(strings.Repeat("hush", 1025))}, []string{"API token: it is not of the form"}},
		{[]rpcclient.Option{rpcclient.WithAPIToken(tokenOne), rpcclient.WithAPITokenFile(open)}, []string{"API token: there are several"}},
		{[]rpcclient.Option{rpcclient.WithAPITokenFile(open)}, []string{"API token: ", "has mode 0644 and is open to others"}},
		{[]rpcclient.Option{rpcclient.WithAPITokenFile("/no/such/file")}, []string{"API token: open /no/such/file: no such file"}},
		{[]rpcclient.Option{rpcclient.WithAPITokenFile(tokenFile(t, "hush\nhush"))}, []string{"does not hold an API token alone"}},
		{[]rpcclient.Option{rpcclient.WithAPITokenFile(tokenFile(t, ""))}, []string{"does not hold an API token alone"}},
	} {
		_, err := rpcclient.New([]string{"127.0.0.1:7400"}, c.opts...)
		for _, told := range c.told {
			if err == nil || !strings.Contains(err.Error(), told) {
				t.Errorf("%v, want %q", err, told)
			}
		}
		if err != nil && (strings.Contains(err.Error(), "hush") || strings.Contains(err.Error(), tokenOne)) {
			t.Errorf("the token is in the error: %v", err)
		}
	}
}

func TestAnAPITokenIsNotSentInPlainHTTPToOtherMachines(t *testing.T) {
	token := rpcclient.WithAPIToken(tokenOne)
	for _, address := range []string{"n1:7400", "http://10.0.0.1:7400", "http://localhost.example.com", "http://[2001:db8::1]:7400", "http://0.0.0.0:7400"} {
		_, err := rpcclient.New([]string{address, "127.0.0.1"}, token)
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("address %q is plain HTTP on another machine", address)) {
			t.Errorf("%s: %v", address, err)
		}
	}
	for _, address := range []string{"localhost:7400", "127.0.0.1", "http://127.8.8.8:7400", "[::1]:7400", "https://n1"} {
		c, err := rpcclient.New([]string{address}, token)
		if err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		c.Close()
	}
}

// Members on other machines are not asked if their addresses are plain HTTP.
func TestAnAPITokenDoesNotGoToMembersInPlainHTTP(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		here, away := f.addNode("127.0.0.1"), f.nodes[0]
		f.setMembers(here, away)
		f.nodes = f.nodes[1:]
		c := f.own(rpcclient.WithAPIToken(tokenOne))
		verify(t, c)
		rest(time.Second)
		for range 50 {
			verify(t, c)
		}
		if got, n := c.Addresses(), away.verifyCount(); slices.Contains(got, "http://n1:7400") || n > 0 {
			t.Errorf("the node on another machine got %d requests; the client's addresses are %v", n, got)
		}
	})
}

func TestAnAPITokenDoesNotFollowRedirects(t *testing.T) {
	heard := false
	to := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { heard = true }))
	t.Cleanup(to.Close)
	from := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, to.URL+r.URL.Path, http.StatusTemporaryRedirect)
	}))
	t.Cleanup(from.Close)
	c, err := rpcclient.New([]string{from.URL}, rpcclient.InOrder(), rpcclient.WithAPIToken(tokenOne))
	must(t, err)
	t.Cleanup(c.Close)
	if err := methods["Verify"](t.Context(), c); err == nil || heard {
		t.Errorf("%v; the redirect was followed: %v", err, heard)
	}
}

// The API token is only in what is sent over the network. Interceptors, errors and printed clients do not have it.
func TestAnAPITokenIsNeverPrinted(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		ca := newCA(t)
		f.secure(ca, certs.Anyone)
		auth := &tokenCheck{accepted: tokenOne}
		f.intercept = auth.intercept
		var shown bytes.Buffer
		spy := connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
				res, err := next(ctx, r)
				fmt.Fprintf(&shown, "%v %+v %+v\n", r.Header(), r, err)
				return res, err
			}
		})
		option := rpcclient.WithAPIToken(tokenOne)
		c := f.own(rpcclient.WithTLS(certFiles(t, nil, ca)), option, rpcclient.WithInterceptors(spy), rpcclient.InOrder())
		verify(t, c)
		auth.accept(tokenTwo)
		err := methods["Verify"](t.Context(), c)
		if !errors.Is(err, rpcclient.ErrUnauthenticated) {
			t.Error(err)
		}
		f.nodes[0].kill()
		down := methods["Verify"](t.Context(), c)
		log := slog.New(slog.NewTextHandler(&shown, nil))
		for _, v := range []any{c, option, err, down, errors.Unwrap(down)} {
			fmt.Fprintf(&shown, "%v %+v %#v %s\n", v, v, v, v)
			log.Info("message", "value", v)
		}
		for _, trace := range []string{tokenOne, fmt.Sprintf("%x", tokenOne), fmt.Sprint([]byte(tokenOne))} {
			if strings.Contains(shown.String(), trace) {
				t.Errorf("the token is in %.2000s", shown.String())
			}
		}
	})
}

// All nodes know the same callers, so the client does not ask a second node.
func TestAfterAnAccessErrorNoOtherNodeIsAsked(t *testing.T) {
	for code, want := range map[connect.Code]error{connect.CodeUnauthenticated: rpcclient.ErrUnauthenticated, connect.CodePermissionDenied: rpcclient.ErrPermissionDenied} {
		for name, call := range methods {
			no, other := &fake{err: refusal(t, code, "no")}, &fake{}
			if err := call(t.Context(), newClient(t, no.serve(t), other.serve(t))); !errors.Is(err, want) || other.calls.Load() != 0 {
				t.Errorf("%s: %v; the other node was asked %d times", name, err, other.calls.Load())
			}
		}
	}
}
