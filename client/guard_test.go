package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// token issues a token for the user.
func token(t testing.TB, kq *client.Client, user string, options ...client.IssueOption) string {
	t.Helper()
	issued, err := kq.Issue(t.Context(), user, nil, options...)
	if err != nil {
		t.Fatal(err)
	}
	return issued.Reveal()
}

// tokens returns a valid token of alice and a revoked one of bob.
func tokens(t testing.TB, kq *client.Client) (valid, revoked string) {
	t.Helper()
	valid, revoked = token(t, kq, "alice"), token(t, kq, "bob")
	if err := kq.RevokeUser(t.Context(), "bob"); err != nil {
		t.Fatal(err)
	}
	return valid, revoked
}

// whoami writes the user, or "nobody".
var whoami = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, userOf(r.Context())) })

func userOf(ctx context.Context) string {
	if v := client.FromContext(ctx); v != nil {
		return v.User
	}
	return "nobody"
}

func TestOnlyRequestsWithAValidTokenArePassedOn(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{CookieName: "session"})
	valid, revoked := tokens(t, kq)
	const invalid, unclear = `Bearer error="invalid_token"`, `Bearer error="invalid_request"`
	for _, c := range []struct {
		name             string
		headers, cookies []string
		status           int
		challenge, user  string
	}{
		{name: "a valid token", headers: []string{"Bearer " + valid}, status: 200, user: "alice"},
		{name: "another spelling", headers: []string{"bearer  " + valid}, status: 200, user: "alice"},
		{name: "a cookie", cookies: []string{valid}, status: 200, user: "alice"},
		{name: "a cookie, and another scheme", cookies: []string{valid}, headers: []string{"Basic YTpi"}, status: 200, user: "alice"},
		{name: "none", status: 401, challenge: "Bearer"},
		{name: "another scheme", headers: []string{"Basic YTpi"}, status: 401, challenge: "Bearer"},
		{name: "a deleted cookie", cookies: []string{""}, status: 401, challenge: "Bearer"},
		{name: "revoked", headers: []string{"Bearer " + revoked}, status: 401, challenge: invalid},
		{name: "a revoked cookie", cookies: []string{revoked}, status: 401, challenge: invalid},
		{name: "nonsense", headers: []string{"Bearer nonsense"}, status: 401, challenge: invalid},
		{name: "too long", headers: []string{"Bearer " + strings.Repeat("a", 9000)}, status: 401, challenge: invalid},
		{name: "empty", headers: []string{"Bearer"}, status: 401, challenge: "Bearer"},
		{name: "two words", headers: []string{"Bearer a b"}, status: 400, challenge: unclear},
	} {
		for name, guard := range map[string]func(http.Handler) http.Handler{"Require": kq.Require, "Identify": kq.Identify} {
			status, challenge, user := c.status, c.challenge, c.user
			if name == "Identify" && challenge == "Bearer" {
				status, challenge, user = 200, "", "nobody"
			}
			r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
			r.Header["Authorization"] = c.headers
			for _, cookie := range c.cookies {
				r.Header.Add("Cookie", "session="+cookie)
			}
			guard(whoami).ServeHTTP(w, r)
			deleted := len(w.Result().Cookies()) == 1 && w.Result().Cookies()[0].MaxAge < 0
			if deleted != slices.Contains(c.cookies, revoked) {
				t.Errorf("%s, %s: the answer sets the cookies %v", name, c.name, w.Result().Cookies())
			}
			if w.Code != status || w.Header().Get("WWW-Authenticate") != challenge || status == 200 && w.Body.String() != user {
				t.Errorf("%s, %s: %d %q %s", name, c.name, w.Code, w.Header().Get("WWW-Authenticate"), w.Body)
			}
		}
	}
}

// A header with a damaged token must not count as a request without a token.
func TestOnlyARequestWithoutATokenIsAnonymous(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{})
	const token = "e30.e30.e30"
	for header, status := range map[string]int{
		"Basic YTpi": 200, "Digest username=\"a\", realm=\"b c\"": 200, "Negotiate YII=": 200, "DPoP " + token: 200,
		"Bearer " + token: 401, "BEARER   " + token: 401, // the node says that it is invalid

		"": 200, " ": 200, "Bearer": 200, "Bearer ": 200, "Bearer null": 200, "Bearer None": 200, "undefined": 200,

		"Bearer =": 400, "Basic": 400,
		"Bearer\t" + token: 400, "Bearer \t" + token: 400, "Bearer\u00a0" + token: 400, "Bearer" + token: 400, token: 400,
		"Bearer:" + token: 400, "Bearer: " + token: 400, "Bearer=" + token: 400, "\"Bearer\" " + token: 400, " Bearer " + token: 400,
		"Bearer " + token + " ": 400, "Bearer " + token + ", Basic YTpi": 400, "Bearer \"" + token + "\"": 400, "Bearer a=b": 400,
	} {
		r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
		r.Header["Authorization"] = []string{header}
		kq.Identify(whoami).ServeHTTP(w, r)
		if w.Code != status {
			t.Errorf("%q: status %d, want %d", header, w.Code, status)
		}
	}
}

