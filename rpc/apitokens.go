package rpc

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// tokenRoles has the roles that an API token can have.
var tokenRoles = map[v1.APIToken_Role]identity.Role{
	v1.APIToken_VERIFIER:  identity.Verifier,
	v1.APIToken_ISSUER:    identity.Issuer,
	v1.APIToken_OPERATOR:  identity.Operator,
	v1.APIToken_AUDITOR:   identity.Auditor,
	v1.APIToken_REVOKER:   identity.Revoker,
	v1.APIToken_VIEWER:    identity.Viewer,
	v1.APIToken_REFRESHER: identity.Refresher,
}

// TokenRoles returns the roles in a valid request.
func TokenRoles(asked []v1.APIToken_Role) []identity.Role {
	var roles []identity.Role
	for _, r := range asked {
		roles = append(roles, tokenRoles[r])
	}
	return roles
}

// TokenLimits returns the limits in a valid request.
func TokenLimits(m *v1.APIToken_Limits) fsm.Limits {
	return fsm.Limits{
		Users: m.GetUsers(), UserPrefixes: m.GetUserPrefixes(), Audiences: m.GetAudiences(), MaxTTL: m.GetMaxTtl().AsDuration(),
		MaxSession: m.GetMaxSession().AsDuration(),
	}
}

func limitsMessage(l fsm.Limits) *v1.APIToken_Limits {
	if l.IsZero() {
		return nil
	}
	m := &v1.APIToken_Limits{Users: l.Users, UserPrefixes: l.UserPrefixes, Audiences: l.Audiences}
	if l.MaxTTL != 0 {
		m.MaxTtl = durationpb.New(l.MaxTTL)
	}
	if l.MaxSession != 0 {
		m.MaxSession = durationpb.New(l.MaxSession)
	}
	return m
}

// APITokenMessage returns the message for an API token. It has no secret.
func APITokenMessage(t fsm.APIToken) *v1.APIToken {
	m := &v1.APIToken{
		Id: t.ID, Name: t.Name, CreatedAt: stampOf(t.Created), ExpiresAt: stampOf(t.Expires), Creator: t.Creator, Limits: limitsMessage(t.Limits),
	}
	for api, role := range tokenRoles {
		if slices.Contains(t.Roles, string(role)) {
			m.Roles = append(m.Roles, api)
		}
	}
	slices.Sort(m.Roles)
	return m
}

func stampOf(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func checkCreateAPIToken(req *v1.CreateAPITokenRequest) error {
	if len(req.GetRoles()) == 0 {
		return fault.Invalid("roles", "must not be empty: say what the token may be used for")
	}
	for i, r := range req.GetRoles() {
		field := fmt.Sprintf("roles[%d]", i)
		if _, ok := tokenRoles[r]; !ok {
			return fault.Invalid(field, "must be VERIFIER, ISSUER, REFRESHER, REVOKER, VIEWER, OPERATOR or AUDITOR")
		}
		if slices.Contains(req.GetRoles()[:i], r) {
			return fault.Invalid(field, "is given twice")
		}
	}
	switch ttl := req.GetTtl(); {
	case (ttl != nil) == req.GetNeverExpires():
		return fault.Invalid("ttl", "say how long the token is valid, or else set neverExpires")
	case ttl.AsDuration() > fsm.MaxLifetime:
		return fault.Invalid("ttl", fmt.Sprintf("must not be longer than %.0f days, unless the token never expires", fsm.MaxLifetime.Hours()/24))
	}
	return cmp.Or(
		checkOptional("name", req.GetName()),
		checkDuration("ttl", req.GetTtl(), time.Millisecond),
		checkDuration("limits.maxTtl", req.GetLimits().GetMaxTtl(), time.Millisecond),
		checkDuration("limits.maxSession", req.GetLimits().GetMaxSession(), time.Second),
	)
}

func checkRevokeAPIToken(req *v1.RevokeAPITokenRequest) error {
	if !identity.IsAPITokenID(req.GetId()) {
		return fault.Invalid("id", `must be the id of an API token: the 16 letters and digits between "kq_" and the next "_"`)
	}
	return nil
}
