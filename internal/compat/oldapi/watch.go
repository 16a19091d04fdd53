package oldapi

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/internal/pace"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	today "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// WatchRoute streamed audit records. Its messages have the same fields as those of AuditService/List.
const WatchRoute = "/keyquorum.v1.AuditService/Watch"

const (
	// watchFor is how long a stream lasts. The old client resumes one that has lasted at least a second.
	watchFor      = 2 * time.Second
	watchInterval = 250 * time.Millisecond
	maxWatchBody  = 1 << 10
)

// Watch serves WatchRoute by polling AuditService/List at node, with the caller's credentials.
func Watch(node http.Handler, w http.ResponseWriter, r *http.Request) {
	p := poller{today.NewAuditServiceClient(asCaller{node, r}, "http://localhost")}
	stream := connect.NewServerStreamHandlerSimple(WatchRoute, p.stream,
		connect.WithCompression("gzip", nil, nil), connect.WithReadMaxBytes(maxWatchBody))
	http.MaxBytesHandler(stream, maxWatchBody).ServeHTTP(w, r)
}

type poller struct{ audit today.AuditServiceClient }

func (p poller) stream(
	ctx context.Context, req *v1.AuditServiceListRequest, to *connect.ServerStream[v1.AuditServiceListResponse],
) error {
	for start := time.Now(); time.Since(start) < watchFor; {
		page, err := p.audit.List(ctx, req)
		if err != nil {
			return err
		}
		if records := page.GetRecords(); len(records) > 0 {
			if err := to.Send(page); err != nil {
				return err
			}
			req.From = records[len(records)-1].GetSequence() + 1
			continue
		}
		if !pace.Sleep(ctx, watchInterval) {
			return ctx.Err()
		}
	}
	return nil
}

// asCaller passes requests to a handler as if they came from the sender of the original request.
type asCaller struct {
	node     http.Handler
	original *http.Request
}

// Do implements connect.HTTPClient.
func (c asCaller) Do(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Host, r.RemoteAddr, r.TLS = c.original.Host, c.original.RemoteAddr, c.original.TLS
	r.Header["Authorization"] = c.original.Header["Authorization"]
	if r.Body == nil {
		r.Body = http.NoBody
	}
	res := &recorder{header: http.Header{}, status: http.StatusOK}
	c.node.ServeHTTP(res, r)
	return &http.Response{StatusCode: res.status, Header: res.header, Body: io.NopCloser(res)}, nil
}

// recorder is an http.ResponseWriter that keeps the response in memory.
type recorder struct {
	bytes.Buffer
	header http.Header
	status int
}

func (r *recorder) Header() http.Header    { return r.header }
func (r *recorder) WriteHeader(status int) { r.status = status }
