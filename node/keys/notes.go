package keys

import (
	"fmt"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxCookie is the browsers' limit on a cookie's name and value together, in bytes.
	maxCookie = 4096
	// cookieName is the room left for the name, which a node does not know.
	cookieName = 32
)

// warnings returns the problems that a new token may cause.
func warnings(signed string) []string {
	if len(signed)+cookieName <= maxCookie {
		return nil
	}
	return []string{fmt.Sprintf("the token has %d bytes, and browsers silently drop a cookie whose name and value "+
		"exceed %d: shorten the claims, or send the token in the Authorization header", len(signed), maxCookie)}
}

// whyNotAToken says why the cluster did not recognize a text as a token of its own. It does not quote the text.
func whyNotAToken(raw string) string {
	if _, _, ok := identity.ParseAPIToken(raw); ok {
		return `this is an API token, and it was not revoked: use "keyquorum api-token revoke"`
	}
	if token.ClaimedSubject(raw) == "" {
		return "the token is malformed: send the whole token as Issue returned it, and nothing else"
	}
	return "the token's signature is wrong: send the token as Issue returned it"
}

// refuseCredential returns an error for an API token or a refresh token in place of a user. Revoking that user would
// leave the token valid, and write it to the audit log. A user who really has such a name can still be logged out.
func refuseCredential(user string, view *fsm.View) error {
	id, _, api := identity.ParseAPIToken(secret.Unwrap(user))
	_, refresh := token.ParseRefresh(secret.Unwrap(user))
	if !api && !refresh || len(view.Sessions(user)) > 0 {
		return nil
	}
	if refresh {
		return fault.Invalid("user", "is a refresh token, and was not revoked: send it as the token to revoke")
	}
	return fault.Invalid("user", `is an API token, and was not revoked: use "keyquorum api-token revoke `+id+`"`)
}

// whyNoneEnded says why a committed revocation found no session in view.
func whyNoneEnded(req *v1.RevokeRequest, view *fsm.View) string {
	const spelling = " (case, spaces and quotes count)"
	switch {
	case token.IsRefresh(req.GetToken()):
		return "the refresh token's session has already ended, or is in another cluster"
	case req.Token != nil:
		return "no session has the token's key: the session has already ended, the token is from another cluster, " +
			"or the key was rotated; in that case, revoke the newest token, or name the user and the session"
	case req.Session == nil && !req.GetUnnamed(), len(view.Sessions(req.GetUser())) == 0:
		return "the user has no sessions: they have already ended, or the name is spelled differently" + spelling
	case req.GetUnnamed():
		return "the user has only named sessions: name one, or only the user to end them all"
	}
	return "the user has only other sessions: this one has already ended, or is spelled differently" + spelling
}
