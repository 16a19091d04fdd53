package rpc_test

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// mapping has the error that a caller gets for each failure of a node.
var mapping = []struct {
	name string
	err  error
	code connect.Code
	// message is the beginning of the message. If empty, it is the error's own text.
	message string
	field   string
	unknown bool
	retryAt bool
}{
	{name: "ErrAhead", err: fault.ErrAhead, code: connect.CodeUnavailable},
	{name: "ErrNotLeader", err: fault.ErrNotLeader, code: connect.CodeUnavailable},
	{name: "ErrCutOff", err: fault.ErrCutOff, code: connect.CodeUnavailable},
	{name: "ErrNoLeader", err: fault.ErrNoLeader, code: connect.CodeUnavailable},
	{name: "ErrTimeUnknown", err: fault.ErrTimeUnknown, code: connect.CodeUnavailable},
	{name: "ErrBehind", err: fault.ErrBehind, code: connect.CodeUnavailable},
	{name: "ErrStale", err: fault.ErrStale, code: connect.CodeUnavailable},
	{name: "ErrClockOff", err: fault.ErrClockOff, code: connect.CodeUnavailable},
	{name: "ErrNotFounded", err: fault.ErrNotFounded, code: connect.CodeUnavailable},
	{name: "ErrOverloaded", err: fault.ErrOverloaded, code: connect.CodeUnavailable},
	{name: "ErrDiskSpace", err: fault.ErrDiskSpace, code: connect.CodeUnavailable},
	{name: "ErrAudit", err: fault.ErrAudit, code: connect.CodeUnavailable},
	{name: "ErrShuttingDown", err: fault.ErrShuttingDown, code: connect.CodeUnavailable},
	{name: "ErrFormat", err: fault.ErrFormat, code: connect.CodeFailedPrecondition},
	{name: "ErrHalted", err: fault.ErrHalted, code: connect.CodeUnavailable},
	{name: "ErrDiverged", err: fault.ErrDiverged, code: connect.CodeUnavailable},
	{name: "ErrOutcomeUnknown", err: fault.ErrOutcomeUnknown, code: connect.CodeUnknown, unknown: true},
	{name: "ErrNoSuchMember", err: fault.ErrNoSuchMember, code: connect.CodeNotFound},
	{name: "ErrNotHandedOver", err: fault.ErrNotHandedOver, code: connect.CodeUnavailable},
	{name: "ErrNotVoter", err: fault.ErrNotVoter, code: connect.CodeInvalidArgument, message: "node: ", field: "node"},
	{name: "ErrChallenge", err: fault.ErrChallenge, code: connect.CodeUnavailable},
	{name: "ErrRemoved", err: fault.ErrRemoved, code: connect.CodeUnavailable},
	{name: "ErrDuplicate", err: fault.ErrDuplicate, code: connect.CodeUnavailable},
	{name: "ErrQuorumAtRisk", err: fault.ErrQuorumAtRisk, code: connect.CodeUnavailable},
	{name: "ErrManyWaiting", err: fault.ErrManyWaiting, code: connect.CodeUnavailable},
	{name: "ErrLastVoter", err: fault.ErrLastVoter, code: connect.CodeInvalidArgument, message: "node: ", field: "node"},
	{name: "ErrUnauthenticated", err: fault.ErrUnauthenticated, code: connect.CodeUnauthenticated},
	{name: "ErrPermissionDenied", err: fault.ErrPermissionDenied, code: connect.CodePermissionDenied},
	{name: "ErrMasterKey", err: fmt.Errorf("%w: %w", fault.ErrMasterKey, fault.ErrKeyring), code: connect.CodeUnavailable},
	{name: "ErrKeyring", err: fault.ErrKeyring, code: connect.CodePermissionDenied},
	{name: "Invalid", err: fault.Invalid("claims.sub", "is reserved"), code: connect.CodeInvalidArgument, message: "claims.sub: is reserved", field: "claims.sub"},

	{name: "CodeInvalid", err: &fsm.Refusal{Code: fsm.CodeInvalid, Field: "ttl", Message: "is over the bound"}, code: connect.CodeInvalidArgument, message: "ttl: is over the bound", field: "ttl"},
	{name: "CodeUnknownSession", err: &fsm.Refusal{Code: fsm.CodeUnknownSession, Message: "no such session"}, code: connect.CodeNotFound},
	{name: "CodeSessionEnded", err: &fsm.Refusal{Code: fsm.CodeSessionEnded, Field: "renewsKeyId", Message: "the session has ended"}, code: connect.CodeAborted, field: "renewsKeyId"},
	{name: "CodeNeedCandidate", err: &fsm.Refusal{Code: fsm.CodeNeedCandidate, Message: "needs a key"}, code: connect.CodeInternal, message: "internal error"},
	{name: "CodeTooManyKeys", err: &fsm.Refusal{Code: fsm.CodeTooManyKeys, Message: "too many", RetryAt: retryTime}, code: connect.CodeResourceExhausted, retryAt: true},
	{name: "CodeTimeMoved", err: &fsm.Refusal{Code: fsm.CodeTimeMoved, Message: "set already"}, code: connect.CodeAborted},
	{name: "CodeNeedTime", err: &fsm.Refusal{Code: fsm.CodeNeedTime, Message: "no time"}, code: connect.CodeUnavailable},
	{name: "CodeFounded", err: &fsm.Refusal{Code: fsm.CodeFounded, Message: "founded already"}, code: connect.CodeAborted},
	{name: "CodeNotFounded", err: &fsm.Refusal{Code: fsm.CodeNotFounded, Message: "not founded"}, code: connect.CodeUnavailable},
	{name: "CodeAPITokenExists", err: &fsm.Refusal{Code: fsm.CodeAPITokenExists, Message: "is taken"}, code: connect.CodeAborted},
	{name: "CodeTooManyAPITokens", err: &fsm.Refusal{Code: fsm.CodeTooManyAPITokens, Message: "too many"}, code: connect.CodeResourceExhausted},
	{name: "CodeUnknownAPIToken", err: &fsm.Refusal{Code: fsm.CodeUnknownAPIToken, Message: "there is none"}, code: connect.CodeNotFound},
	{name: "CodeUnknownCaller", err: &fsm.Refusal{Code: fsm.CodeUnknownCaller, Message: "was revoked"}, code: connect.CodeUnauthenticated},
	{name: "CodeRemovedMember", err: &fsm.Refusal{Code: fsm.CodeRemovedMember, Message: "was removed"}, code: connect.CodeNotFound},
	{name: "CodeUnknownMember", err: &fsm.Refusal{Code: fsm.CodeUnknownMember, Message: "no such member"}, code: connect.CodeNotFound},

	{name: "CodeMasterKeyRetired", err: &fsm.Refusal{Code: fsm.CodeMasterKeyRetired, Message: "is retired"}, code: connect.CodeInternal, message: "internal error"},
	{name: "CodeMasterKeyInUse", err: &fsm.Refusal{Code: fsm.CodeMasterKeyInUse, Field: "masterKey", Message: "still seals 3"}, code: connect.CodeInvalidArgument, message: "masterKey: still seals 3", field: "masterKey"},
	{name: "CodeMasterKeyUsed", err: &fsm.Refusal{Code: fsm.CodeMasterKeyUsed, Message: "was in use"}, code: connect.CodeAborted},
	{name: "CodeMasterKeyLacking", err: &fsm.Refusal{Code: fsm.CodeMasterKeyLacking, Message: "n2 lacks it"}, code: connect.CodeUnavailable},
	{
		name: "CodeRefreshOnly", err: &fsm.Refusal{Code: fsm.CodeRefreshOnly, Message: "no"},
		code: connect.CodeFailedPrecondition,
	},
	{
		name: "CodeSessionBegun", err: &fsm.Refusal{Code: fsm.CodeSessionBegun, Message: "no"},
		code: connect.CodeUnavailable,
	},
	{name: "CodeRegistration", err: &fsm.Refusal{Code: fsm.CodeRegistration, Message: "no"}, code: connect.CodeAborted},
	{name: "CodeNoProof", err: &fsm.Refusal{Code: fsm.CodeNoProof, Message: "no"}, code: connect.CodeAborted},
	{name: "CodeStaleProof", err: &fsm.Refusal{Code: fsm.CodeStaleProof, Message: "no"}, code: connect.CodeAborted},
	{
		name: "CodeNewerSession", err: &fsm.Refusal{Code: fsm.CodeNewerSession, Message: "no"},
		code: connect.CodeAborted,
	},
	{
		name: "CodeAdoption", err: &fsm.Refusal{Code: fsm.CodeAdoption, Message: "no"},
		code: connect.CodeFailedPrecondition,
	},
	{
		name: "CodeCallerLimit", err: &fsm.Refusal{Code: fsm.CodeCallerLimit, Message: "no"},
		code: connect.CodePermissionDenied,
	},
	{name: "CodeFormat", err: &fsm.Refusal{Code: fsm.CodeFormat, Message: "n2"}, code: connect.CodeFailedPrecondition},
	{name: "deadline", err: context.DeadlineExceeded, code: connect.CodeDeadlineExceeded, message: "the request took longer than its timeout"},
	{name: "canceled", err: context.Canceled, code: connect.CodeCanceled, message: "the caller canceled the request"},
	{name: "anything else", err: errors.New("disk on fire"), code: connect.CodeInternal, message: "internal error"},

	{
		name: "a write that was proposed when its time ran out",
		err:  fmt.Errorf("%w: %w", context.DeadlineExceeded, fault.ErrOutcomeUnknown), code: connect.CodeUnknown, unknown: true,
	},
	{
		name: "a write that lost its leader on the way",
		err:  fmt.Errorf("%w: %w", fault.ErrOutcomeUnknown, connect.NewError(connect.CodeUnavailable, fault.ErrNoLeader)),
		code: connect.CodeUnknown, unknown: true,
	},
	{
		name: "no leader until the time ran out",
		err:  fmt.Errorf("%w: %w", fault.ErrNoLeader, context.DeadlineExceeded), code: connect.CodeUnavailable,
	},
}

