package keys

import (
	"cmp"
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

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
	live := slices.DeleteFunc(from.view.Sessions(user), func(one *fsm.Session) bool { return !isLive(from.view, one, now) })
	return from.view, live, nil
}

// isLive reports whether a session has valid tokens or can refresh. The state keeps other sessions for a while.
func isLive(view *fsm.View, s *fsm.Session, now time.Time) bool {
	if state, refreshes := view.RefreshState(s.User(), s.ID()); refreshes {
		return now.Unix() < state.Until()
	}
	return now.Before(lastExpiry(view, s))
}

// lastExpiry returns when the last token of a session ends. In strict mode, that can be before the token says.
func lastExpiry(view *fsm.View, s *fsm.Session) time.Time {
	if s.Active.Latest == 0 {
		return time.UnixMilli(s.LastExpiry)
	}
	last := s.Until(&s.Active, view.Settings().Mode)
	if s.Old != nil {
		last = max(last, s.Old.Latest)
	}
	return time.Unix(last, 0)
}

const (
	// defaultPage is the number of sessions on a page.
	defaultPage = 100
	// maxSkipped is how many ended sessions one page passes over.
	maxSkipped = 10_000
)

// List returns one page of the sessions of all users. The page token has the last session that the page before has read.
func (s *Service) List(_ context.Context, req *v1.SessionServiceListRequest) (*v1.SessionServiceListResponse, error) {
	if err := s.cfg.Reading(); err != nil {
		return nil, err
	}
	user, id, err := readPageToken(req.GetPageToken())
	if err != nil {
		return nil, err
	}
	view := s.view()
	now, err := s.now(reading{view: view})
	if err != nil {
		now = view.Time() // a node that is cut off still lists what it has
	}
	page, next := listAfter(view, user, id, cmp.Or(int(req.GetPageSize()), defaultPage), now)
	return &v1.SessionServiceListResponse{Sessions: messages(view, page), NextPageToken: next, Revision: view.Revision()}, nil
}

// listAfter returns up to size sessions that follow a given one and have not ended, and the token of the next page.
func listAfter(view *fsm.View, user, id string, size int, now time.Time) (page []*fsm.Session, next string) {
	for skipped := 0; ; {
		batch := view.SessionsAfter(user, id, size+1)
		for _, one := range batch {
			switch listed := one.ID() == "" || isLive(view, one, now); { // an unnamed session outlasts its tokens
			case listed && len(page) == size, skipped == maxSkipped:
				return page, pageToken(user, id)
			case listed:
				page = append(page, one)
			default:
				skipped++
			}
			user, id = one.User(), one.ID()
		}
		if len(batch) <= size {
			return page, ""
		}
	}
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
			all[i].ExpiresAt = timestamppb.New(lastExpiry(view, s))
		}
		if s.Old != nil {
			all[i].OldKeyId = s.Old.ID.String()
		}
		if label := view.Label(s.User(), s.ID()); label != "" {
			all[i].Label = &label
		}
		if state, ok := view.RefreshState(s.User(), s.ID()); ok {
			all[i].RefreshExpiresAt = timestamppb.New(time.Unix(state.Until(), 0))
			if state.Device.Bound {
				all[i].Binding = v1.Session_BOUND.Enum()
			} else if len(state.Device.Key) != 0 {
				all[i].Binding = v1.Session_REGISTERED.Enum()
			}
		}
	}
	return all
}
