package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Verify returns whether a token is valid, or why it is not. An error means that this node cannot tell now: try again, or ask
// another node.
func (s *Service) Verify(ctx context.Context, req *v1.VerifyRequest) (*v1.VerifyResponse, error) {
	judged, err := s.verify(ctx, req.GetConsistency(), []string{req.GetToken()}, query{req.GetAudience(), req.GetOmitClaims(), req.GetCallerId(), true})
	if err != nil {
		return nil, err
	}
	return judged[0].verdict, judged[0].err
}

// VerifyBatch verifies each token by itself. A token that this node cannot judge now has an error of its own, and delays no other. The
// whole batch fails only if the node can judge no token at all.
func (s *Service) VerifyBatch(ctx context.Context, req *v1.VerifyBatchRequest) (*v1.VerifyBatchResponse, error) {
	judged, err := s.verify(ctx, req.GetConsistency(), req.GetTokens(), query{req.GetAudience(), req.GetOmitClaims(), req.GetCallerId(), false})
	if err != nil {
		return nil, err
	}
	res := &v1.VerifyBatchResponse{Results: make([]*v1.VerifyBatchResponse_Result, len(judged))}
	for i, j := range judged {
		res.Results[i] = &v1.VerifyBatchResponse_Result{Result: &v1.VerifyBatchResponse_Result_Verdict{Verdict: j.verdict}}
		if j.err != nil {
			res.Results[i].Result = &v1.VerifyBatchResponse_Result_Error{Error: j.err.Error()}
		}
	}
	return res, nil
}

// query is what is asked of each token.
type query struct {
	audience   string
	omitClaims bool
	callerID   []byte
	// wait is set if a token that is newer than the state makes the request wait for a round.
	wait bool
}

// judgement is the verdict on a token, or the reason why there is none. It has neither while the token is newer than the state.
type judgement struct {
	verdict *v1.VerifyResponse
	err     error
}

func (j judgement) pending() bool { return j.verdict == nil && j.err == nil }

// verify judges all tokens with the same state, which it describes in the headers of the answer.
func (s *Service) verify(ctx context.Context, level v1.VerifyRequest_Consistency, tokens []string, q query) ([]judgement, error) {
	judged, from, err := s.judgeCaughtUp(ctx, level, tokens, q)
	if err != nil {
		return nil, err
	}
	if rpc.HasAnswerHeader(ctx) {
		s.describe(rpc.AnswerHeader(ctx), from)
	}
	for i, raw := range tokens {
		if reason := judged[i].verdict.GetReason(); reason != v1.VerifyResponse_NONE {
			s.refusals.report(ctx, raw, token.Reason(reason))
		}
	}
	return judged, nil
}

// describe names the node and the state that a response comes from.
func (s *Service) describe(header http.Header, from reading) {
	header.Set(rpc.NodeHeader, s.cfg.Node)
	header.Set(rpc.RevisionHeader, strconv.FormatUint(from.view.Revision(), 10))
	if from.proved {
		header.Set(rpc.StalenessHeader, strconv.FormatFloat(from.age.Seconds(), 'f', -1, 64)+"s")
	}
}

// judgeCaughtUp judges each token with the current state, which it returns as well. A node that is a little behind calls no valid token
// invalid: if a token is newer than the state, it waits for a freshness round and judges again, or returns fault.ErrAhead for that token.
func (s *Service) judgeCaughtUp(
	ctx context.Context, level v1.VerifyRequest_Consistency, tokens []string, q query,
) (judged []judgement, from reading, err error) {
	if err := s.cfg.Reading(); err != nil {
		return nil, from, err
	}
	if from, err = s.read(ctx, level); err != nil {
		return nil, from, err
	}
	judged, pending, err := s.judgeAll(ctx, from, tokens, q)
	if err != nil || pending == 0 {
		return judged, from, err
	}
	if !q.wait {
		for i := range judged {
			if judged[i].pending() {
				judged[i].err = errNewerInBatch
			}
		}
		return judged, from, nil
	}
	rpc.WillWait(ctx)
	if s.applyUnconfirmed(ctx, from, tokens[0]) {
		if from, err = s.readNow(level); err != nil {
			return nil, from, err
		}
		if judged, pending, err = s.judgeAll(ctx, from, tokens, q); err != nil || pending == 0 {
			return judged, from, err
		}
	}
	newer, err := s.catchUp(ctx, from, level)
	if err != nil {
		return nil, from, cmp.Or(ctx.Err(), err)
	}
	judged, _, err = s.judgeAll(ctx, newer, tokens, q)
	return judged, newer, err
}

