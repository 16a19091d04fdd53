package console

import (
	"context"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Neither audit records nor tokens have a session's label. So pages look it up, as long as the session exists.

// labelAt returns the label of the session that has had an id since a time. An earlier one may have had that id too.
func labelAt(all []*v1.SessionDetail, id string, at time.Time) string {
	for _, d := range all {
		if s := d.GetSession(); s.GetSession() == id && !at.Before(s.GetStartedAt().AsTime().Truncate(time.Second)) {
			return s.GetLabel()
		}
	}
	return ""
}

func (r recordRow) endsSession() bool {
	kind := audit.Kind(r.GetKind())
	return kind == audit.SessionEnded || kind == audit.Revoked || kind == audit.EverybodyRevoked
}

// addLabels takes one call for each user of the rows, which are the newest first. Ids will do, so it stops at the
// first error, as for lack of the role viewer.
func addLabels(ctx context.Context, node *rpcclient.Client, rows []recordRow) {
	type name struct{ user, session string }
	sessions, ended := make(map[string][]*v1.SessionDetail), make(map[name]bool)
	for i := range rows {
		row := &rows[i]
		session := name{row.User, row.GetSession()}
		if row.endsSession() {
			ended[session] = true // the start of a later session is known only to the second
		}
		if row.User == "" || ended[session] || row.GetSession() == "" && row.GetKeyId() == "" {
			continue
		}
		if _, asked := sessions[row.User]; !asked {
			res, err := node.UserSessions(ctx, &v1.UserSessionsRequest{User: row.User, StaleOk: true})
			if err != nil {
				return
			}
			sessions[row.User] = res.GetSessions()
		}
		row.Label = labelAt(sessions[row.User], row.GetSession(), row.GetTime().AsTime())
	}
}
