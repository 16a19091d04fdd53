package gateway

import (
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// throttledLog logs faults that many requests can have. Each cause has its own limit, so that none hides another.
type throttledLog struct {
	log    *slog.Logger
	limits sync.Map // of *rate.Sometimes, by cause
}

// warn logs the first few occurrences of a cause, and then one every 10 seconds. Clients must not control cause.
func (l *throttledLog) warn(cause, message string, attrs ...any) {
	limit, _ := l.limits.LoadOrStore(cause, &rate.Sometimes{First: 5, Interval: 10 * time.Second})
	limit.(*rate.Sometimes).Do(func() { l.log.Warn(message, attrs...) }) //nolint:sloglint // callers pass constants
}
