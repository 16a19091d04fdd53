// Package access manages API tokens, with which callers without a client certificate authenticate. It implements AccessService.
package access

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Service creates, lists, revokes and checks API tokens. All exported fields are required.
type Service struct {
	// Leader forwards writes to the leader.
	Leader *rpc.Leader
	State  func() *fsm.State
	// Age returns an upper bound on the age of a state; false if it is not known.
	Age func(*fsm.State) (time.Duration, bool)
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Settle waits until all nodes have applied a change, or are too old to accept API tokens: revocation's WaitForAll.
	Settle func(context.Context, fsm.Result) (applied, expired int, err error)
	// Now returns the cluster's time, or why it is not known.
	Now func() (time.Time, error)
	// Last returns the time that this node last knew, carried on; false if it never knew.
	Last func() (time.Time, bool)
	// Serving returns an error if this node must not list tokens.
	Serving func() error

	once sync.Once
	// change is held while a command that changes the API tokens is in the log.
	change chan struct{}
}

// Bearer returns the holder of an API token. It asks no other node. If the state is older than the cluster allows, the token
// may have been revoked, and the error wraps fault.ErrStale.
func (s *Service) Bearer(_ context.Context, token string) (rpc.Bearer, error) {
	id, hash, ok := identity.ParseAPIToken(token)
	if !ok {
		return rpc.Bearer{}, fmt.Errorf("%w: the bearer token does not have the form of an API token", fault.ErrUnauthenticated)
	}
	state := s.State()
	age, known := s.Age(state)
	view := state.View() // after its age
	kept, ok := view.APIToken(id)
	if !view.Founded() {
		return rpc.Bearer{}, fault.ErrNotFounded // a new node that has not joined yet does not know the cluster's API tokens
	}
	if !known || age > view.Settings().MaxStaleness {
		return rpc.Bearer{}, fmt.Errorf("%w: this node does not know whether the API token is still valid: ask another node, or use a client certificate", fault.ErrStale)
	}
	if !ok || !hash.Equal(kept.Hash) {
		return rpc.Bearer{}, fmt.Errorf("%w: the API token does not exist, or was revoked: use another one, or a client certificate", fault.ErrUnauthenticated)
	}
	last, ever := s.Last()
	if err := checkExpiry(kept.Expires, last, ever, view.Time()); err != nil {
		return rpc.Bearer{}, err
	}
	return rpc.Bearer{ID: id, Roles: rolesOf(kept.Roles), Limits: kept.Limits}, nil
}

// checkExpiry returns an error if an API token has expired by the time that this node last knew, or by the log's. It also returns
// one if the node never knew the time, because then it cannot tell.
func checkExpiry(expires, last time.Time, ever bool, log time.Time) error {
	if ever && log.Sub(last) > fsm.MaxAhead {
		log = last // the log's time is ahead, and an operator may need the API token to set it back
	}
	switch {
	case expires.IsZero():
		return nil
	case !last.Before(expires), !log.Before(expires):
		return fmt.Errorf("%w: the API token has expired: use another one, or a client certificate", fault.ErrUnauthenticated)
	case !ever:
		return fmt.Errorf("%w: this node does not know whether the API token has expired: ask another node, or use a client certificate", fault.ErrTimeUnknown)
	}
	return nil
}

// rolesOf returns the roles that this build knows.
func rolesOf(names []string) []identity.Role {
	var roles []identity.Role
	for _, name := range names {
		if role, err := identity.ParseRole(name); err == nil && role != identity.Node {
			roles = append(roles, role)
		}
	}
	return roles
}

// New makes an API token: what the cluster keeps of it, and the token itself.
func New(name string, roles []identity.Role, expires time.Time) (kept fsm.APIToken, text string) {
	id, text, hash := identity.NewAPIToken()
	kept = fsm.APIToken{ID: id, Name: name, Hash: hash[:], Expires: expires}
	for _, r := range roles {
		kept.Roles = append(kept.Roles, string(r))
	}
	slices.Sort(kept.Roles)
	return kept, text
}

