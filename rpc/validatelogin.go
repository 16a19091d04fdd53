package rpc

import (
	"cmp"
	"crypto/sha256"
	"time"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func checkLogin(req *v1.LoginRequest) error {
	return cmp.Or(
		checkNoToken(req.GetUser()),
		checkIssuance(req),
		checkOptional("session", req.GetSession()),
		checkDuration("idle", req.GetIdle(), time.Millisecond),
		checkDuration("max", req.GetMax(), time.Millisecond),
		checkLen("requestId", len(req.GetRequestId()), maxText),
		checkThumbprint(req),
	)
}

func checkThumbprint(req *v1.LoginRequest) error {
	switch _, ok := token.ParseThumbprint(req.GetDpopJkt()); {
	case req.DpopJkt == nil:
	case !ok:
		return fault.Invalid("dpopJkt", "must be the JWK SHA-256 thumbprint of the device's key: 43 characters of base64url")
	case req.GetOfferBinding():
		return fault.Invalid("offerBinding", "is for browsers, and dpopJkt for apps: set only one of them")
	}
	return nil
}

// Like checkRefresh, the next three let malformed tokens and proofs pass.

func checkRegister(req *v1.RegisterRequest) error { return checkPresent("proof", req.GetProof()) }

func checkChallenge(req *v1.ChallengeRequest) error { return checkPresent("token", req.GetToken()) }

func checkRefreshBound(req *v1.RefreshBoundRequest) error {
	return cmp.Or(
		checkPresent("token", req.GetToken()), checkPresent("proof", req.GetProof()), checkOptional("audience", req.GetAudience()),
	)
}

func checkPresent(field, value string) error {
	if value == "" {
		return fault.Invalid(field, "must not be empty: pass on what the device has sent")
	}
	return nil
}

// checkRefresh lets a malformed token pass: that is no mistake of the caller, and the service asks for a new login.
func checkRefresh(req *v1.RefreshRequest) error {
	if req.GetRefreshToken() == "" {
		return fault.Invalid("refreshToken", "must not be empty: send the newest one from Login or Refresh")
	}
	return checkOptional("audience", req.GetAudience())
}

func checkRevokeOthers(req *v1.RevokeOthersRequest) error {
	if req.KeepSession == nil {
		return fault.Invalid("keepSession", `must name the session to keep, or be "" for the unnamed one`)
	}
	return cmp.Or(checkNoToken(req.GetUser()), checkUser(req), checkOptional("keepSession", req.GetKeepSession()))
}

// checkSetClaims refuses an empty session and absent claims: a missing value must not change more than was meant.
func checkSetClaims(req *v1.SetClaimsRequest) error {
	switch {
	case req.Session != nil && req.GetSession() == "":
		return fault.Invalid("session", "must not be empty: leave it out to change all sessions of the user")
	case req.GetClaims() == nil:
		return fault.Invalid("claims", "must be present: send {} to remove all claims")
	}
	return cmp.Or(
		checkNoToken(req.GetUser()),
		checkUser(req),
		checkOptional("session", req.GetSession()),
		checkOptional("audience", req.GetAudience()),
		token.CheckClaims(req.GetClaims()),
	)
}

func checkAdopt(req *v1.AdoptRequest) error {
	switch {
	case len(req.GetLegacyHash()) != sha256.Size:
		return fault.Invalid("legacyHash", "must be a SHA-256 hash of 32 bytes (in JSON, as base64)")
	case !req.GetLegacyExpiresAt().IsValid():
		return fault.Invalid("legacyExpiresAt", "must be the time when the legacy token expires")
	}
	return cmp.Or(checkNoToken(req.GetUser()), checkIssuance(req))
}

// checkNoToken keeps a token that was sent in place of a user out of the audit records.
func checkNoToken(user string) error {
	bare := secret.Unwrap(user)
	_, _, api := identity.ParseAPIToken(bare)
	if _, refresh := token.ParseRefresh(bare); api || refresh {
		return fault.Invalid("user", "is a token: give the user's name. To exchange a refresh token, use refresh")
	}
	return nil
}
