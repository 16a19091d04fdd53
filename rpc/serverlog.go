package rpc

import (
	"context"
	"log/slog"
	"strings"

	"github.com/keyquorum/keyquorum/internal/refusal"
)

// netHTTPLog gives the messages of net/http their levels. Most are about callers that broke the protocol or hung up.
type netHTTPLog struct {
	slog.Handler
	refused *refusal.Log
}

// failedHandshake is the start of a message about a TLS handshake. The address follows, then ": " and the reason.
const failedHandshake = "http: TLS handshake error from "

// seriousMessages are the starts of messages about faults of the node: it cannot accept connections, or has panicked.
var seriousMessages = []string{"http: Accept error", "http: panic serving", "http2: panic serving"}

// Enabled leaves the decision to Handle.
func (netHTTPLog) Enabled(context.Context, slog.Level) bool { return true }

func (h netHTTPLog) Handle(ctx context.Context, r slog.Record) error {
	for _, start := range seriousMessages {
		if strings.HasPrefix(r.Message, start) {
			r.Level = slog.LevelError
		}
	}
	if rest, ok := strings.CutPrefix(r.Message, failedHandshake); ok {
		from, reason, _ := strings.Cut(rest, ": ")
		h.refused.Note(refusal.TLS, from, reason)
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}
