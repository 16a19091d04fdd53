package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/client/internal/verdicts"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxUncachedBytes limits the tokens that wait to be cached. Others are left out until their next request.
	maxUncachedBytes = 16 << 20
	// A token gets up to maxCacheTries verdicts, cachePause apart: the followed node may be behind.
	maxCacheTries, cachePause = 10, 200 * time.Millisecond
	// maxBehind is for how long a node can give no verdict on a new token, and still be fresh.
	maxBehind = 2 * maxFollow
	// Before it takes a lease, the client tries for maxHandover to cache its interim verdicts, every handoverPause.
	// A logout can wait for two such attempts, which must end before the second after which the client counts as late.
	maxHandover, handoverPause = 400 * time.Millisecond, 50 * time.Millisecond
)

// uncached has tokens that are valid, but that the followed node does not know of. They are verified into the cache in
// the background, one batch at a time. It is safe for concurrent use.
type uncached struct {
	mu sync.Mutex
	// tries has the tokens by audience.
	tries  map[string]map[string]attempts
	bytes  int
	wakeup chan struct{}
}

// attempts has the time of the first answer about a token, and the number of verdicts on it.
type attempts struct {
	first    time.Time
	verdicts int
}

// cacheSoon has a token verified into the cache, if the client has grace.
func (c *Client) cacheSoon(token string) {
	if g := c.memory.grace; g != nil {
		g.uncached.add(c.cfg.Audience, token)
	}
}

// covers reports whether the cache has the followed node's verdict on a token, and that lasts as long as the token. A
// node that has not applied a refresh yet accepts the new token, but only until the old one expires.
func (m *memory) covers(v *Verified, audience verdicts.Audience) bool {
	return m.cache.Peek(v.token.Reveal(), audience, v.ExpiresAt.Add(-time.Second), new(verdicts.Verdict)) == verdicts.Current
}

func (u *uncached) add(audience, token string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, waits := u.tries[audience][token]; waits || u.bytes >= maxUncachedBytes {
		return
	}
	if u.tries == nil {
		u.tries = map[string]map[string]attempts{}
	}
	if u.tries[audience] == nil {
		u.tries[audience] = map[string]attempts{}
	}
	u.tries[audience][strings.Clone(token)] = attempts{}
	u.bytes += len(token)
	pace.Wake(u.wakeup)
}

// tried notes a node's answer, which may lack a verdict. It removes the token if it is done, or was tried enough.
func (u *uncached) tried(audience, token string, judged, done bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	a, waits := u.tries[audience][token]
	if !waits {
		return
	}
	if a.first = cmp.Or(a.first, time.Now()); judged {
		a.verdicts++
	}
	if !done && a.verdicts < maxCacheTries && (judged || time.Since(a.first) < maxBehind) {
		u.tries[audience][token] = a
		return
	}
	u.bytes -= len(token)
	if delete(u.tries[audience], token); len(u.tries[audience]) == 0 {
		delete(u.tries, audience)
	}
}

// backlog has tokens by audience.
type backlog map[string][]string

func (u *uncached) list() backlog {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := backlog{}
	for audience, tries := range u.tries {
		all[audience] = slices.Collect(maps.Keys(tries))
	}
	return all
}

// without removes the tokens on which a table has a verdict, or with has == false, those on which it has none.
func (b backlog) without(table *verdicts.Table, has bool) backlog {
	for audience, tokens := range b {
		of := verdicts.AudienceOf(audience)
		b[audience] = slices.DeleteFunc(tokens, func(token string) bool {
			return (table.Peek(token, of, time.Time{}, new(verdicts.Verdict)) != verdicts.Missing) == has
		})
		if len(b[audience]) == 0 {
			delete(b, audience)
		}
	}
	return b
}

// runCacher verifies the uncached tokens, until Close.
func (g *grace) runCacher() {
	for m := g.memory; ; {
		select {
		case <-m.life.Done():
			return
		case <-g.uncached.wakeup:
		}
		if began := time.Now(); !g.cacheAll() {
			sleep(m.life, cachePause-time.Since(began))
			pace.Wake(g.uncached.wakeup)
		}
	}
}

