package rpc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var (
	errInternal = errors.New("internal error: see the node's log for this request id")
	errDeadline = errors.New("the request took longer than its timeout")
	errCanceled = errors.New("the caller canceled the request")
)

// failures maps the errors of a node to codes. The first row that matches with errors.Is applies.
var failures = []struct {
	errors []error
	code   connect.Code
	// field is the request's field that is at fault, if one is.
	field string
	// detail goes with the error, if there is one.
	detail proto.Message
}{
	// This comes first, so that no caller concludes that such a write was not made.
	{errors: []error{fault.ErrOutcomeUnknown}, code: connect.CodeUnknown, detail: &v1.OutcomeUnknown{}},
	{errors: []error{fault.ErrAhead}, code: connect.CodeUnavailable, detail: &v1.Unavailable{Reason: v1.Unavailable_TOKEN_AHEAD}},
	{errors: []error{fault.ErrCutOff, fault.ErrStale}, code: connect.CodeUnavailable, detail: &v1.Unavailable{Reason: v1.Unavailable_CUT_OFF}},
	{errors: []error{fault.ErrNotLeader, fault.ErrNoLeader}, code: connect.CodeUnavailable, detail: &v1.Unavailable{Reason: v1.Unavailable_NO_LEADER}},
	{errors: []error{fault.ErrManyWaiting}, code: connect.CodeUnavailable, detail: &v1.Unavailable{Reason: v1.Unavailable_BUSY, Waiting: true}},
	{
		errors: []error{fault.ErrTimeUnknown, fault.ErrBehind, fault.ErrShuttingDown, fault.ErrOverloaded},
		code:   connect.CodeUnavailable, detail: &v1.Unavailable{Reason: v1.Unavailable_BUSY},
	},
	{errors: []error{fault.ErrFormat}, code: connect.CodeFailedPrecondition},
	{errors: []error{fault.ErrNoSuchMember}, code: connect.CodeNotFound},
	{errors: []error{fault.ErrNotVoter, fault.ErrLastVoter}, code: connect.CodeInvalidArgument, field: "node"},
	{errors: []error{fault.ErrUnauthenticated}, code: connect.CodeUnauthenticated},
	{errors: []error{fault.ErrPermissionDenied}, code: connect.CodePermissionDenied},
	{
		errors: []error{
			fault.ErrClockOff, fault.ErrNotFounded, fault.ErrRemoved, fault.ErrDuplicate, fault.ErrAudit, fault.ErrHalted,
			fault.ErrDiverged, fault.ErrChallenge, fault.ErrQuorumAtRisk, fault.ErrNotHandedOver, fault.ErrMasterKey,
			fault.ErrDiskSpace,
		},
		code: connect.CodeUnavailable,
	},
	{errors: []error{fault.ErrKeyring}, code: connect.CodePermissionDenied},
}

// refusals maps the refusals of the replicated state to codes. fsm.CodeNeedCandidate and fsm.CodeMasterKeyRetired are not among
// them: the node proposes again by itself, so one that gets here is an internal error.
var refusals = map[fsm.Code]connect.Code{
	fsm.CodeInvalid:          connect.CodeInvalidArgument,
	fsm.CodeUnknownSession:   connect.CodeNotFound,
	fsm.CodeSessionEnded:     connect.CodeAborted,
	fsm.CodeTooManyKeys:      connect.CodeResourceExhausted,
	fsm.CodeNeedTime:         connect.CodeUnavailable,
	fsm.CodeTimeMoved:        connect.CodeAborted,
	fsm.CodeFounded:          connect.CodeAborted,
	fsm.CodeNotFounded:       connect.CodeUnavailable,
	fsm.CodeUnknownMember:    connect.CodeNotFound,
	fsm.CodeAPITokenExists:   connect.CodeAborted,
	fsm.CodeTooManyAPITokens: connect.CodeResourceExhausted,
	fsm.CodeUnknownAPIToken:  connect.CodeNotFound,
	fsm.CodeUnknownCaller:    connect.CodeUnauthenticated,
	fsm.CodeRemovedMember:    connect.CodeNotFound,

	fsm.CodeRefreshOnly:  connect.CodeFailedPrecondition,
	fsm.CodeSessionBegun: connect.CodeUnavailable,
	fsm.CodeAdoption:     connect.CodeFailedPrecondition,
	fsm.CodeNewerSession: connect.CodeAborted,
	fsm.CodeCallerLimit:  connect.CodePermissionDenied,
	fsm.CodeRegistration: connect.CodeAborted,
	fsm.CodeNoProof:      connect.CodeAborted,
	fsm.CodeStaleProof:   connect.CodeAborted,

	fsm.CodeMasterKeyInUse:   connect.CodeInvalidArgument,
	fsm.CodeMasterKeyUsed:    connect.CodeAborted,
	fsm.CodeMasterKeyLacking: connect.CodeUnavailable,
	fsm.CodeFormat:           connect.CodeFailedPrecondition,
}

