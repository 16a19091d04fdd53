package rpcclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// The kinds of errors. errors.Is finds exactly one of them in an *Error.
var (
	// ErrUnavailable means that no node could answer now: none was reachable, or those that were have no leader, are behind, or do not
	// know the time. Nothing was changed, except that an Issue may have made a token that nobody has, and a key for it. The client has
	// retried already. Try again later.
	ErrUnavailable = errors.New("unavailable")
	// ErrDeadlineExceeded means that the call took too long. Nothing was changed, except by an Issue, as with ErrUnavailable. Try again,
	// or allow more time.
	ErrDeadlineExceeded = errors.New("out of time")
	// ErrOutcomeUnknown means that a write may have been made, or may still be made. Before you send it again, check with a
	// read.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrInvalidArgument means that the request is not valid; Error.Field names the field. The same request fails again.
	ErrInvalidArgument = errors.New("invalid argument")
	// ErrNotFound means that there is no such session, member or API token.
	ErrNotFound = errors.New("not found")
	// ErrConflict means that the request no longer fits the state. After an Issue with RenewsKeyId, the session has ended: the user has
	// to log in again.
	ErrConflict = errors.New("conflict")
	// ErrNoProof means that a session is bound to a device, and does not refresh without a proof. With it and the next
	// two, the session goes on.
	ErrNoProof = errors.New("no proof")
	// ErrStaleProof means that a proof's challenge is missing, old or used. Error.Challenge has a new one.
	ErrStaleProof = errors.New("stale proof")
	// ErrWrongProof means that a proof is malformed, or has the wrong key, signature, method or URL.
	ErrWrongProof = errors.New("wrong proof")
	// ErrResourceExhausted means that the request exceeds a limit. Error.RetryAt is when to try again, if that is known; the client has
	// waited until then if the call had enough time. Otherwise ask for less.
	ErrResourceExhausted = errors.New("limit reached")
	// ErrFailedPrecondition means that the state of the cluster does not allow this. An operator has to change it.
	ErrFailedPrecondition = errors.New("not possible now")
	// ErrUnauthenticated means that the service's own certificate or API token is missing, not valid or expired. It is not about a user's
	// token. Other nodes would answer the same.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrPermissionDenied means that the caller's roles, or the limits of its API token, do not allow this call. An operator has to grant it.
	ErrPermissionDenied = errors.New("permission denied")
	// ErrUnimplemented means that the address does not know the call: it is an older node, or no node. Check addresses and versions.
	ErrUnimplemented = errors.New("unimplemented")
	// ErrCanceled means that the caller canceled the call. Nothing was changed, except by an Issue, as with ErrUnavailable.
	ErrCanceled = errors.New("canceled")
	// ErrInternal means that a node failed unexpectedly, or that its answer is not valid. Look for Error.RequestID in the node's log, and
	// report it.
	ErrInternal = errors.New("internal error")
)

// Reason is why a token is not valid, as an error.
type Reason v1.VerifyResponse_Reason

// Error is part of error.
func (r Reason) Error() string { return v1.VerifyResponse_Reason(r).String() }

// requestIDHeader is a header of all answers of a node. It is also there if an error has no details.
const requestIDHeader = "Keyquorum-Request-Id"

// kinds maps codes to errors. All other codes are ErrInternal.
var kinds = map[connect.Code]error{
	connect.CodeCanceled:           ErrCanceled,
	connect.CodeInvalidArgument:    ErrInvalidArgument,
	connect.CodeOutOfRange:         ErrInvalidArgument,
	connect.CodeDeadlineExceeded:   ErrDeadlineExceeded,
	connect.CodeNotFound:           ErrNotFound,
	connect.CodeAborted:            ErrConflict,
	connect.CodePermissionDenied:   ErrPermissionDenied,
	connect.CodeResourceExhausted:  ErrResourceExhausted,
	connect.CodeFailedPrecondition: ErrFailedPrecondition,
	connect.CodeUnimplemented:      ErrUnimplemented,
	connect.CodeUnavailable:        ErrUnavailable,
	connect.CodeUnauthenticated:    ErrUnauthenticated,
}

var proofKinds = map[v1.ProofRequired_Reason]error{
	v1.ProofRequired_MISSING: ErrNoProof, v1.ProofRequired_STALE: ErrStaleProof, v1.ProofRequired_WRONG: ErrWrongProof,
}