// cacheAll verifies the uncached tokens once, and returns false if some need another try. With a lease, it asks the
// followed node, which may have failed. So when that lease is over, it asks any node for interim verdicts.
func (g *grace) cacheAll() bool {
	m := g.memory
	ctx, cancel := context.WithCancel(m.life) // a deadline would count against the node's health
	defer cancel()
	interim, l := g.interimTable(), m.lease.Load()
	switch {
	case interim == nil && l != nil:
		defer time.AfterFunc(l.length-since(l.asked, time.Now()), cancel).Stop()
		return g.verifyAll(ctx, g.uncached.list(), nil)
	case interim == nil || g.inOutage() || g.left(g.basis.Load()) == 0:
		return true
	}
	defer sleep(m.life, cachePause) // the tokens stay listed until the next lease, so each new one must not begin a pass
	return g.verifyAll(ctx, g.uncached.list().without(interim, true), interim)
}

// handOver has the followed node verify the tokens with interim verdicts, which its lease is about to end. It returns
// false if some are left.
func (g *grace) handOver() bool {
	interim := g.interimTable()
	if interim == nil {
		return true
	}
	ctx, cancel := context.WithCancel(g.memory.life)
	defer cancel()
	defer time.AfterFunc(maxHandover, cancel).Stop()
	all := g.uncached.list()
	for pause := time.Duration(0); len(all.without(interim, false).without(g.memory.cache, true)) > 0; pause = handoverPause {
		if sleep(ctx, pause); ctx.Err() != nil {
			return false
		}
		if g.verifyAll(ctx, all, nil) {
			break
		}
	}
	return true
}

// verifyAll verifies tokens at the followed node, or for an interim table at any. It returns false if some need another try.
func (g *grace) verifyAll(ctx context.Context, all backlog, interim *verdicts.Table) bool {
	verify, complete := g.memory.nodes.VerifyAtFollowed, true
	if interim != nil {
		verify = g.memory.nodes.VerifyBatch
	}
	for audience, tokens := range all {
		for len(tokens) > 0 {
			n := 0
			for size := 0; n < len(tokens) && size < fullBatch; n++ {
				size += max(len(tokens[n]), shortToken)
			}
			req := &v1.VerifyBatchRequest{Tokens: tokens[:n], Audience: audience, OmitClaims: true, CallerId: g.memory.callerID()}
			res, err := verify(ctx, req)
			if ctx.Err() != nil || errors.Is(err, rpcclient.ErrUnavailable) || errors.Is(err, rpcclient.ErrDeadlineExceeded) {
				return false
			}
			tokens, complete = tokens[n:], g.storeAll(req, res.GetResults(), interim) && complete
		}
	}
	return complete
}

// storeAll stores the verdicts of a batch. It returns false if a token needs another try.
func (g *grace) storeAll(req *v1.VerifyBatchRequest, results []*v1.VerifyBatchResponse_Result, interim *verdicts.Table) bool {
	m, audience, complete := g.memory, verdicts.AudienceOf(req.GetAudience()), true
	for i, token := range req.GetTokens() {
		var v Verified
		var verdict *v1.VerifyResponse
		if len(results) == len(req.GetTokens()) {
			verdict = results[i].GetVerdict()
		}
		refused := verdict != nil && !verdict.GetValid()
		if refused && g.find(token, audience, time.Time{}, new(verdicts.Verdict)) {
			m.dropRefused(token, verdict.GetReason())
		} else if verdict.GetValid() && v.set(token, verdict.GetUser(), verdict) == nil {
			if g.keepInterim(interim, token, audience, new(v.verdict()), verdict.GetKeyId()); verdict.GetKept() != nil {
				m.store(&v, audience, verdict.GetKeyId(), verdict.GetKept())
			}
		}
		done := refused || m.covers(&v, audience)
		g.uncached.tried(req.GetAudience(), token, verdict != nil, done)
		complete = complete && done
	}
	return complete
}
