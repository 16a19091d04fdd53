package client

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// With more than maxBars bars, the client drops the verdicts that they cover, and forgets them.
	maxBars = 1 << 14
	// maxBarredNames is above the length of any user and session together.
	maxBarredNames = 1024
)

// bar keeps sessions out of grace, because this process was asked to end them. It does not drop their verdicts: one that
// is under way, or a later one, would bring them back.
type bar struct {
	user string
	// covers selects among the ids of the user's sessions.
	covers func(session string) bool
	// keyID, unless empty, limits the bar to the tokens of one key. successor is the key of a session that has replaced
	// the barred one, and is not barred.
	keyID, successor string
	// through is when the call returned, by the cluster's time; zero until then. Later tokens are not barred.
	through time.Time
}

// bars has the bars of the calls that are in progress or have failed. It is safe for concurrent use.
type bars struct {
	mu     sync.RWMutex
	byUser map[string][]*bar
	// added counts those that byUser has.
	added int
	// settled has the bars of calls that have succeeded. Under a lease, the cache lacks their tokens anyway.
	settled []*bar
}

// admit reports whether find has set v to a verdict that no bar covers.
func (all *bars) admit(token string, v *verdicts.Verdict, find func() bool) bool {
	all.mu.RLock() // before find, or the verdict and its bar could both be dropped in between
	defer all.mu.RUnlock()
	return find() && !all.coverToken(token, v)
}

// cover reports whether a bar covers a verdict, whatever its key. The caller holds mu.
func (all *bars) cover(v *verdicts.Verdict) bool { return all.coverToken("", v) }

// coverToken reports whether a bar covers the verdict on a token. The caller holds mu.
func (all *bars) coverToken(token string, v *verdicts.Verdict) bool {
	keyID := sync.OnceValue(func() string { return keyIDOf(token) })
	return slices.ContainsFunc(all.byUser[v.User], func(b *bar) bool {
		return b.covers(v.Session) && (b.through.IsZero() || !v.IssuedAt.After(b.through)) &&
			(b.keyID == "" || b.keyID == keyID()) && (b.successor == "" || b.successor != keyID())
	})
}

// add adds a bar, unless it is there. The caller holds mu.
func (all *bars) add(b *bar, tables []*verdicts.Table) {
	if slices.Contains(all.byUser[b.user], b) {
		return
	}
	if all.added >= maxBars {
		all.dropCovered(tables)
	}
	if all.added >= maxBars || all.byUser == nil {
		all.byUser, all.added, all.settled = map[string][]*bar{}, 0, nil
	}
	all.byUser[b.user] = append(all.byUser[b.user], b)
	all.added++
}

// dropCovered drops the verdicts that the bars cover. The caller holds mu.
func (all *bars) dropCovered(tables []*verdicts.Table) {
	for _, table := range tables {
		table.DropIf(all.cover)
		for _, ofUser := range all.byUser {
			for _, b := range ofUser {
				if b.keyID != "" {
					table.Drop(b.keyID)
				}
			}
		}
	}
}

// liftSettled lifts the bars of the calls that have succeeded, if the client has a lease.
func (all *bars) liftSettled(m *memory) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if _, leased := m.leasedTime(); !leased {
		return
	}
	for _, b := range all.settled {
		all.added--
		if all.byUser[b.user] = slices.DeleteFunc(all.byUser[b.user], func(other *bar) bool { return other == b }); len(all.byUser[b.user]) == 0 {
			delete(all.byUser, b.user)
		}
	}
	all.settled = nil
}

// ending is one call that ends sessions, with its bars.
type ending struct {
	client *Client
	bars   []*bar
	// successor is a token of the session that the call has begun in their place, if any.
	successor string
}

// ending returns an ending without bars. The caller adds them before it asks the cluster, and then calls done.
func (c *Client) ending() *ending { return &ending{client: c} }