// reasonsOf has the failures that tell a caller why the node is unavailable.
var reasonsOf = map[string]v1.Unavailable_Reason{
	"ErrAhead": v1.Unavailable_TOKEN_AHEAD, "ErrNotLeader": v1.Unavailable_NO_LEADER, "ErrNoLeader": v1.Unavailable_NO_LEADER,
	"no leader until the time ran out": v1.Unavailable_NO_LEADER, "ErrCutOff": v1.Unavailable_CUT_OFF, "ErrStale": v1.Unavailable_CUT_OFF,
	"ErrTimeUnknown": v1.Unavailable_BUSY, "ErrBehind": v1.Unavailable_BUSY, "ErrOverloaded": v1.Unavailable_BUSY, "ErrShuttingDown": v1.Unavailable_BUSY,
	"ErrManyWaiting": v1.Unavailable_BUSY,
}

var retryTime = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func TestEveryFailureHasItsCode(t *testing.T) {
	s := serve(t, nil)
	client := keyquorumv1connect.NewTokenServiceClient(s.http, s.url)
	for _, c := range mapping {
		t.Run(c.name, func(t *testing.T) {
			s.node.fail = fmt.Errorf("revoke: %w", c.err)
			if c.message == "" {
				c.message = "revoke: "
				if _, plain := errors.AsType[*fsm.Refusal](c.err); plain {
					c.message = c.err.Error()
				}
			}
			_, err := client.Revoke(t.Context(), &v1.RevokeRequest{User: "ada"})
			wire, ok := errors.AsType[*connect.Error](err)
			if !ok || wire.Code() != c.code || !strings.HasPrefix(wire.Message(), c.message) {
				t.Errorf("got %v, want %s: %s…", err, c.code, c.message)
			}
			violation, _ := detailOf[*v1.FieldViolation](t, err)
			if violation.GetField() != c.field {
				t.Errorf("names the field %q, want %q", violation.GetField(), c.field)
			}
			why, _ := detailOf[*v1.Unavailable](t, err)
			if why.GetReason() != reasonsOf[c.name] || why.GetWaiting() != (c.name == "ErrManyWaiting") {
				t.Errorf("unavailable because of %v, want %v", why, reasonsOf[c.name])
			}
			if _, open := detailOf[*v1.OutcomeUnknown](t, err); open != c.unknown {
				t.Errorf("outcome unknown: %v", open)
			}
			retry, _ := detailOf[*v1.RetryAt](t, err)
			if got := retry.GetTime().AsTime(); c.retryAt && !got.Equal(retryTime) {
				t.Errorf("retry at %s", got)
			}
			info, _ := detailOf[*v1.RequestInfo](t, err)
			if id := info.GetRequestId(); id == "" || id != wire.Meta().Get(rpc.RequestIDHeader) || !strings.Contains(s.logs.String(), id) {
				t.Errorf("the request id %q is not the header's, or not in the log", id)
			}
		})
	}
}

