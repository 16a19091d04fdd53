package fsm

import "time"

// Spent reports whether a Refresh with the token's number would count as reuse at the time now, and so end the session.
// None does once the session is bound, or past its limit.
func (s RefreshState) Spent(number uint64, now time.Time) bool {
	at := max(now.UnixMilli(), s.Offered)
	return !s.Device.Bound && !s.pastLimit(at) && s.show(number, at).Reused // show changes only this copy
}