// wireError returns the error that is sent to the caller for err, which must not be nil.
func wireError(err error) *connect.Error {
	for _, f := range failures {
		if slices.ContainsFunc(f.errors, func(e error) bool { return errors.Is(err, e) }) {
			out := fieldError(f.code, f.field, err.Error())
			if f.detail != nil {
				addDetail(out, f.detail)
			}
			if invalid, ok := errors.AsType[*fault.InvalidError](err); ok && f.code == connect.CodePermissionDenied {
				addDetail(out, &v1.FieldViolation{Field: invalid.Field, Description: invalid.Reason})
			}
			return out
		}
	}
	if refusal, ok := errors.AsType[*fsm.Refusal](err); ok {
		return refusalError(refusal)
	}
	if invalid, ok := errors.AsType[*fault.InvalidError](err); ok {
		return fieldError(connect.CodeInvalidArgument, invalid.Field, invalid.Reason)
	}
	if wire, ok := errors.AsType[*connect.Error](err); ok && wire != nil {
		return peerError(wire)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return connect.NewError(connect.CodeDeadlineExceeded, errDeadline)
	case errors.Is(err, context.Canceled):
		return connect.NewError(connect.CodeCanceled, errCanceled)
	}
	return connect.NewError(connect.CodeInternal, errInternal)
}

func refusalError(r *fsm.Refusal) *connect.Error {
	code, ok := refusals[r.Code]
	if !ok {
		return connect.NewError(connect.CodeInternal, errInternal)
	}
	out := fieldError(code, r.Field, r.Message)
	if !r.RetryAt.IsZero() {
		addDetail(out, &v1.RetryAt{Time: timestamppb.New(r.RetryAt)})
	}
	return out
}

// OverBudget returns the error for a session or a user that refreshes too often. It names the time when the budget is
// whole again. That is later than any client waits for a refresh, so none keeps the call open or takes it for overload.
func OverBudget(reason string) error {
	err := connect.NewError(connect.CodeResourceExhausted, errors.New(reason))
	addDetail(err, &v1.OverBudget{})
	addDetail(err, &v1.RetryAt{Time: timestamppb.New(time.Now().Add(time.Minute))})
	return err
}

// ProofRequired returns the error for a session that needs a good proof. Callers that do not know the detail take the
// token for invalid, which it is for them.
func ProofRequired(reason string, detail *v1.ProofRequired) error {
	field := "proof"
	if detail.GetReason() == v1.ProofRequired_MISSING {
		field = "refreshToken"
	}
	err := fieldError(connect.CodeAborted, field, reason)
	addDetail(err, detail)
	return err
}

// maxField is the longest path to a field in an error, in bytes. Names of claims can be long.
const maxField = 200

// fieldError makes an error whose message starts with the field, if there is one.
func fieldError(code connect.Code, field, reason string) *connect.Error {
	if field == "" {
		return connect.NewError(code, errors.New(reason))
	}
	if len(field) > maxField {
		field = strings.ToValidUTF8(field[:maxField], "") + "…"
	}
	out := connect.NewError(code, errors.New(field+": "+reason))
	addDetail(out, &v1.FieldViolation{Field: field, Description: reason})
	return out
}

// peerError returns the error of another node without its headers and request id.
func peerError(wire *connect.Error) *connect.Error {
	out := connect.NewError(wire.Code(), errors.New(wire.Message()))
	info := string((&v1.RequestInfo{}).ProtoReflect().Descriptor().FullName())
	for _, d := range wire.Details() {
		if d.Type() != info {
			out.AddDetail(d)
		}
	}
	return out
}

// withRequestInfo adds the request's id to an error.
func withRequestInfo(err *connect.Error, id string) *connect.Error {
	addDetail(err, &v1.RequestInfo{RequestId: id})
	return err
}

func addDetail(err *connect.Error, detail proto.Message) {
	d, failed := connect.NewErrorDetail(detail)
	if failed != nil {
		return // it has text that is not UTF-8; the message has the same text
	}
	err.AddDetail(d)
}