var errNewerInBatch = fmt.Errorf("%w: verify this token alone, not in a batch", fault.ErrAhead)

// catchUp waits for a freshness round and returns the state after it. If no leader has answered for maxStaleness, it fails at
// once: forged tokens must not hold up others while there is no quorum. It leaves an eighth of the request's time for the answer,
// so that the caller does not think that this node hangs.
func (s *Service) catchUp(ctx context.Context, from reading, level v1.VerifyRequest_Consistency) (reading, error) {
	if err := checkAge(from.age, from.proved, from.view.Settings().MaxStaleness); err != nil {
		return reading{}, fmt.Errorf("%w: %w", fault.ErrAhead, err)
	}
	if deadline, ok := ctx.Deadline(); ok {
		bounded, cancel := context.WithTimeout(ctx, time.Until(deadline)*7/8)
		defer cancel()
		ctx = bounded
	}
	if err := s.round(ctx, false); err != nil {
		return reading{}, fmt.Errorf("%w: %w", fault.ErrAhead, err)
	}
	return s.readAfterRound(level)
}

// judgeAll judges the tokens with one state, and returns how many are newer than it. It fails only if ctx ends, or the time is unknown.
func (s *Service) judgeAll(ctx context.Context, from reading, tokens []string, q query) (judged []judgement, pending int, err error) {
	now, err := s.now(from)
	if err != nil {
		return nil, 0, err
	}
	judged = make([]judgement, len(tokens))
	for i, raw := range tokens {
		if err := ctx.Err(); err != nil { // nobody waits for the rest
			return nil, 0, err
		}
		verified, reason, err := s.judge(now, from, raw, q)
		switch {
		case errors.Is(err, errAhead) || err == nil && !from.final && from.mayChange(reason):
			pending++
		case err != nil:
			judged[i].err = err
		default:
			judged[i].verdict = answer(q, verified, reason)
			if res := judged[i].verdict; reason == token.None && verified.CanRefresh() {
				res.LoggedInAt, res.Bound = loginFields(from.view.LoginOf(verified.Subject, verified.Session))
			}
			if reason == token.None && len(q.callerID) > 0 {
				judged[i].verdict.Kept = s.allowCaching(ctx, from, q, verified)
			}
		}
	}
	return judged, pending, nil
}

// mayChange reports whether a later state can change the verdict: its time can have reached the token's date, and the issuer can have
// changed. If this node does not measure the voters' clocks now, a later state can also show that its own time is wrong.
func (r reading) mayChange(reason token.Reason) bool {
	return reason == token.NotYetValid || reason == token.IssuerMismatch || reason == token.Expired && r.uncertainty > 0
}

// errAheadOfClocks means that a token has expired by the log's time, but not by the clocks, and that they differ by much.
var errAheadOfClocks = fmt.Errorf("%w: the token has expired by the log's time, but not by the voters' clocks, which are behind it; try again later",
	fault.ErrTimeUnknown)

// judge returns the verdict with one state, which has the key and the issuer. If the clock is too uncertain to decide,
// it returns an error.
func (s *Service) judge(now time.Time, from reading, raw string, q query) (token.Verified, token.Reason, error) {
	verified, reason, err := s.judgeAt(now, from, raw, q)
	last := now
	if reason == token.Expired {
		last, _ = s.cfg.Last()
	}
	if now.Sub(last) > fsm.MaxAhead {
		if _, then, err := s.judgeAt(last, from, raw, q); err != nil || then != reason {
			return token.Verified{}, token.None, cmp.Or(err, errAheadOfClocks)
		}
	}
	if from.uncertainty == 0 || err != nil || reason != token.None && reason != token.Expired && reason != token.NotYetValid {
		return verified, reason, err
	}
	earliest := now.Add(-from.uncertainty)
	if logTime := from.view.Time(); logTime.After(earliest) {
		earliest = logTime // it was that late already, by a majority's clocks
	}
	for _, other := range []time.Time{earliest, now.Add(from.uncertainty)} {
		_, then, err := s.judgeAt(other, from, raw, q)
		if err == nil && then != reason {
			err = fmt.Errorf("%w: a clock uncertainty of %v is too high to tell whether the token is within its lifetime; try again, or ask another node",
				fault.ErrTimeUnknown, from.uncertainty)
		}
		if err != nil {
			return token.Verified{}, token.None, err
		}
	}
	return verified, reason, nil
}