func TestAnInternalErrorIsOnlyInTheLog(t *testing.T) {
	s := serve(t, nil)
	s.node.fail = errors.New("disk on fire")
	got := s.post(t, revoke, `{"user":"ada"}`)
	if strings.Contains(got.body, "fire") {
		t.Errorf("the caller got: %s", got.body)
	}
	if !strings.Contains(s.logs.String(), "disk on fire") || !strings.Contains(s.logs.String(), `"level":"ERROR"`) {
		t.Errorf("the log does not have it: %s", s.logs)
	}
}

// The errors of the packages below are read from their source files, so a new one must be added to the mapping.
func TestTheMappingHasAllErrors(t *testing.T) {
	var known []string
	for _, c := range mapping {
		known = append(known, c.name)
	}
	names := append(declared(t, "../internal/fault/fault.go", "Err"), declared(t, "../fsm/refusal.go", "Code")...)
	if len(names) < 20 {
		t.Fatalf("found only %v", names)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			t.Errorf("%s is missing in the mapping", name)
		}
	}
}

// declared returns the names of the variables and constants in a file that have a prefix.
func declared(t *testing.T, path, prefix string) (names []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(file, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			return true
		}
		for _, name := range spec.Names {
			if strings.HasPrefix(name.Name, prefix) {
				names = append(names, name.Name)
			}
		}
		return true
	})
	return names
}

