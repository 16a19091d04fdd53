package tracing_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/docs/examples/integrations/tracing"
)

func TestCallsAreChildrenOfTheRequestAndContainNoToken(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder))
	cluster := clienttest.New(t)
	kq, err := tracing.NewClient(client.Config{Addrs: cluster.Addrs()}, provider)
	if err != nil {
		t.Fatal(err)
	}
	defer kq.Close()

	mux := http.NewServeMux()
	mux.HandleFunc("/login", func(w http.ResponseWriter, r *http.Request) {
		token, err := kq.Issue(r.Context(), "ada", nil, client.WithRefresh(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		kq.SetCookies(w, token)
	})
	mux.Handle("/logout", kq.Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if err := kq.Logout(r.Context(), client.FromContext(r.Context())); err != nil {
			t.Fatal(err)
		}
	})))
	app := otelhttp.NewHandler(mux, "shop", otelhttp.WithTracerProvider(provider),
		otelhttp.WithSpanNameFormatter(func(_ string, r *http.Request) string { return r.URL.Path }))

	login, logout := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/logout", http.NoBody)
	app.ServeHTTP(login, httptest.NewRequest(http.MethodPost, "/login", http.NoBody))
	cookies := login.Result().Cookies()
	if len(cookies) != 2 {
		t.Fatalf("%d cookies, want an access and a refresh token", len(cookies))
	}
	logout.AddCookie(cookies[0])
	app.ServeHTTP(httptest.NewRecorder(), logout)
	if err := kq.RevokeUser(t.Context(), "ada"); err != nil { // outside of any request
		t.Fatal(err)
	}
	kq.Close()

	spans := tracetest.SpanStubsFromReadOnlySpans(recorder.Ended())
	requests := map[trace.SpanID]string{}
	for _, span := range spans {
		if span.SpanKind == trace.SpanKindServer {
			requests[span.SpanContext.SpanID()] = span.Name
		}
	}
	var calls []string
	for _, span := range spans {
		if span.SpanKind != trace.SpanKindClient {
			continue
		}
		request, ok := requests[span.Parent.SpanID()]
		if !ok {
			t.Errorf("%s is not the child of a request", span.Name)
		}
		calls = append(calls, request+" > "+span.Name)
	}
	for _, want := range []string{
		"/login > keyquorum.v1.LoginService/Login",
		"/logout > keyquorum.v1.TokenService/Verify",
		"/logout > keyquorum.v1.TokenService/Revoke",
	} {
		if !slices.Contains(calls, want) {
			t.Errorf("%q is not among %q", want, calls)
		}
	}

	exported, err := json.Marshal(spans)
	if err != nil || !strings.Contains(string(exported), cluster.Addrs()[0]) {
		t.Fatalf("the spans' attributes were not exported: %v", err)
	}
	for _, cookie := range cookies {
		if secret := cookie.Value[len(cookie.Value)-16:]; strings.Contains(string(exported), secret) {
			t.Errorf("a span contains the token in %s", cookie.Name)
		}
	}
}
