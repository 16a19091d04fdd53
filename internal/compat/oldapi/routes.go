// Package oldapi translates between the API of release 0.0.1 and today's. It only converts names and messages: the node
// authorizes, limits, validates and audits the translated request like any other.
package oldapi

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi/oldpb"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	today "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// Decoder reads a request's body into a message.
type Decoder = func(body []byte, into proto.Message) error

// Route is the path of an RPC that only 0.0.1 had.
type Route string

const keyDelete Route = "/keyquorum.v1.KeyService/Delete"

// Routes has the procedure that serves each old route.
var Routes = map[Route]string{
	keyDelete:                         today.TokenServiceRevokeProcedure,
	"/keyquorum.v1.KeyService/Revoke": today.TokenServiceRevokeProcedure,
	"/keyquorum.v1.KeyService/Rotate": today.SessionServiceRotateProcedure,
	"/keyquorum.v1.KeyService/Get":    today.TokenServiceSessionsProcedure,
	"/keyquorum.v1.KeyService/List":   today.SessionServiceListProcedure,

	"/keyquorum.v1.AccessService/CreateToken": today.AccessServiceCreateAPITokenProcedure,
	"/keyquorum.v1.AccessService/ListTokens":  today.AccessServiceListAPITokensProcedure,
	"/keyquorum.v1.AccessService/RevokeToken": today.AccessServiceRevokeAPITokenProcedure,

	"/keyquorum.v1.ClusterService/GetSettings":     today.SettingsServiceGetSettingsProcedure,
	"/keyquorum.v1.ClusterService/UpdateSettings":  today.SettingsServiceUpdateSettingsProcedure,
	"/keyquorum.v1.ClusterService/KeyringStatus":   today.KeyringServiceKeyringStatusProcedure,
	"/keyquorum.v1.ClusterService/RetireMasterKey": today.KeyringServiceRetireMasterKeyProcedure,
}

// Explanations of what has no equivalent today.
const (
	NoExpectedKey  = "is no longer supported: leave it out. A revocation can be repeated safely" + seeDocs
	NoRetiringKeys = "is no longer supported: leave it out. A session has at most one old key" + seeDocs

	seeDocs = " (see docs/operating/porting.md)"
)

// Request decodes the body of an old route's request into today's request.
func (Route) Request(decode Decoder, body []byte, into proto.Message) (err error) {
	switch req := into.(type) {
	case *v1.RotateRequest:
		req.User, err = subject(decode, body)
	case *v1.RevokeRequest:
		req.User, err = subject(decode, body)
	case *v1.SessionsRequest:
		req.User, err = subject(decode, body)
	case *v1.CreateAPITokenRequest:
		err = decode(body, req)
		req.Roles = WithRevoker(req.GetRoles(), v1.APIToken_ISSUER, v1.APIToken_REVOKER)
		if req.GetTtl() == nil {
			req.NeverExpires = true
		}
	default:
		err = decode(body, into)
	}
	return err
}

// WithRevoker returns today's roles for those of 0.0.1, where an issuer could also revoke and rotate.
func WithRevoker[Role comparable](roles []Role, issuer, revoker Role) []Role {
	if slices.Contains(roles, issuer) && !slices.Contains(roles, revoker) {
		return append(slices.Clip(roles), revoker)
	}
	return roles
}

func subject(decode Decoder, body []byte) (string, error) {
	var old oldpb.SubjectRequest
	if err := decode(body, &old); err != nil {
		return "", err
	}
	if old.GetExpectedKeyId() != "" {
		return "", fault.Invalid("expectedKeyId", NoExpectedKey)
	}
	return old.GetSubject(), checkSubject(old.GetSubject())
}

// Response converts today's response to the route's. Other messages, such as gRPC's status, stay as they are.
func (r Route) Response(m proto.Message) proto.Message {
	switch res := m.(type) {
	case *v1.RevokeResponse:
		if r == keyDelete {
			return &oldpb.DeleteResponse{Revision: res.GetRevision(), Finality: res.GetFinality()}
		}
		// A revocation no longer creates a key, but the old client treats an empty id as a failure.
		return &oldpb.RevokeResponse{KeyId: "none", Revision: res.GetRevision(), Finality: res.GetFinality()}
	case *v1.SessionsResponse:
		return &oldpb.GetResponse{Keys: Keys(res.GetSessions()...), Revision: res.GetRevision()}
	case *v1.SessionServiceListResponse:
		return Subjects(res)
	}
	return m
}

// ErrNoKeys is the result of asking for the keys of a subject without sessions.
var ErrNoKeys = errors.New("the subject has no keys")

// NotFound is an interceptor for the old routes, where an empty list of keys was an error.
func NotFound(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		res, err := next(ctx, req)
		if err != nil {
			return nil, err
		}
		if list, ok := res.Any().(*v1.SessionsResponse); ok && len(list.GetSessions()) == 0 {
			return nil, connect.NewError(connect.CodeNotFound, ErrNoKeys)
		}
		return res, nil
	}
}
