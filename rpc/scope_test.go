package rpc

import (
	"errors"
	"path"
	"slices"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestLimitsApplyToRequestsWithoutAUser(t *testing.T) {
	unrestricted := []string{
		"Verify", "VerifyBatch", "Follow", "Alive", "Members", "Next", "NextForLogin", "Screen", "AwaitEnds", "Challenge",
		"Stream", // its calls have scopes
	}
	for name, p := range procedures {
		scope, method := p.scope, p.Method
		if scope == nil {
			continue // TestEachRPCHasItsRules reports it
		}
		kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		req := kind.New().Interface()
		switch req := req.(type) {
		case *v1.RefreshRequest:
			req.RefreshToken = RefreshTokenOf("bob")
		case *v1.RefreshBoundRequest:
			req.Token = RefreshTokenOf("bob")
		case *v1.RegisterRequest:
			req.Proof = softkey.New().Registration("kqc_" + RefreshTokenOf("bob")[4:])
		}
		if err := scope(&fsm.Limits{}, req); err != nil {
			t.Errorf("%s without limits: %v", name, err)
		}
		err = scope(&fsm.Limits{Users: []string{"ada"}}, req)
		if errors.Is(err, fault.ErrPermissionDenied) == (slices.Contains(unrestricted, path.Base(name)) && !isPeer(name)) {
			t.Errorf("%s with limits: %v", name, err)
		}
	}
}

func TestALimitOfAnAPITokenNamesItsField(t *testing.T) {
	err := wireError(allowUser(&fsm.Limits{Users: []string{"ada"}}, "bob"))
	if err.Code() != connect.CodePermissionDenied || len(err.Details()) != 1 {
		t.Fatalf("%v, with %d details", err, len(err.Details()))
	}
	detail, _ := err.Details()[0].Value()
	if violation, _ := detail.(*v1.FieldViolation); violation.GetField() != "user" {
		t.Errorf("the detail is %v", detail)
	}
}

// RefreshTokenOf returns a refresh token of a user, under some secret.
func RefreshTokenOf(user string) string {
	key, err := secret.Own(make([]byte, secret.KeySize))
	if err != nil {
		panic(err)
	}
	return token.Refresh{User: user, Session: "phone", SecretID: fsm.KeyID{Revision: 1}.String(), Number: 1}.Sign(key)
}
