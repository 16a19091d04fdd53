package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

// arrive delivers a late call, and checks what it does.
//
// It may do what the same request would do as a new call: a late Revoke ends a session that began meanwhile, and a late
// Issue begins one. So it enters the history as an operation of its own, from its arrival to its answer, and excuses
// nothing else. SetClaims and UpdateSettings do not enter it again, since they must not have their effect after a newer call.
func (w *World) arrive(ctx context.Context, req proto.Message, deliver delivery) {
	switch req := req.(type) {
	case *v1.RevokeEverybodyRequest:
		w.lateWorker(w.books[0]).revokeEverybodyAt(ctx, service{late: deliver})
	case *v1.UpdateSettingsRequest:
		w.readSettings(func() (*v1.UpdateSettingsResponse, error) {
			return answerOf[*v1.UpdateSettingsResponse](ctx, deliver)
		})
	case *v1.TransferLeadershipRequest: // it moves leadership again
		w.countFault(Transfer, 1)
		defer w.countFault(Transfer, -1)
		_, err := deliver(ctx)
		w.note("a transfer arrives late (error: %v)", err)
	case *v1.RemoveRequest:
		if w.removed(req.GetNode()) { // otherwise it could take a second voter from a cluster of three
			_, _ = deliver(ctx)
		}
	default:
		user := userOf(req)
		if b := w.bookOf(user); b != nil {
			w.lateWorker(b).repeat(ctx, service{late: deliver}, req)
		} else if d := w.deviceOf(req); d != nil {
			d.arriveLate(ctx, req, deliver)
		} else {
			w.checkStillEnded(ctx, user, req, deliver)
		}
	}
}

func answerOf[Res any](ctx context.Context, deliver delivery) (Res, error) {
	msg, err := deliver(ctx)
	res, _ := msg.(Res)
	return res, err
}

// userOf returns the user whom a request is about; empty for none.
func userOf(req proto.Message) string {
	if refresh, ok := req.(*v1.RefreshRequest); ok {
		shown, _ := token.ParseRefresh(refresh.GetRefreshToken())
		return shown.User
	}
	if revoke, ok := req.(*v1.RevokeRequest); ok && revoke.Token != nil {
		claimed, _ := token.ParseUnverified(revoke.GetToken())
		return claimed.Subject
	}
	if named, ok := req.(interface{ GetUser() string }); ok {
		return named.GetUser()
	}
	return ""
}

// bookOf returns the book of a user whose writes are in the history; nil for any other.
func (w *World) bookOf(user string) *book {
	if i := slices.IndexFunc(w.books, func(b *book) bool { return b.user == user }); i >= 0 {
		return w.books[i]
	}
	if i := slices.IndexFunc(w.apps, func(a *app) bool { return a.grace != 0 && a.regular.user == user }); i >= 0 {
		return &w.apps[i].regular
	}
	return nil
}

func (w *World) lateWorker(b *book) *worker {
	return &worker{world: w, book: b, rng: w.random(fmt.Sprint("late ", b.user, w.at()))}
}

// repeat records a late call of one of the user's callers. It drops one that names a token which the book has forgotten.
func (c *worker) repeat(ctx context.Context, s service, req proto.Message) {
	switch req := req.(type) {
	case *v1.IssueRequest:
		renewed, ok := c.book.find(func(h held) bool { return h.key.String() == req.GetRenewsKeyId() })
		if ok || req.RenewsKeyId == nil {
			c.request(ctx, s, req, renewed)
		}
	case *v1.RevokeRequest:
		if by, ok := c.book.find(func(h held) bool { return h.raw == req.GetToken() }); ok || req.Token == nil {
			c.revokeAt(ctx, s, req, by)
		}
	case *v1.RotateRequest:
		c.rotateAt(ctx, s, req)
	default:
		c.world.violation("the history has no operation for a late %T", req)
	}
}

// ended is what calls that have returned have ended of one user.
type ended struct {
	access, refresh []string
	// legacy is set if the user's legacy tokens have ended.
	legacy bool
	// successor has replaced a session, and no late login may replace it in turn; nil for none.
	successor *device
}

// noteEnded changes what has ended of a user.
func (w *World) noteEnded(user string, change func(*ended)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := w.ended[user]
	change(&e)
	w.ended[user] = e
}

// checkStillEnded delivers a late call, and checks that it brings back nothing that had ended of its user.
func (w *World) checkStillEnded(ctx context.Context, user string, req proto.Message, deliver delivery) {
	w.mu.Lock()
	before := w.ended[user]
	w.mu.Unlock()
	if _, err := deliver(ctx); err != nil {
		return
	}
	name, leader := req.ProtoReflect().Descriptor().Name(), w.member(leaderTarget)
	if _, adopts := req.(*v1.AdoptRequest); adopts && before.legacy {
		w.violation("P10: a late %s adopts a legacy token of %s after a logout", name, user)
	}
	for _, raw := range before.access {
		if res, _ := callTokens(ctx, leader, tokenService.Verify, &v1.VerifyRequest{Token: raw}); res.GetValid() {
			w.violation("P10: a late %s brings back an access token of %s", name, user)
		}
	}
	for _, raw := range before.refresh {
		if _, err := callLogins(ctx, leader, loginService.Refresh, &v1.RefreshRequest{RefreshToken: raw}); err == nil {
			w.violation("P10: a late %s brings back a refresh token of %s", name, user)
		}
	}
	if d := before.successor; d != nil {
		_, err := callLogins(ctx, leader, loginService.Refresh, &v1.RefreshRequest{RefreshToken: d.GetRefreshToken()})
		if outcomeOf(err) == judge.Conflict {
			w.suspect(d.LoginResponse, d.began, "P11: a late %s undoes a newer login of %s", name, user)
		}
	}
}

// checkThieves checks that the audit chain reports reuse only for browsers, which have their own check. Nobody else is robbed.
func (w *World) checkThieves(r *Report) {
	for _, e := range w.records {
		if e.Reason == audit.RefreshReused && !strings.HasPrefix(e.Subject, browserPrefix) {
			v := judge.Violation{What: "P11: a user is taken for a thief", Records: []judge.Record{{Holder: "the cluster", Entry: e}}}
			r.Violations = append(r.Violations, v.String())
		}
	}
}
