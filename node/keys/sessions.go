package keys

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Rotate replaces the active key of a session. Tokens of the old key stay valid until they expire, unless the settings are strict.
func (s *Service) Rotate(ctx context.Context, req *v1.RotateRequest) (*v1.RotateResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.rotate)
}

func (s *Service) rotate(ctx context.Context, req *v1.RotateRequest) (*v1.RotateResponse, error) {
	res, err := s.proposeWithKey(ctx, req.GetUser(), func(key *fsm.Candidate) (fsm.Op, error) {
		return fsm.Rotate{User: req.GetUser(), Session: req.GetSession(), Candidate: *key}, nil
	})
	if err != nil {
		return nil, err
	}
	return &v1.RotateResponse{KeyId: res.Key.ID.String(), Revision: res.Revision}, nil
}

// Revoke ends one session of a user, or all. It returns once no node accepts a token of them.
func (s *Service) Revoke(ctx context.Context, req *v1.RevokeRequest) (*v1.RevokeResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.revoke)
}

func (s *Service) revoke(ctx context.Context, req *v1.RevokeRequest) (*v1.RevokeResponse, error) {
	if err := refuseCredential(req.GetUser(), s.view()); err != nil {
		return nil, err
	}
	user := req.GetUser()
	var op fsm.Op = fsm.Revoke{User: user, Session: req.GetSession(), Unnamed: req.GetUnnamed()}
	if req.Token != nil {
		var err error
		user = token.ClaimedSubject(req.GetToken())
		if op, err = s.logout(ctx, req.GetToken()); errors.Is(err, errForged) {
			return &v1.RevokeResponse{
				Revision: s.view().Revision(), Finality: &v1.Finality{}, Note: new(whyNotAToken(req.GetToken())),
			}, nil
		}
		if err != nil {
			return nil, err
		}
	}
	res, finality, err := s.end(ctx, op, user)
	if err != nil {
		return nil, err
	}
	response := &v1.RevokeResponse{Sessions: uint32(res.Ended), Revision: res.Revision, Finality: finality}
	if res.Ended == 0 {
		response.Note = new(whyNoneEnded(req, s.view()))
	}
	return response, nil
}

// RevokeOthers ends all sessions of a user but one. It returns when Revoke would.
func (s *Service) RevokeOthers(ctx context.Context, req *v1.RevokeOthersRequest) (*v1.RevokeOthersResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, s.revokeOthers)
}

func (s *Service) revokeOthers(ctx context.Context, req *v1.RevokeOthersRequest) (*v1.RevokeOthersResponse, error) {
	if err := refuseCredential(req.GetUser(), s.view()); err != nil {
		return nil, err
	}
	res, finality, err := s.end(ctx, fsm.RevokeOthers{User: req.GetUser(), Keep: req.GetKeepSession()}, req.GetUser())
	if err != nil {
		return nil, err
	}
	return &v1.RevokeOthersResponse{Sessions: uint32(res.Ended), Revision: res.Revision, Finality: finality}, nil
}

// RevokeEverybody ends all sessions of all users. It returns once no node accepts a token of them.
func (s *Service) RevokeEverybody(ctx context.Context, req *v1.RevokeEverybodyRequest) (*v1.RevokeEverybodyResponse, error) {
	return rpc.AtLeader(ctx, s.cfg.Leader, req, func(ctx context.Context, _ *v1.RevokeEverybodyRequest) (*v1.RevokeEverybodyResponse, error) {
		res, finality, err := s.end(ctx, fsm.RevokeEverybody{}, "")
		if err != nil {
			return nil, err
		}
		return &v1.RevokeEverybodyResponse{Sessions: uint64(res.Ended), Revision: res.Revision, Finality: finality}, nil
	})
}

// end commits a command that ends sessions, and waits until all nodes have applied it. It also waits if no session ended: an earlier
// call may have ended them, and may have stopped waiting.
func (s *Service) end(ctx context.Context, op fsm.Op, user string) (fsm.Result, *v1.Finality, error) {
	select {
	case s.revocations <- struct{}{}:
		defer func() { <-s.revocations }()
	default:
		return fsm.Result{}, nil, fmt.Errorf("%w: %d revocations wait for nodes that do not answer", fault.ErrOverloaded, cap(s.revocations))
	}
	start := time.Now()
	res, err := s.proposeEnd(ctx, op, user)
	if err != nil {
		return res, nil, err
	}
	finality, err := s.cfg.Settler.Settle(ctx, res, user)
	if err != nil {
		return res, nil, err
	}
	finality.Took = durationpb.New(time.Since(start))
	return res, finality, nil
}

// fewSessions is how many sessions a command can end without taking long to apply.
const fewSessions = 32

