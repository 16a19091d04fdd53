package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

// streamFor is within the server's WriteTimeout. The page then reconnects, which also refreshes its cookies.
const streamFor = 40 * time.Second

// loginOf identifies the session and the role that a page was made for.
func loginOf(me *client.Verified) string {
	return url.Values{"user": {me.User}, "session": {me.Session}, "role": {roleOf(me)}}.Encode()
}

// events is the stream that events.js listens to. It sends the browser's login, and "ended" once that is out of date.
func (a *app) events(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	me := client.FromContext(r.Context())
	if me == nil {
		sendEvent(w, "ended")
		return
	}
	ctx, stop := a.kq.Watch(r.Context(), me)
	defer stop()
	sendEvent(w, loginOf(me))
	select {
	case <-ctx.Done():
		if errors.Is(context.Cause(ctx), client.ErrInvalidToken) { // an outage is no logout
			sendEvent(w, "ended")
		}
	case <-time.After(streamFor):
	case <-a.stopping:
	}
}

func sendEvent(w http.ResponseWriter, data string) {
	fmt.Fprintf(w, "data: %s\n\n", data)
	_ = http.NewResponseController(w).Flush() // a broken connection cancels the request
}
