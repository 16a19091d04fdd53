// Package oldnode keeps nodes that read only format 1 from carrying out a part of a request. They silently drop
// unknown fields in protobuf's encoding, such as a limit of an API token, but refuse them in JSON.
package oldnode

import (
	"errors"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// NeedsJSON reports whether a request has a field that such a node would drop.
func NeedsJSON(req proto.Message) bool {
	switch req := req.(type) {
	case *v1.IssueRequest:
		return req.GetLabel() != ""
	case *v1.CreateAPITokenRequest:
		return req.GetLimits().GetMaxSession() != nil
	case interface{ GetSettings() *v1.Settings }:
		s := req.GetSettings()
		return s != nil && (s.GetMaxSession() != nil || s.SessionsPerUser != nil || s.GetAdoptUntil() != nil)
	}
	return false
}

// Refused reports whether a node's error means that it does not know the request or a part of it. Nothing was done.
// Released nodes have no code for an unknown field or role, so their messages have to tell.
func Refused(req proto.Message, err error) bool {
	wire, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return false
	}
	if wire.Code() != connect.CodeInvalidArgument {
		file := req.ProtoReflect().Descriptor().ParentFile()
		return wire.Code() == connect.CodeUnimplemented &&
			(file == v1.File_keyquorum_v1_login_proto || file == v1.File_keyquorum_v1_watch_proto)
	}
	field, reason, _ := strings.Cut(wire.Message(), ": ")
	if create, ok := req.(*v1.CreateAPITokenRequest); ok && strings.HasPrefix(field, "roles[") {
		return slices.Contains(create.GetRoles(), v1.APIToken_REFRESHER) &&
			strings.Contains(reason, "VERIFIER") && !strings.Contains(reason, "REFRESHER") // it lists its roles
	}
	return NeedsJSON(req) && strings.HasPrefix(reason, "unknown field")
}
