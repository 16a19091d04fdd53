package oldapi

import (
	"github.com/keyquorum/keyquorum/internal/compat/oldapi/oldpb"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Keys returns the keys of the sessions, with each session's active key first.
func Keys(sessions ...*v1.Session) (keys []*oldpb.Key) {
	for _, s := range sessions {
		keys = append(keys, &oldpb.Key{KeyId: s.GetKeyId(), State: oldpb.Key_ACTIVE, LatestExpiry: s.GetExpiresAt()})
		if id := s.GetOldKeyId(); id != "" {
			keys = append(keys, &oldpb.Key{KeyId: id, State: oldpb.Key_RETIRING, LatestExpiry: s.GetExpiresAt()})
		}
	}
	return keys
}

// Subjects groups a page of sessions by user.
func Subjects(page *v1.SessionServiceListResponse) *oldpb.ListResponse {
	list := &oldpb.ListResponse{NextPageToken: page.GetNextPageToken(), Revision: page.GetRevision()}
	var last *oldpb.SubjectKeys
	for _, s := range page.GetSessions() {
		if last == nil || last.GetSubject() != s.GetUser() {
			last = &oldpb.SubjectKeys{Subject: s.GetUser()}
			list.Subjects = append(list.Subjects, last)
		}
		last.Keys = append(last.Keys, Keys(s)...)
	}
	return list
}
