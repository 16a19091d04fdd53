package keys

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/keyquorum/keyquorum/internal/token"
)

// refusals logs a sample of the tokens that were not valid, so that nobody can fill the disk with bad tokens. The metrics count all
// of them.
type refusals struct {
	log     *slog.Logger // nil for no log
	limiter *rate.Limiter
	// skipped is how many were not logged since the last one that was.
	skipped atomic.Int64
}

// newLogLimiter allows one line per second, and up to ten at once.
func newLogLimiter() *rate.Limiter { return rate.NewLimiter(rate.Every(time.Second), 10) }

// report logs a refusal, if it is part of the sample. Expired tokens are normal, and are logged at debug level. The log has the
// user that the token claims, and never the token.
func (r *refusals) report(ctx context.Context, raw string, reason token.Reason) {
	level := slog.LevelInfo
	if reason == token.Expired {
		level = slog.LevelDebug
	}
	if r.log == nil || !r.log.Enabled(ctx, level) {
		return
	}
	if !r.limiter.Allow() {
		r.skipped.Add(1)
		return
	}
	attrs := []slog.Attr{slog.String("reason", reason.String())}
	if subject := token.ClaimedSubject(raw); subject != "" {
		attrs = append(attrs, slog.String("claimed_user", subject))
	}
	if skipped := r.skipped.Swap(0); skipped > 0 {
		attrs = append(attrs, slog.Int64("not_logged", skipped))
	}
	r.log.LogAttrs(ctx, level, "a token was refused", attrs...)
}