func (e *ending) sessionsOf(user string, covers func(session string) bool) *ending {
	return e.with(bar{user: user, covers: covers})
}

func (e *ending) with(wanted bar) *ending {
	if g := e.client.memory.grace; g != nil && len(wanted.user)+len(wanted.keyID) <= maxBarredNames {
		b := new(wanted)
		b.user = strings.Clone(b.user)
		e.bars = append(e.bars, b)
		g.bars.mu.Lock()
		defer g.bars.mu.Unlock()
		g.bars.add(b, g.tables())
	}
	return e
}

// session bars one session of a user, or all if id is nil.
func (e *ending) session(user string, id *string) *ending {
	switch {
	case id == nil:
		return e.sessionsOf(user, func(string) bool { return true })
	case len(*id) > maxBarredNames:
		return e
	}
	only := strings.Clone(*id)
	return e.sessionsOf(user, func(session string) bool { return session == only })
}

// token bars the session of a token. Only the cluster can tell whether one that is not cached is genuine. So a forged
// one can take grace away, but its author has to know the id of the session, or of the key.
func (e *ending) token(token string) *ending {
	c := e.client
	if c.memory.grace == nil {
		return e
	}
	if c.isLegacy(token) {
		if access := c.adopted.get(hashLegacy(token)); access != nil {
			token = access.Reveal()
		}
	}
	named := readUnverified(token)
	if named.Session != "" || c.hasVerdict(token) {
		return e.session(named.User, &named.Session)
	}
	if keyID := keyIDOf(token); keyID != "" && hasTokenHeader(token) {
		return e.with(bar{user: named.User, covers: func(session string) bool { return session == "" }, keyID: keyID})
	}
	return e
}

func (e *ending) request(req *v1.RevokeRequest) *ending {
	switch {
	case req.Token != nil:
		return e.token(req.GetToken())
	case req.GetUnnamed():
		return e.session(req.GetUser(), new(""))
	}
	return e.session(req.GetUser(), req.Session)
}

// done notes the call's result, and returns it.
func (e *ending) done(err error) error {
	if len(e.bars) == 0 {
		return err
	}
	g := e.client.memory.grace
	defer g.bars.liftSettled(g.memory)
	g.bars.mu.Lock()
	defer g.bars.mu.Unlock()
	for _, b := range e.bars {
		b.through, b.successor = g.basis.Load().clusterTime(), keyIDOf(e.successor)
		if g.bars.add(b, g.tables()); err == nil {
			g.bars.settled = append(g.bars.settled, b)
		}
	}
	return err
}

// noteRefusal drops the verdict on a token that a node has refused. Without a lease, nothing else may tell the client
// that its key has ended, and grace would bring it back.
func (c *Client) noteRefusal(token string, reason v1.VerifyResponse_Reason) {
	m := c.memory
	if m.grace != nil && c.hasVerdict(token) {
		m.dropRefused(token, reason)
	}
}

// dropRefused is noteRefusal for a token that is known to be genuine, at a client with grace.
func (m *memory) dropRefused(token string, reason v1.VerifyResponse_Reason) {
	if reason == v1.VerifyResponse_EXPIRED {
		return
	}
	keyID := keyIDOf(token)
	m.mu.Lock()
	defer m.mu.Unlock()
	if reason == v1.VerifyResponse_KEY_NOT_FOUND {
		m.endedKeys[keyID] = struct{}{}
	}
	for _, table := range m.grace.tables() {
		m.stats.dropped.Add(table.Drop(keyID))
	}
}

// hasVerdict reports whether a client with grace has a verdict on a token, even one that has expired.
func (c *Client) hasVerdict(token string) bool {
	return c.memory.grace.find(token, c.audience, time.Time{}, new(verdicts.Verdict))
}

// peek says whether the cache has a verdict on a token, even one that has expired.
func (c *Client) peek(token string) verdicts.Presence {
	return c.memory.cache.Peek(token, c.audience, time.Time{}, new(verdicts.Verdict))
}
