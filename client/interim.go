package client

import (
	"maps"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// maxInterim limits the interim verdicts.
//
// An interim verdict is one that the client asked for while it had no lease. No logout of its token had returned by then,
// so none had when the last lease ended: it is as good for grace as a cached one. But no node knows of it, or would report
// the end of its key. So it is never used under a lease, and does not outlast one.
//
// Each time between two leases has a table of its own. A call takes the table before it asks a node, so a verdict that
// arrives after the next lease goes into one that nobody reads.
const maxInterim = 1 << 16

// interimTable returns the table for the result of a call that has not begun yet; nil if there is a lease, or no grace.
func (g *grace) interimTable() *verdicts.Table {
	if g == nil {
		return nil
	}
	table := g.interim.Load() // before the lease, since the next table appears after that
	if _, leased := g.memory.leasedTime(); leased {
		return nil
	}
	return table
}

// keepInterim adds a valid token to the result of interimTable, unless the client has heard that its key has ended.
func (g *grace) keepInterim(table *verdicts.Table, token string, audience verdicts.Audience, v *verdicts.Verdict, keyID string) {
	if table == nil {
		return
	}
	g.memory.mu.Lock()
	defer g.memory.mu.Unlock()
	_, ended := g.memory.endedKeys[keyID]
	if _, endedBefore := g.endedBefore[keyID]; !ended && !endedBefore {
		table.Put(token, audience, v, keyID, v.ExpiresAt, callerID{})
	}
}

// coverIssued sees to it that a token which a node has just issued gets grace. table is from before that call.
func (c *Client) coverIssued(table *verdicts.Table, res issued) {
	if token := res.GetToken(); table != nil && c.isAudienceOf(token) {
		named := readUnverified(token)
		v := verdicts.Verdict{
			User: named.User, Session: named.Session, IssuedAt: res.GetIssuedAt().AsTime(), ExpiresAt: res.GetExpiresAt().AsTime(),
		}
		v.LoggedInAt, v.Bound = loginOf(res)
		c.memory.grace.keepInterim(table, token, c.audience, &v, keyIDOf(token))
	}
	c.cacheSoon(res.GetToken())
}

// tables returns all tables from which grace takes verdicts.
func (g *grace) tables() []*verdicts.Table {
	if table := g.interim.Load(); table != nil {
		return []*verdicts.Table{g.memory.cache, table}
	}
	return []*verdicts.Table{g.memory.cache}
}

// find sets v to the cached or interim verdict on a token, if there is one that holds at now.
func (g *grace) find(token string, audience verdicts.Audience, now time.Time, v *verdicts.Verdict) bool {
	for _, table := range g.tables() {
		if table.Peek(token, audience, now, v) != verdicts.Missing {
			return true
		}
	}
	return false
}

// dropInterim drops the interim verdicts that a response ends: all of them, if it has a lease. The caller holds
// memory.mu, and calls rebase once it has taken the lease.
func (g *grace) dropInterim(res *v1.FollowResponse) {
	if g == nil {
		return
	}
	if res.GetEverything() || res.GetLease().AsDuration() > 0 {
		g.interim.Store(nil)
	}
	if table := g.interim.Load(); table != nil {
		for _, id := range res.GetEndedKeyIds() {
			table.Drop(id)
		}
	}
}

// rememberEnded keeps a list of ended keys that the client is about to clear, since an interim verdict has no log
// position that would show whether it is older. The caller holds memory.mu.
func (g *grace) rememberEnded(keys map[string]struct{}) {
	if g == nil {
		return
	}
	if g.endedBefore == nil || len(g.endedBefore)+len(keys) > maxEndedKeys {
		g.endedBefore = map[string]struct{}{}
	}
	maps.Copy(g.endedBefore, keys)
}
