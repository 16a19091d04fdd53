package client

import (
	"errors"
	"net/http"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

var (
	// ErrInvalidToken means that a token is not valid, or its session has ended. The user has to log in again.
	ErrInvalidToken = errors.New("the token is not valid")
	// ErrUnavailable means that no node answered in time, although the client tried several. The token may or may not be valid: respond
	// with 503, and do not log the user out. A call that ends sessions may have ended them: repeat it.
	ErrUnavailable = errors.New("the cluster cannot answer now")
)

// Error says why a call failed. Its text is for your log: it can contain the names of nodes, but no token. Use
// errors.Is to compare it with ErrInvalidToken and ErrUnavailable. If it is neither, an argument is invalid or this
// service lacks a role, and the same call will fail again.
type Error struct {
	// Field names the invalid argument, as in "claims.age" or "ttl"; empty if the error is not about one argument.
	Field string
	// RequestID is the id of the request in the log of the node that answered; empty if none did.
	RequestID string

	kind, cause error
}

// Error returns what failed, where and why, in one line.
func (e *Error) Error() string { return e.cause.Error() }

// Unwrap returns the error's kind, such as ErrInvalidToken or ErrUnavailable, and the cause, such as context.DeadlineExceeded.
func (e *Error) Unwrap() []error {
	if e.kind == nil {
		return []error{e.cause}
	}
	return []error{e.kind, e.cause}
}

// HTTPStatus returns the status for a response after a call has returned err: 200 for nil, 401 for ErrInvalidToken, 503
// for ErrUnavailable, 400 for an invalid argument or proof, and 500 for anything else. If the cluster refuses this
// service's own credentials, that is 500 and not 401: logging in again would not help the user.
func HTTPStatus(err error) int {
	e, ok := errors.AsType[*Error](err)
	switch {
	case err == nil:
		return http.StatusOK
	case errors.Is(err, ErrInvalidToken), errors.Is(err, errNoToken), errors.Is(err, ErrLoginNotRecent), errors.Is(err, ErrNotBound):
		return http.StatusUnauthorized
	case errors.Is(err, ErrUnavailable):
		return http.StatusServiceUnavailable
	case errors.Is(err, errAmbiguous), errors.Is(err, rpcclient.ErrInvalidArgument), isAboutProof(err),
		ok && e.Field != "" && !errors.Is(err, rpcclient.ErrPermissionDenied):
		return http.StatusBadRequest
	}
	return http.StatusInternalServerError
}

// permanentErrors are those that a retry cannot fix: the caller or an operator has to change something.
var permanentErrors = []error{
	rpcclient.ErrInvalidArgument, rpcclient.ErrNotFound, rpcclient.ErrFailedPrecondition, rpcclient.ErrUnauthenticated,
	rpcclient.ErrPermissionDenied, rpcclient.ErrUnimplemented,
}

// wrapError converts an error of rpcclient to an *Error of the method op; nil stays nil.
func wrapError(op string, err error) error {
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
	case errors.Is(kind, rpcclient.ErrNoProof):
		e.kind = errNoProof
	case errors.Is(kind, rpcclient.ErrWrongProof):
		e.kind = ErrProof
	case errors.Is(kind, rpcclient.ErrStaleProof):
		e.kind = &NonceError{Nonce: cause.Challenge}
	case errors.Is(kind, rpcclient.ErrResourceExhausted) && cause.RetryAt.IsZero():
		e.kind = nil
	default:
		for _, fault := range permanentErrors {
			if errors.Is(kind, fault) {
				e.kind = nil
			}
		}
	}
	return e
}

// invalidArgument returns the error for an argument that cannot be sent.
func invalidArgument(field, why string) error {
	return &Error{Field: field, cause: errors.New(field + ": " + why)}
}