// CreateAPIToken implements keyquorumv1connect.AccessServiceHandler.
func (s *Service) CreateAPIToken(ctx context.Context, req *v1.CreateAPITokenRequest) (*v1.CreateAPITokenResponse, error) {
	return rpc.AtLeader(ctx, s.Leader, req, s.create)
}

// create returns when every node knows the token or is stale, so that none rejects it as unknown.
func (s *Service) create(ctx context.Context, req *v1.CreateAPITokenRequest) (*v1.CreateAPITokenResponse, error) {
	var expires time.Time
	if req.GetTtl() != nil {
		now, err := s.Now()
		if err != nil {
			return nil, err
		}
		expires = now.Add(req.GetTtl().AsDuration()).Truncate(time.Millisecond)
	}
	kept, text := New(req.GetName(), rpc.TokenRoles(req.GetRoles()), expires)
	kept.Limits = rpc.TokenLimits(req.GetLimits())
	put, err := s.propose(ctx, fsm.PutAPIToken{Token: kept})
	if err != nil {
		return nil, err
	}
	if put.Position != 0 { // the entry was applied
		put.Verifiers = s.State().View().Verifiers()
		if _, _, err := s.Settle(ctx, put); err != nil {
			return nil, fmt.Errorf("create API token %s: %w", kept.ID, err)
		}
	}
	res := &v1.CreateAPITokenResponse{Token: text, Id: kept.ID}
	if !expires.IsZero() {
		res.ExpiresAt = timestamppb.New(expires)
	}
	return res, nil
}

// propose commits a change of the API tokens. No log entry has two of them, as each can take milliseconds to apply, and other writes wait
// meanwhile.
func (s *Service) propose(ctx context.Context, op fsm.Op) (fsm.Result, error) {
	s.once.Do(func() { s.change = make(chan struct{}, 1) })
	select {
	case s.change <- struct{}{}:
		defer func() { <-s.change }()
	case <-ctx.Done():
		return fsm.Result{}, fmt.Errorf("%w: other API tokens are being changed now", fault.ErrOverloaded)
	}
	return s.Propose(ctx, fsm.Command{Origin: rpc.OriginOf(ctx), Op: op})
}

// RevokeAPIToken implements keyquorumv1connect.AccessServiceHandler.
func (s *Service) RevokeAPIToken(ctx context.Context, req *v1.RevokeAPITokenRequest) (*v1.RevokeAPITokenResponse, error) {
	return rpc.AtLeader(ctx, s.Leader, req, s.revoke)
}

// revoke also waits if the state refuses the command, because an earlier call may have revoked the token and stopped waiting.
func (s *Service) revoke(ctx context.Context, req *v1.RevokeAPITokenRequest) (*v1.RevokeAPITokenResponse, error) {
	start := time.Now()
	res, refusal := s.propose(ctx, fsm.RevokeAPIToken{ID: req.GetId(), AndMade: req.GetAndMade()})
	var applied, expired int
	if res.Position != 0 { // the entry was applied
		var err error
		if applied, expired, err = s.Settle(ctx, res); err != nil {
			return nil, err
		}
	}
	if refusal != nil {
		return nil, refusal
	}
	return &v1.RevokeAPITokenResponse{Made: messages(res.Made), Finality: &v1.Finality{
		AppliedNodes: uint32(applied), ExpiredNodes: uint32(expired), Took: durationpb.New(time.Since(start)),
	}}, nil
}

// ListAPITokens implements keyquorumv1connect.AccessServiceHandler.
func (s *Service) ListAPITokens(context.Context, *v1.ListAPITokensRequest) (*v1.ListAPITokensResponse, error) {
	if err := s.Serving(); err != nil {
		return nil, err
	}
	return &v1.ListAPITokensResponse{Tokens: messages(s.State().View().APITokens())}, nil
}

func messages(tokens []fsm.APIToken) (all []*v1.APIToken) {
	for _, t := range tokens {
		all = append(all, rpc.APITokenMessage(t))
	}
	return all
}
