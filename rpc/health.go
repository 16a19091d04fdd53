package rpc

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
)

const (
	// maxHealthBody has room for the name of a service.
	maxHealthBody = 1 << 10
	// healthTimeout is the time for a check's request to arrive.
	healthTimeout = 5 * time.Second
)

// health serves grpc.health.v1 to anybody. Like /readyz, it says whether the node is ready.
type health struct {
	cfg     Config
	limit   *limit
	errors  *connect.ErrorWriter
	service http.Handler
}

func newHealth(cfg Config) *health {
	h := &health{cfg: cfg, limit: newLimit("health", maxRefusals), errors: connect.NewErrorWriter()}
	_, h.service = grpchealth.NewHandler(h, connect.WithCompression("gzip", nil, nil))
	return h
}

// isHealthCheck reports whether health serves a request.
func isHealthCheck(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/"+grpchealth.HealthV1ServiceName+"/")
}

func (h *health) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !h.limit.acquire() {
		panic(http.ErrAbortHandler)
	}
	defer h.limit.release()
	setRefusalTimeout(w)
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(healthTimeout)) // as in setRefusalTimeout
	if err := receive(r, maxHealthBody); err != nil {
		_ = h.errors.Write(w, r, err) // it fails if the caller has gone
	} else {
		h.service.ServeHTTP(w, r)
	}
	flush(w, r)
}

// Check implements grpchealth.Checker. There is no Watch, as unknown callers may not hold a stream.
func (h *health) Check(_ context.Context, req *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if req.Service != "" && !slices.Contains(publicServices, req.Service) {
		return nil, connect.NewError(connect.CodeNotFound, errors.New("service: is unknown: leave it empty"))
	}
	status := grpchealth.StatusNotServing
	if h.cfg.Ready() == nil {
		status = grpchealth.StatusServing
	}
	return &grpchealth.CheckResponse{Status: status}, nil
}