// Connect, gRPC and gRPC-Web clients understand the refusals too.
func TestConnectHandlersAreGuarded(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{})
	valid, revoked := tokens(t, kq)
	const procedure = "/test.v1.Who/Am"
	server := httptest.NewUnstartedServer(kq.Require(connect.NewServerStreamHandler(procedure,
		func(ctx context.Context, _ *connect.Request[emptypb.Empty], to *connect.ServerStream[wrapperspb.StringValue]) error {
			return to.Send(wrapperspb.String(userOf(ctx)))
		})))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	for name, protocol := range map[string]connect.ClientOption{"Connect": connect.WithClientOptions(), "gRPC": connect.WithGRPC(), "gRPC-Web": connect.WithGRPCWeb()} {
		for sent, want := range map[string]connect.Code{valid: 0, revoked: connect.CodeUnauthenticated} {
			req := connect.NewRequest(&emptypb.Empty{})
			req.Header().Set("Authorization", "Bearer "+sent)
			stream, err := connect.NewClient[emptypb.Empty, wrapperspb.StringValue](server.Client(), server.URL+procedure, protocol).CallServerStream(t.Context(), req)
			if err == nil {
				if stream.Receive() && stream.Msg().GetValue() != "alice" {
					t.Errorf("%s: the handler got %v", name, stream.Msg())
				}
				err = errors.Join(stream.Err(), stream.Close())
			}
			if (err == nil) != (want == 0) || err != nil && connect.CodeOf(err) != want {
				t.Errorf("%s: %v, want %v", name, err, want)
			}
		}
	}
}

func TestWithoutNodesNobodyIsLoggedOut(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq := cluster.Client(client.Config{})
	cookie := token(t, kq, "alice")
	cluster.Stop(0)
	for name, guard := range map[string]func(http.Handler) http.Handler{"Require": kq.Require, "Identify": kq.Identify, "Optional": kq.Optional} {
		r, w := httptest.NewRequestWithContext(impatient(t), http.MethodGet, "/", nil), httptest.NewRecorder()
		r.Header.Set("Cookie", client.DefaultCookieName+"="+cookie)
		guard(whoami).ServeHTTP(w, r)
		if w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") != "1" || w.Header().Get("WWW-Authenticate") != "" {
			t.Errorf("%s: %d, %v", name, w.Code, w.Header())
		}
		if cookie := w.Header().Get("Set-Cookie"); cookie != "" {
			t.Errorf("%s sets the cookie %s", name, cookie)
		}
		if strings.Contains(w.Body.String(), "127.0.0.1") {
			t.Errorf("%s shows the nodes' addresses: %s", name, w.Body)
		}
	}
}

// If an inner guard gets no token, its handler gets no user, even if an outer guard has accepted one of another cookie.
func TestAnInnerGuardDoesNotUseTheTokenOfAnOuterOne(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	outer, inner := cluster.Client(client.Config{CookieName: "outer"}), cluster.Client(client.Config{CookieName: "inner"})
	r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	r.Header.Set("Cookie", "outer="+token(t, outer, "alice"))
	outer.Require(inner.Identify(whoami)).ServeHTTP(w, r)
	if w.Code != 200 || w.Body.String() != "nobody" {
		t.Errorf("%d, the handler got %s", w.Code, w.Body)
	}
}

func TestAServiceCanWriteItsOwnRefusals(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{Refuse: func(w http.ResponseWriter, r *http.Request, status int, err error) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "%s: log in again: %t", r.URL.Path, errors.Is(err, client.ErrInvalidToken))
	}})
	r, w := httptest.NewRequest(http.MethodGet, "/cart", nil), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer nonsense")
	kq.Require(whoami).ServeHTTP(w, r)
	if w.Code != 401 || w.Body.String() != "/cart: log in again: true" || w.Header().Get("WWW-Authenticate") != `Bearer error="invalid_token"` {
		t.Errorf("%d %q %v", w.Code, w.Body, w.Header())
	}
}

func TestACachedCookieHidesNoOtherToken(t *testing.T) {
	t.Parallel()
	kq := clienttest.New(t).Client(client.Config{})
	ada, bob := token(t, kq, "ada"), token(t, kq, "bob")
	testkit.Await(t, "the cache", func() bool { return ignore(kq.Verify(t.Context(), ada)) == nil && kq.Stats().Hits > 0 })
	const cookie = client.DefaultCookieName + "="
	for name, value := range map[string]string{"Authorization": "Bearer " + bob, "Cookie": cookie + bob} {
		r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
		r.Header.Set("Cookie", cookie+ada)
		r.Header.Add(name, value)
		if kq.Require(http.NotFoundHandler()).ServeHTTP(w, r); w.Code != http.StatusBadRequest {
			t.Errorf("with another user's token in %s, the status is %d", name, w.Code)
		}
	}
}
