// Package tracing records the Keyquorum client's calls as OpenTelemetry spans. Copy it into your program.
package tracing

import (
	"net/http"
	"strings"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/trace"

	"github.com/keyquorum/keyquorum/client"
)

// NewClient returns a client whose calls to nodes are children of the span in their context. So put your tracing
// middleware outside of Require:
//
//	otelhttp.NewHandler(kq.Require(app), "shop")
//
// Tokens travel in bodies and headers, which otelhttp does not record. Leave cfg.CallStream unset: calls on a stream
// bypass the transport.
func NewClient(cfg client.Config, provider trace.TracerProvider) (*client.Client, error) {
	cfg.WrapTransport = func(next http.RoundTripper) http.RoundTripper {
		return otelhttp.NewTransport(next,
			otelhttp.WithTracerProvider(provider),
			otelhttp.WithSpanNameFormatter(procedure),
			otelhttp.WithFilter(hasParent),
		)
	}
	return client.New(cfg)
}

// procedure returns a name such as keyquorum.v1.TokenService/Verify.
func procedure(_ string, r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/") }

// hasParent leaves out background work, such as lease renewals, each of which would start a trace of its own.
func hasParent(r *http.Request) bool { return trace.SpanContextFromContext(r.Context()).IsValid() }
