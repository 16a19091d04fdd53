package rpc

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// outcome is how a request ended.
type outcome struct {
	call              *call
	procedure, source string
	took              time.Duration
	// code is "ok" or the error's.
	code  string
	err   error
	level slog.Level
	// invalid is why the token of a Verify is not valid.
	invalid string
}

// maxWarnings limits the warnings per second, so that callers cannot fill the disk by making requests fail.
const maxWarnings = 20

// report counts and logs an outcome.
func (g *guard) report(ctx context.Context, o outcome) {
	g.metrics.count(o)
	if o.level == slog.LevelWarn && !g.warnings.Allow() {
		o.level = slog.LevelDebug
	}
	if !g.log.Enabled(ctx, o.level) {
		return
	}
	attrs := []slog.Attr{
		slog.String("procedure", o.procedure), slog.String("code", o.code), slog.Duration("duration", o.took),
		slog.String("source", host(o.source)), slog.String("request_id", o.call.id),
	}
	if o.invalid != "" {
		attrs = append(attrs, slog.String("reason", o.invalid))
	}
	if field := topField(o.err); field != "" {
		attrs = append(attrs, slog.String("field", field))
	}
	if o.level >= slog.LevelWarn {
		attrs = append(attrs, slog.String("error", o.err.Error()))
	}
	if panicked, ok := errors.AsType[*panicError](o.err); ok {
		attrs = append(attrs, slog.String("stack", string(panicked.stack)))
	}
	g.log.LogAttrs(ctx, o.level, "request", attrs...)
}

// levelOf returns the level to log an error at. Failures of the node are warnings or errors. Mistakes of callers are logged at
// DEBUG. So are failures to answer a peer, which then asks another node. The error's text is logged only at WARN and above,
// because a text about a caller's mistake can quote the request.
func levelOf(code connect.Code, peer bool) slog.Level {
	switch code {
	case connect.CodeInternal, connect.CodeDataLoss:
		return slog.LevelError
	case connect.CodeUnavailable, connect.CodeUnknown, connect.CodeResourceExhausted, connect.CodeDeadlineExceeded:
		if !peer {
			return slog.LevelWarn
		}
	}
	return slog.LevelDebug
}

// topField returns the top-level field that is at fault. It leaves out the rest of the path, which can quote the request.
func topField(err error) string {
	var path string
	if invalid, ok := errors.AsType[*fault.InvalidError](err); ok {
		path = invalid.Field
	}
	if refusal, ok := errors.AsType[*fsm.Refusal](err); ok {
		path = refusal.Field
	}
	if i := strings.IndexAny(path, ".["); i >= 0 {
		path = path[:i]
	}
	if !knownFields[path] {
		return ""
	}
	return path
}

// knownFields has the names of all fields of requests.
var knownFields = func() map[string]bool {
	known := make(map[string]bool)
	for _, p := range procedures {
		fields := p.Method.Input().Fields()
		for i := range fields.Len() {
			known[fields.Get(i).JSONName()] = true
		}
	}
	return known
}()