func (s *Service) judgeAt(now time.Time, from reading, raw string, q query) (token.Verified, token.Reason, error) {
	var err error
	var opened *secret.Key
	defer func() { opened.Wipe() }()
	return token.Verify(raw, token.Check{
		Now:      now,
		Issuer:   from.view.Settings().Issuer,
		Audience: q.audience,
		Key: func(user, session, kid string) (*secret.Key, error) {
			opened, err = s.key(from, user, session, kid)
			return opened, err
		},
	})
}

// now returns the time to verify with: the later of the one that this node last knew, carried on, and the log's. In a stale state, the
// log's time can have been set back since, if it is far ahead. Then it does not count.
func (s *Service) now(from reading) (time.Time, error) {
	last, ever := s.cfg.Last()
	if !ever {
		return time.Time{}, fmt.Errorf("%w: this node has not measured a majority of the voters' clocks since it started, or since the log showed that they were wrong; ask another node", fault.ErrTimeUnknown)
	}
	if ahead := from.view.Time().Sub(last); ahead > 0 && (!from.stale || ahead <= fsm.MaxAhead) {
		return from.view.Time(), nil
	}
	return last, nil
}

// key returns the opened key of a session; nil if there is none. It returns errAhead if the key id is newer than the state, unless a
// freshness round has shown that there is no such key.
func (s *Service) key(from reading, user, session, kid string) (*secret.Key, error) {
	id, err := fsm.ParseKeyID(kid)
	if err != nil {
		return nil, nil //nolint:nilnil // no such key, and no failure: the callback's contract
	}
	key, ok := from.view.Key(user, session, id)
	if !ok {
		if id.Revision > from.view.Revision() && !from.final {
			return nil, errAhead
		}
		return nil, nil //nolint:nilnil // as above
	}
	opened, err := s.cfg.Keyring.Open(user, id.Random, key.Sealed)
	if err != nil {
		return nil, fmt.Errorf("open key %s: %w", id, ownFault(err))
	}
	return opened, nil
}

// errAhead is for a key id that is newer than the state.
var errAhead = errors.New("the key id is ahead of the state")

// answer makes the response. For an invalid token it has only the reason.
func answer(q query, verified token.Verified, reason token.Reason) *v1.VerifyResponse {
	if reason != token.None {
		return &v1.VerifyResponse{Reason: v1.VerifyResponse_Reason(reason)}
	}
	parts := &struct { // one allocation for all
		res                  v1.VerifyResponse
		user, session, keyID string
		issued, expires      timestamppb.Timestamp
	}{user: verified.Subject, session: verified.Session, keyID: verified.KeyID}
	parts.issued.Seconds, parts.expires.Seconds = verified.IssuedAt.Unix(), verified.ExpiresAt.Unix()
	res := &parts.res
	res.Valid, res.User, res.Session, res.KeyId = true, &parts.user, &parts.session, &parts.keyID
	res.IssuedAt, res.ExpiresAt = &parts.issued, &parts.expires
	if !q.omitClaims {
		res.Claims = verified.OwnClaims()
	}
	return res
}

// allowCaching returns what a client needs to cache a valid token; nil if it must not cache it.
func (s *Service) allowCaching(ctx context.Context, from reading, q query, v token.Verified) *v1.Kept {
	id, _ := fsm.ParseKeyID(v.KeyID)
	if !s.cfg.Keep(ctx, q.callerID, id, from.view.Position()) {
		return nil
	}
	until := v.ExpiresAt.Unix()
	if of, ok := from.view.Session(v.Subject, v.Session); ok {
		until = min(until, of.Until(of.Key(id), from.view.Settings().Mode))
	}
	return &v1.Kept{CallerId: q.callerID, ClusterId: from.view.ClusterID(), Position: from.view.Position(), Until: timestamppb.New(time.Unix(until, 0))}
}
