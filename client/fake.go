package client

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/secret"
)

// FakeUser returns a user for unit tests of handlers, without a cluster: pass it to NewContext. The arguments are those
// of Issue. Claims and AllClaims work, with the registered claims sub, sid, iat, nbf and exp. The user has no token and
// no session in any cluster, so Renew and Logout refuse it. With WithRefresh, the user has just logged in. To test
// other cases, set LoggedInAt, Bound or InGrace in the result.
func FakeUser(user string, claims any, options ...IssueOption) (*Verified, error) {
	req, _, err := newIssueRequest("", claims, options, nil)
	if err != nil {
		return nil, wrapError("FakeUser", err)
	}
	all := req.GetClaims().AsMap()
	for name := range all {
		if slices.Contains(registered, strings.ToLower(name)) {
			return nil, invalidArgument("claims."+name, "is set by Keyquorum")
		}
	}
	now := time.Now().UTC().Truncate(time.Second)
	expires := now.Add(cmp.Or(req.GetTtl().AsDuration(), 15*time.Minute))
	all["sub"], all["iat"], all["nbf"], all["exp"] = user, now.Unix(), now.Unix(), expires.Unix()
	if req.GetSession() != "" {
		all["sid"] = req.GetSession()
	}
	text, err := json.Marshal(all)
	if err != nil {
		return nil, err
	}
	token := secret.NewRef("." + base64.RawURLEncoding.EncodeToString(text) + ".")
	v := &Verified{User: user, Session: req.GetSession(), IssuedAt: now, ExpiresAt: expires, token: token}
	if login := asLogin(req); login != nil {
		v.LoggedInAt, v.Bound = now, login.GetDpopJkt() != ""
	}
	return v, nil
}