// A follower passes the leader's error on unchanged. Here, the follower fails with the error that its client got from the leader.
func TestAFollowerReturnsTheLeadersError(t *testing.T) {
	leader, follower := serve(t, nil), serve(t, nil)
	client := keyquorumv1connect.NewTokenServiceClient(leader.http, leader.url)
	for _, c := range mapping {
		t.Run(c.name, func(t *testing.T) {
			leader.node.fail = c.err
			ctx, info := connect.NewClientContext(t.Context())
			info.RequestHeader().Set(rpc.RequestIDHeader, "the-one-id")
			_, atLeader := client.Revoke(ctx, &v1.RevokeRequest{User: "ada"})
			follower.node.fail = fmt.Errorf("forward: %w", atLeader)

			ctx, info = connect.NewClientContext(t.Context())
			info.RequestHeader().Set(rpc.RequestIDHeader, "the-one-id")
			_, err := keyquorumv1connect.NewTokenServiceClient(follower.http, follower.url).Revoke(ctx, &v1.RevokeRequest{User: "ada"})
			want, _ := errors.AsType[*connect.Error](atLeader)
			got, ok := errors.AsType[*connect.Error](err)
			if !ok || got.Code() != want.Code() || got.Message() != want.Message() {
				t.Fatalf("got %v, want %v", err, atLeader)
			}
			if len(got.Details()) != len(want.Details()) {
				t.Fatalf("got details %v, want %v", got.Details(), want.Details())
			}
			for i, d := range want.Details() {
				was, _ := d.Value()
				is, _ := got.Details()[i].Value()
				if !proto.Equal(was, is) {
					t.Errorf("detail %d: got %v, want %v", i, is, was)
				}
			}
		})
	}
}
