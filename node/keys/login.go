package keys

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Login begins a session that can refresh. If the request names the session, it returns only once nobody accepts a
// token of an earlier session with that name.
func (s *Service) Login(ctx context.Context, req *v1.LoginRequest) (*v1.LoginResponse, error) {
	if err := s.prepareToWait(ctx, req.GetUser(), req.GetSession()); err != nil {
		return nil, err
	}
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.login)
}

func (s *Service) login(ctx context.Context, req *v1.LoginRequest) (*v1.LoginResponse, error) {
	claims, err := json.Marshal(req.GetClaims().AsMap())
	if err != nil {
		return nil, fault.Invalid("claims", "cannot be written as JSON")
	}
	// With another audience, other claims or another key it is another login, whatever the request id says.
	session, request := identify("login", req.GetAudience(), string(claims)+req.GetDpopJkt()+cmp.Or(req.GetRequestId(), token.NewID()))
	order := req.Order
	if s.view().Format() < fsm.OrderFormat {
		order = nil
	}
	var key token.DeviceKey
	if req.DpopJkt != nil {
		key, _ = token.ParseThumbprint(req.GetDpopJkt()) // its form was checked
	}
	opened, res, err := s.begin(ctx, fsm.Login{
		DeviceKey: key,
		User:      req.GetUser(), Session: cmp.Or(req.GetSession(), session), Request: request, Label: req.GetLabel(),
		TTL: req.GetTtl().AsDuration(), Idle: req.GetIdle().AsDuration(), Max: req.GetMax().AsDuration(), Order: order,
	}, req.GetSession() != "", token.Grant{Audience: req.GetAudience(), Claims: req.GetClaims()})
	if err != nil {
		return nil, err
	}
	defer opened.secret.Wipe()
	s.metrics.logins.Inc()
	response := &v1.LoginResponse{
		Token: res.GetToken(), KeyId: res.GetKeyId(), IssuedAt: res.GetIssuedAt(), ExpiresAt: res.GetExpiresAt(),
		RefreshToken: res.GetRefreshToken(), SessionExpiresAt: res.GetSessionExpiresAt(), Session: res.GetSession(),
		Warnings: warnings(res.GetToken()), LoggedInAt: res.GetLoggedInAt(), Bound: res.Bound,
	}
	if key != nil {
		s.metrics.bound.Inc()
	}
	if req.GetOfferBinding() {
		s.offerBinding(response, opened)
	}
	return response, nil
}

// Adopt begins a session for a legacy token. Each audience gets its own session, so that services that share the legacy
// token do not replace each other's.
func (s *Service) Adopt(ctx context.Context, req *v1.AdoptRequest) (*v1.AdoptResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.adopt)
}

func (s *Service) adopt(ctx context.Context, req *v1.AdoptRequest) (*v1.AdoptResponse, error) {
	expires := req.GetLegacyExpiresAt().AsTime()
	if expires.Unix() <= 0 { // the zero time would make this an ordinary login
		return nil, fault.Invalid("legacyExpiresAt", "must be the legacy token's expiry")
	}
	session, request := identify("adopt", req.GetAudience(), string(req.GetLegacyHash()))
	if err := s.charge(ctx, req.GetUser(), session); err != nil { // a legacy token can be sent in a loop too
		return nil, err
	}
	opened, res, err := s.begin(ctx, fsm.Login{
		User: req.GetUser(), Session: session, Request: request, Label: req.GetLabel(),
		TTL: req.GetTtl().AsDuration(), LegacyExpires: expires,
	}, false, token.Grant{Audience: req.GetAudience(), Claims: req.GetClaims()})
	if err != nil {
		return nil, err
	}
	opened.secret.Wipe()
	s.metrics.adoptions.Inc()
	return &v1.AdoptResponse{
		Token: res.GetToken(), KeyId: res.GetKeyId(), IssuedAt: res.GetIssuedAt(), ExpiresAt: res.GetExpiresAt(),
		RefreshToken: res.RefreshToken, SessionExpiresAt: res.GetSessionExpiresAt(), Session: res.GetSession(),
	}, nil
}

// identify returns a session id and a nonzero request number that all attempts of one login share.
func identify(kind string, audience []string, text string) (session string, request uint64) {
	names := strings.Join(slices.Sorted(slices.Values(audience)), "\x00") // names have no control characters
	sum := sha256.Sum256([]byte(kind + "\n" + names + "\n" + text))
	return hex.EncodeToString(sum[:12]), binary.BigEndian.Uint64(sum[12:]) | 1
}

// begin commits a login with a new secret and key, and signs its tokens. named is set if the caller chose the session's id.
// The caller wipes the session's secret.
func (s *Service) begin(
	ctx context.Context, op fsm.Login, named bool, grant token.Grant,
) (*openSession, *v1.RefreshResponse, error) {
	if !s.view().Founded() {
		return nil, nil, fault.ErrNotFounded
	}
	op.TokenID = token.NewID()
	res, err := s.proposeWithKey(ctx, op.User, func(key *fsm.Candidate) (_ fsm.Op, err error) {
		op.Candidate = *key
		op.Secret, op.Claims, err = s.newSecret(op.User, grant)
		return op, err
	})
	if err != nil {
		return nil, nil, err
	}
	if res.Grant.Binds && res.Ended > 0 {
		res.Ended-- // the session that was replaced
	}
	s.cfg.Surplus(res.Ended)
	if err := s.awaitPredecessor(ctx, op, named, res); err != nil {
		return nil, nil, err
	}
	session, err := s.open(op.User, op.Session, res.Grant.State) // a repeat keeps the stored secret and claims
	if err != nil {
		return nil, nil, err
	}
	tokens, err := s.signGrant(session, op.TokenID, res)
	if err != nil {
		session.secret.Wipe()
	}
	return session, tokens, err
}

// newSecret returns a new sealed secret, and the grant sealed under it.
func (s *Service) newSecret(user string, grant token.Grant) (fsm.Candidate, []byte, error) {
	random, sealed, err := s.cfg.Secrets.NewSecret(user)
	if err != nil {
		return fsm.Candidate{}, nil, fmt.Errorf("make a secret: %w", ownFault(err))
	}
	key, err := s.cfg.Secrets.OpenSecret(user, random, sealed)
	if err != nil {
		return fsm.Candidate{}, nil, fmt.Errorf("open a new secret: %w", ownFault(err))
	}
	defer key.Wipe()
	claims, err := grant.Seal(key)
	return fsm.Candidate{Random: random, Sealed: sealed}, claims, err
}
