package rpc

import (
	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// unwrap removes "Bearer ", quotes and white space from around the tokens and ids that the cluster made.
//
// Names of users and sessions stay as they are, as such characters can be part of them. So does a token to verify:
// callers cache, compare and pass on the text that was called valid, so a token must have only one valid spelling.
func unwrap(msg any) {
	var field *string
	switch req := msg.(type) {
	case *v1.RevokeRequest:
		field = req.Token
	case *v1.RefreshRequest:
		field = &req.RefreshToken
	case *v1.IssueRequest:
		field = req.RenewsKeyId
	case *v1.RevokeAPITokenRequest:
		field = &req.Id
	case *v1.SessionServiceListRequest:
		field = &req.PageToken
	}
	if field == nil {
		return
	}
	if bare := secret.Unwrap(*field); bare != "" { // an empty field has another meaning
		*field = bare
	}
}
