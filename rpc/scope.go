package rpc

import (
	"fmt"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// scope returns an error if a valid request exceeds the limits of the caller's API token. Only the node that the
// caller asks enforces them: it knows the API token, whose limits never change.
type scope func(l *fsm.Limits, msg any) error

// scoped adapts the scope of one kind of request, or of all that have the methods of Req.
func scoped[Req any](check func(*fsm.Limits, Req) error) scope {
	return func(l *fsm.Limits, msg any) error { return check(l, msg.(Req)) } //nolint:forcetypeassert // see checked
}

// anyLimits is the scope of procedures that limits do not restrict.
func anyLimits(*fsm.Limits, any) error { return nil }

// noLimits is the scope of procedures that concern the whole cluster: it refuses an API token that has limits.
func noLimits(l *fsm.Limits, _ any) error {
	if l.IsZero() {
		return nil
	}
	return fmt.Errorf("%w: this needs a certificate, or an API token without limits", fault.ErrPermissionDenied)
}

func limitUser(l *fsm.Limits, req interface{ GetUser() string }) error {
	return allowUser(l, req.GetUser())
}

func limitRevoke(l *fsm.Limits, req *v1.RevokeRequest) error {
	if req.Token == nil {
		return limitUser(l, req)
	}
	return allowToken(l, req.GetToken())
}

// allowToken trusts the user in a token that has not been verified yet: a forged or malformed token changes nothing.
func allowToken(l *fsm.Limits, raw string) error {
	if len(l.Users)+len(l.UserPrefixes) == 0 {
		return nil
	}
	if user := token.ClaimedSubject(raw); user != "" {
		return allowUser(l, user)
	}
	return nil
}

// limitIssue leaves max-session to the replicated state, which also takes its default from it.
func limitIssue(l *fsm.Limits, req issuance) error {
	if err := limitUser(l, req); err != nil {
		return err
	}
	if len(l.Audiences) > 0 && len(req.GetAudience()) == 0 {
		return beyondTokenLimit("audience", fmt.Sprintf("must be set, because the API token is limited to %q", l.Audiences))
	}
	for i, audience := range req.GetAudience() {
		if len(l.Audiences) > 0 && !slices.Contains(l.Audiences, audience) {
			return beyondTokenLimit(fmt.Sprintf("audience[%d]", i), fmt.Sprintf("the API token is limited to %q", l.Audiences))
		}
	}
	if l.MaxTTL != 0 && req.GetTtl().AsDuration() > l.MaxTTL {
		return beyondTokenLimit("ttl", fmt.Sprintf("must not be longer than %v, the max-ttl of the API token", l.MaxTTL))
	}
	return nil
}

// limitRefresh leaves the limits on audiences and lifetimes to the leader, which opens the session.
func limitRefresh(l *fsm.Limits, req *v1.RefreshRequest) error {
	return allowToken(l, req.GetRefreshToken())
}

func limitRefreshBound(l *fsm.Limits, req *v1.RefreshBoundRequest) error {
	if shown, ok := token.ParseAnyUse(req.GetToken()); ok {
		return allowUser(l, shown.User)
	}
	return nil // the service refuses it
}

func limitRegister(l *fsm.Limits, req *v1.RegisterRequest) error {
	proof, err := token.ParseProof(token.Registration, req.GetProof())
	if err != nil {
		return nil //nolint:nilerr // the service refuses it
	}
	return limitRefreshBound(l, &v1.RefreshBoundRequest{Token: proof.Challenge})
}

func limitSetClaims(l *fsm.Limits, req *v1.SetClaimsRequest) error {
	if len(l.Audiences) > 0 && !slices.Contains(l.Audiences, req.GetAudience()) {
		return beyondTokenLimit("audience", fmt.Sprintf("the API token is limited to %q", l.Audiences))
	}
	return limitUser(l, req)
}

func allowUser(l *fsm.Limits, user string) error {
	if len(l.Users)+len(l.UserPrefixes) == 0 || slices.Contains(l.Users, user) ||
		slices.ContainsFunc(l.UserPrefixes, func(prefix string) bool { return strings.HasPrefix(user, prefix) }) {
		return nil
	}
	return beyondTokenLimit("user", "the API token is limited to other users")
}

// beyondTokenLimit names a field, so that callers can tell one request's fault from a missing role.
func beyondTokenLimit(field, reason string) error {
	return fmt.Errorf("%w: %w; ask an operator for one with other limits",
		fault.ErrPermissionDenied, fault.Invalid(field, reason))
}
