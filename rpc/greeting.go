package rpc

import (
	"io"
	"net/http"
)

const greeting = `This is a node of Keyquorum, which issues, verifies and revokes tokens.

It has no web pages. For those, run this on your own machine:

    keyquorum console

Programs send POST requests to paths such as /keyquorum.v1.TokenService/Verify.
`

// greet answers a browser. Anybody can ask, so it says nothing about this node or its cluster.
func greet(w http.ResponseWriter) {
	w.Header().Del("Keyquorum-Cluster")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, greeting) // it fails if the caller has gone
}
