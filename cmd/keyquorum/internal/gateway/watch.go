package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

// heartbeat is how often a watch writes a comment, so that both sides notice a dead connection and proxies keep it.
const heartbeat = 15 * time.Second

// The events of a watch. Each but the first ends the response.
const (
	eventWatching    = "watching"
	eventEnded       = "ended"
	eventUnavailable = "unavailable"
	eventShutdown    = "shutdown"
)

// serveWatch responds with server-sent events until the session of the request's access token ends.
func (g *Gateway) serveWatch(w http.ResponseWriter, r *http.Request) {
	if isPreflight(r.Method, r.Header) {
		g.serveCORS(w, r)
		return
	}
	g.allowOrigin(w, r)
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "use GET", http.StatusMethodNotAllowed)
		return
	}
	kq, ok := g.requestedClient(w, r, r.URL.Query())
	if !ok {
		return
	}
	limited, cancel := g.withTimeout(r.Context())
	defer cancel()
	question := r.Clone(limited)
	dropRefreshCookies(question) // callers keep the cookies of a handshake, and an old refresh token counts as reuse
	kq.Require(http.HandlerFunc(func(w http.ResponseWriter, verified *http.Request) {
		g.watch(w, r, kq, client.FromContext(verified.Context()))
	})).ServeHTTP(w, question)
}

func (g *Gateway) watch(w http.ResponseWriter, r *http.Request, kq *client.Client, v *client.Verified) {
	if err := g.watches.add(v.User); err != nil {
		g.log.warn(err.Error(), refusedMessage, "status", http.StatusTooManyRequests, "user", v.User, "error", err)
		w.Header().Set("Retry-After", "5")
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	defer g.watches.remove(v.User)
	session, cancel := kq.Watch(r.Context(), v)
	defer cancel()
	switch err := context.Cause(session); {
	case errors.Is(err, client.ErrInvalidToken):
		w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token"`)
		g.refuse(w, r, http.StatusUnauthorized, err)
	case err != nil:
		w.Header().Set("Retry-After", "1")
		g.refuse(w, r, http.StatusServiceUnavailable, err)
	default:
		if last := stream(session, w, g.watches.draining); last != "" {
			g.metrics.watchEnds.WithLabelValues(last).Inc()
		}
	}
}

// stream writes the response of a watch, and returns its last event; empty if the caller has left.
func stream(session context.Context, w http.ResponseWriter, draining <-chan struct{}) (last string) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no")
	ticker := time.NewTicker(heartbeat)
	defer ticker.Stop()
	for text := event(eventWatching); send(w, text) == nil && last == ""; text = event(last) {
		select {
		case <-ticker.C:
		case <-draining:
			last = eventShutdown
		case <-session.Done():
			switch err := context.Cause(session); {
			case errors.Is(err, client.ErrInvalidToken):
				last = eventEnded
			case errors.Is(err, context.Canceled) && !errors.Is(err, client.ErrUnavailable):
				return ""
			default:
				last = eventUnavailable
			}
		}
	}
	return last
}

// event encodes an event; without a name, a comment.
func event(name string) string {
	if name == "" {
		return ":\n\n"
	}
	return fmt.Sprintf("data: %s\n\n", name)
}

// send writes at once, and gives up on a caller that does not read.
func send(w http.ResponseWriter, text string) error {
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(2 * heartbeat)) // not every writer has deadlines
	if _, err := io.WriteString(w, text); err != nil {
		return err
	}
	return control.Flush()
}