// Error is the error of a call. It wraps one of the errors above and the cause, such as context.DeadlineExceeded or a *connect.Error.
type Error struct {
	// Op is the name of the client's method.
	Op string
	// Node is the URL of the node that failed; empty if the request was not sent.
	Node string
	// Message says what is wrong.
	Message string
	// Field is the JSON path of the field that is not valid, with ErrInvalidArgument.
	Field string
	// RequestID identifies the request in the node's log; empty if no node answered.
	RequestID string
	// RetryAt is when the same request can succeed; zero if unknown.
	RetryAt time.Time
	// Challenge is for the device to sign, with ErrStaleProof.
	Challenge string
	// Others has the errors of the other attempts, in order and without duplicates.
	Others []*Error

	kind  error
	cause error
	// reason is the node's reason for ErrUnavailable.
	reason v1.Unavailable_Reason
	// manyWaiting means that the node is busy only for calls that have to wait for finality.
	manyWaiting bool
	// unsent means that no node got the request.
	unsent bool
	// tooOld means that the node lacks a feature. It can still serve other requests.
	tooOld bool
}

// Kind returns the kind of the error, such as ErrUnavailable.
func (e *Error) Kind() error { return e.kind }

// Reason returns why a node was unavailable, if it said so.
func (e *Error) Reason() v1.Unavailable_Reason { return e.reason }

// Unwrap returns the kind and the cause.
func (e *Error) Unwrap() []error {
	if e.cause == nil {
		return []error{e.kind}
	}
	return []error{e.kind, e.cause}
}

// Error returns what failed, where and why, in one line.
func (e *Error) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s: %s", e.Op, e.kind, e.Message)
	switch {
	case e.Node != "" && e.RequestID != "":
		fmt.Fprintf(&b, " (%s, request %s)", e.Node, e.RequestID)
	case e.Node != "":
		fmt.Fprintf(&b, " (%s)", e.Node)
	}
	for _, other := range e.Others {
		fmt.Fprintf(&b, "; also tried: %s (%s)", other.Node, other.Message)
	}
	return b.String()
}

// IsFromElsewhere reports whether err is the answer of something other than a node, such as a load balancer whose nodes
// are down. Its kind then says nothing about the request.
func IsFromElsewhere(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.notFromNode()
}

// explain converts an error of a generated client.
func explain(op operation, n *node, req proto.Message, err error) *Error {
	e := &Error{Op: op.Name, Node: n.address, Message: describe(err), kind: ErrInternal, cause: err}
	if kind, ok := kinds[connect.CodeOf(err)]; ok {
		e.kind = kind
	}
	if wire, ok := errors.AsType[*connect.Error](err); ok {
		e.RequestID = wire.Meta().Get(requestIDHeader)
		for _, d := range wire.Details() {
			e.addDetail(d)
		}
	}
	if e.tooOld = op.TooOld(req, err); e.tooOld {
		e.Message = `this feature is unknown at this address: update all nodes, then run "keyquorum upgrade"`
		if e.kind == ErrInvalidArgument {
			e.kind = ErrFailedPrecondition
		}
	}
	return e
}

// invalid returns the error for a request that cannot be sent.
func invalid(op, field, message string) *Error {
	return &Error{Op: op, Field: field, Message: field + ": " + message, kind: ErrInvalidArgument, unsent: true}
}

// addDetail reads one detail. It ignores details that it does not know.
func (e *Error) addDetail(d *connect.ErrorDetail) {
	m, err := d.Value()
	if err != nil {
		return
	}
	switch m := m.(type) {
	case *v1.RequestInfo:
		e.RequestID = m.GetRequestId()
	case *v1.FieldViolation:
		e.Field = m.GetField()
	case *v1.OutcomeUnknown:
		e.kind = ErrOutcomeUnknown
	case *v1.Unavailable:
		e.reason, e.manyWaiting = m.GetReason(), m.GetWaiting()
	case *v1.ProofRequired:
		e.kind, e.Challenge = cmp.Or(proofKinds[m.GetReason()], ErrWrongProof), m.GetChallenge()
	case *v1.RetryAt:
		if m.GetTime().IsValid() {
			e.RetryAt = m.GetTime().AsTime()
		}
	}
}

// describe returns the most useful message: that of the node, or that of the network.
func describe(err error) string {
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err
	}
	var wire *connect.Error
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "no answer in time"
	case errors.Is(err, context.Canceled):
		return "canceled by the caller"
	case errors.As(err, &wire):
		return wire.Message()
	}
	return err.Error()
}