// proposeEnd commits a command that ends sessions. No log entry has two commands that end many, as other writes wait while it is
// applied.
func (s *Service) proposeEnd(ctx context.Context, op fsm.Op, user string) (fsm.Result, error) {
	if coversUser(op) && len(s.view().Sessions(user)) > fewSessions {
		select {
		case s.large <- struct{}{}:
			defer func() { <-s.large }()
		case <-ctx.Done():
			return fsm.Result{}, fmt.Errorf("%w: other requests are ending many sessions; try again", fault.ErrOverloaded)
		}
	}
	return s.propose(ctx, op)
}

// coversUser reports whether an operation can change any number of a user's sessions.
func coversUser(op fsm.Op) bool {
	switch op := op.(type) {
	case fsm.Revoke:
		return op.All()
	case fsm.SetClaims:
		return op.Session == nil
	case fsm.RevokeOthers:
		return true
	}
	return false
}

// Sessions returns the sessions of a user that have valid tokens or can refresh, without key material.
func (s *Service) Sessions(ctx context.Context, req *v1.SessionsRequest) (*v1.SessionsResponse, error) {
	view, live, err := s.liveSessions(ctx, req.GetUser(), v1.VerifyRequest_LINEARIZABLE)
	if err != nil {
		return nil, err
	}
	return &v1.SessionsResponse{Sessions: messages(view, live), Revision: view.Revision()}, nil
}

// liveSessions returns the sessions of a user that have valid tokens or can refresh, and the state that has them.
func (s *Service) liveSessions(
	ctx context.Context, user string, level v1.VerifyRequest_Consistency,
) (*fsm.View, []*fsm.Session, error) {
	if err := s.cfg.Reading(); err != nil {
		return nil, nil, err
	}
	from, err := s.read(ctx, level)
	if err != nil {
		return nil, nil, err
	}
	now, err := s.now(from)
	if err != nil {
		return nil, nil, err
	}
	live := slices.DeleteFunc(from.view.Sessions(user), func(one *fsm.Session) bool {
		state, refreshes := from.view.RefreshState(one.User(), one.ID())
		if refreshes {
			return state.Until() <= now.Unix()
		}
		return one.LastExpiry <= now.UnixMilli()
	})
	return from.view, live, nil
}

// defaultPage is the number of sessions on a page.
const defaultPage = 100

// List returns one page of the sessions of all users. The page token has the last session of the page before.
func (s *Service) List(_ context.Context, req *v1.SessionServiceListRequest) (*v1.SessionServiceListResponse, error) {
	if err := s.cfg.Reading(); err != nil {
		return nil, err
	}
	user, id, err := readPageToken(req.GetPageToken())
	if err != nil {
		return nil, err
	}
	size := cmp.Or(int(req.GetPageSize()), defaultPage)
	view := s.view()
	page := view.SessionsAfter(user, id, size+1)
	res := &v1.SessionServiceListResponse{Sessions: messages(view, page[:min(size, len(page))]), Revision: view.Revision()}
	if len(page) > size {
		res.NextPageToken = pageToken(page[size-1].User(), page[size-1].ID())
	}
	return res, nil
}

func pageToken(user, session string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(user + "\x00" + session))
}

// readPageToken returns the last session of the page before. It accepts only the exact text that List returned, not others
// that base64 decodes to the same.
func readPageToken(text string) (user, session string, err error) {
	if text == "" {
		return "", "", nil
	}
	last, err := base64.RawURLEncoding.DecodeString(text)
	user, session, _ = strings.Cut(string(last), "\x00")
	if err != nil || pageToken(user, session) != text {
		return "", "", fault.Invalid("pageToken", "must be the nextPageToken of the page before")
	}
	return user, session, nil
}

func messages(view *fsm.View, sessions []*fsm.Session) []*v1.Session {
	all := make([]*v1.Session, len(sessions))
	for i, s := range sessions {
		all[i] = &v1.Session{
			User: s.User(), Session: s.ID(), KeyId: s.Active.ID.String(),
			StartedAt: timestamppb.New(time.UnixMilli(s.Started)), RenewedAt: timestamppb.New(time.UnixMilli(s.Renewed)),
		}
		if !s.Dormant() {
			all[i].ExpiresAt = timestamppb.New(time.UnixMilli(s.LastExpiry))
		}
		if s.Old != nil {
			all[i].OldKeyId = s.Old.ID.String()
		}
		if label := view.Label(s.User(), s.ID()); label != "" {
			all[i].Label = &label
		}
		if state, ok := view.RefreshState(s.User(), s.ID()); ok {
			all[i].RefreshExpiresAt = timestamppb.New(time.Unix(state.Until(), 0))
		}
	}
	return all
}
