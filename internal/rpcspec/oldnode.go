package rpcspec

import (
	"errors"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// NeedsJSON reports whether a request must be sent as JSON. In protobuf's encoding, an older node would silently drop
// a field that it does not know, such as a limit of an API token, and carry out the rest. In JSON, it refuses the request.
func (r *RPC) NeedsJSON(req proto.Message) bool { return r.HasNewField != nil && r.HasNewField(req) }

// TooOld reports whether a node's error means that it does not know the request or a part of it. Nothing was done.
// Released nodes have no error code for an unknown field or role, so this has to read their messages.
func (r *RPC) TooOld(req proto.Message, err error) bool {
	wire, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return false
	}
	if wire.Code() != connect.CodeInvalidArgument {
		return wire.Code() == connect.CodeUnimplemented && r.Format != 0
	}
	field, reason, _ := strings.Cut(wire.Message(), ": ")
	if create, ok := req.(*v1.CreateAPITokenRequest); ok && strings.HasPrefix(field, "roles[") {
		return slices.Contains(create.GetRoles(), v1.APIToken_REFRESHER) &&
			strings.Contains(reason, "VERIFIER") && !strings.Contains(reason, "REFRESHER") // it lists its roles
	}
	return r.NeedsJSON(req) && strings.HasPrefix(reason, "unknown field")
}

func hasLabel(req proto.Message) bool {
	issue, _ := req.(*v1.IssueRequest)
	return issue.GetLabel() != ""
}

func hasThumbprint(req proto.Message) bool {
	login, _ := req.(*v1.LoginRequest)
	return login != nil && login.DpopJkt != nil
}

func hasMaxSession(req proto.Message) bool {
	create, _ := req.(*v1.CreateAPITokenRequest)
	return create.GetLimits().GetMaxSession() != nil
}

// firstSettings has the field numbers of the settings that nodes of format 1 know. It never grows.
var firstSettings = []protoreflect.FieldNumber{1, 2, 3, 4, 5, 6, 8, 9, 10, 30, 31}

func hasNewSetting(req proto.Message) (found bool) {
	settings := req.(interface{ GetSettings() *v1.Settings }).GetSettings() //nolint:forcetypeassert // the row says so
	settings.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		found = !slices.Contains(firstSettings, f.Number())
		return !found
	})
	return found
}
