package rpc

import (
	"context"
	"net/http"
)

// Headers of the answers to Verify and VerifyBatch, for troubleshooting.
const (
	// NodeHeader has the name of the node that answered.
	NodeHeader = "Keyquorum-Node"
	// RevisionHeader has the revision of the state with which the tokens were verified.
	RevisionHeader = "Keyquorum-Revision"
	// StalenessHeader has the maximum age of that state, as in "0.25s". It is absent if the age is not known.
	StalenessHeader = "Keyquorum-Staleness"
)

// AnswerHeader returns the headers of the answer to the request with this context. A service can add its own.
func AnswerHeader(ctx context.Context) http.Header {
	if h := callOf(ctx).header; h != nil {
		return h
	}
	return make(http.Header) // nobody reads them
}

// HasAnswerHeader reports whether anyone can read AnswerHeader. A call on a stream has no headers.
func HasAnswerHeader(ctx context.Context) bool { return callOf(ctx).header != nil }

// WithAnswerHeader returns a context for a call that does not come over the network. The service puts its headers into h.
func WithAnswerHeader(ctx context.Context, h http.Header) context.Context {
	c := *callOf(ctx)
	c.header = h
	return context.WithValue(ctx, callKey{}, &c)
}
