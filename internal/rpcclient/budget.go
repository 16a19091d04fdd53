package rpcclient

import (
	"math"
	"sync"
	"time"
)

// budgetWindow is about how long the retries that a request has earned are kept.
const budgetWindow = 10 * time.Second

// budget limits retries, each of which costs 1. It has two sources. Each request adds ratio, which decays over the window.
// And each second adds perSecond, up to the amount of one window.
type budget struct {
	ratio, perSecond float64

	mu           sync.Mutex
	at           time.Time
	fromRequests float64
	fromTime     float64
}

func (b *budget) init(ratio, perSecond float64) {
	b.ratio, b.perSecond = ratio, perSecond
	b.at, b.fromTime = time.Now(), perSecond*budgetWindow.Seconds()
}

func (b *budget) update() {
	now := time.Now()
	passed := now.Sub(b.at)
	b.at = now
	b.fromRequests *= math.Exp(-float64(passed) / float64(budgetWindow))
	b.fromTime = min(b.perSecond*budgetWindow.Seconds(), b.fromTime+b.perSecond*passed.Seconds())
}

// request counts a request.
func (b *budget) request() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.update()
	b.fromRequests += b.ratio
}

// retry reports whether a retry is allowed, and subtracts its cost: 1, or 0 only to ask.
func (b *budget) retry(cost float64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.update()
	switch {
	case b.fromRequests >= 1:
		b.fromRequests -= cost
	case b.fromTime >= 1:
		b.fromTime -= cost
	default:
		return false
	}
	return true
}
