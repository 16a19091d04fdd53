package client

import (
	"errors"
	"net/http"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

var (
	// ErrInvalidToken means that a token is not valid, or its session has ended. The user has to log in again.
	ErrInvalidToken = errors.New("the token is not valid")
	// ErrUnavailable means that the cluster cannot answer now, or did not in time. The client has tried other nodes. Nobody knows whether
	// the token is valid: answer 503, and do not log the user out. A call that ends sessions may have ended them: try it again.
	ErrUnavailable = errors.New("the cluster cannot answer now")
)

// Error says why a call failed. Its text is for your log: it can contain the names of nodes, but no token. Use errors.Is to compare it with
// ErrInvalidToken and ErrUnavailable. If it is neither of them, an argument of the call is not valid, or this service lacks a right: the same
// call will fail again.
type Error struct {
	// Field names the argument that is not valid, as in "claims.age" or "ttl"; empty if none is to blame.
	Field string
	// RequestID is the id of the request in the log of the node that answered; empty if none did.
	RequestID string

	kind, cause error
}

// Error returns what failed, where and why, in one line.
func (e *Error) Error() string { return e.cause.Error() }

// Unwrap returns ErrInvalidToken or ErrUnavailable, if it is one, and the cause, such as context.DeadlineExceeded.
func (e *Error) Unwrap() []error {
	if e.kind == nil {
		return []error{e.cause}
	}
	return []error{e.kind, e.cause}
}

// HTTPStatus returns the status for a response after a call has returned err: 200 for nil, 401 for ErrInvalidToken, 503
// for ErrUnavailable, 400 for an invalid argument, and 500 for anything else. If the cluster refuses this service's own
// credentials, that is 500 and not 401: logging in again would not help the user.
func HTTPStatus(err error) int {
	e, ok := errors.AsType[*Error](err)
	switch {
	case err == nil:
		return http.StatusOK
	case errors.Is(err, ErrInvalidToken), errors.Is(err, errNoToken):
		return http.StatusUnauthorized
	case errors.Is(err, ErrUnavailable):
		return http.StatusServiceUnavailable
	case errors.Is(err, errUnclear), errors.Is(err, rpcclient.ErrInvalidArgument),
		ok && e.Field != "" && !errors.Is(err, rpcclient.ErrPermissionDenied):
		return http.StatusBadRequest
	}
	return http.StatusInternalServerError
}

// faults are the errors that stay until the caller, or an operator, changes something.
var faults = []error{
	rpcclient.ErrInvalidArgument, rpcclient.ErrNotFound, rpcclient.ErrFailedPrecondition, rpcclient.ErrUnauthenticated,
	rpcclient.ErrPermissionDenied, rpcclient.ErrUnimplemented,
}

// explained converts an error of the method op; nil stays nil.
func explained(op string, err error) error {
	cause, ok := errors.AsType[*rpcclient.Error](err)
	if !ok {
		return err
	}
	mine := *cause
	mine.Op = op
	e := &Error{Field: cause.Field, RequestID: cause.RequestID, kind: ErrUnavailable, cause: &mine}
	switch kind := cause.Kind(); {
	case errors.Is(kind, rpcclient.ErrConflict): // of a renewal, a refresh or an adoption
		e.kind = ErrInvalidToken
	case errors.Is(kind, rpcclient.ErrResourceExhausted) && cause.RetryAt.IsZero():
		e.kind = nil
	default:
		for _, fault := range faults {
			if errors.Is(kind, fault) {
				e.kind = nil
			}
		}
	}
	return e
}

// refused returns the error for an argument that cannot be sent.
func refused(field, why string) error {
	return &Error{Field: field, cause: errors.New(field + ": " + why)}
}
