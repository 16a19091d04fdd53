package browsers

import (
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/test/judge"
)

// The bounds of P11. They repeat docs/reference/refresh-tokens.md, so that a change of the product's constants fails the check.
const (
	// RoundTrip is the longest time from reading the cookie jar to writing it.
	RoundTrip = 150 * time.Second
	// Quiet is how long after the newest offer an offered token can become the current one.
	Quiet = 2 * RoundTrip
	// Rounds is the number of the owner's completed refreshes after which no copy works.
	Rounds = 4
	// Apart is the time between two refreshes that count: Quiet, plus the errors of two leaders' clocks.
	Apart = Quiet + 4*time.Second
)

// Counts shows what a run has exercised.
type Counts struct {
	Logins int
	// Refreshes counts the successful calls, Lost those whose response was dropped, Failed those without a verdict.
	Refreshes, Lost, Failed int
	// Promotions counts the tokens that were exchanged for another, Repeats further exchanges of these tokens.
	Promotions, Repeats int
	// Copies counts the copies that were used, Detected those whose session then ended without an excuse.
	Copies, Detected int
	// LongestCopy is the largest number of the owner's refreshes after which a copy worked.
	LongestCopy int
}

// Add adds the counts of another run.
func (c *Counts) Add(other Counts) {
	c.Logins += other.Logins
	c.Refreshes += other.Refreshes
	c.Lost += other.Lost
	c.Failed += other.Failed
	c.Promotions += other.Promotions
	c.Repeats += other.Repeats
	c.Copies += other.Copies
	c.Detected += other.Detected
	c.LongestCopy = max(c.LongestCopy, other.LongestCopy)
}

// Excuse is a period in which a session may have ended because everybody was revoked. A zero To leaves it open.
type Excuse struct {
	From, To time.Time
	// Spares is judge.Op.Spares: unless it is 0, sessions that began with this revision or a later one have no excuse.
	Spares uint64
}

// Excused reports whether an excuse covers a session that began with the key, between its login and another time.
func Excused(excuses []Excuse, firstKey fsm.KeyID, login, to time.Time) bool {
	return slices.ContainsFunc(excuses, func(e Excuse) bool {
		return !e.From.After(to) && (e.To.IsZero() || !e.To.Before(login)) && (e.Spares == 0 || firstKey.Revision < e.Spares)
	})
}

// Revocations returns an excuse for each RevokeEverybody that can have had an effect. One of unknown outcome excuses
// everything from then on, unless the history comes from judge.Resolve.
func Revocations(history []*judge.Op) (excuses []Excuse) {
	for _, o := range history {
		switch {
		case o.Kind != judge.RevokeEverybody:
		case o.Outcome == judge.Open || o.Hidden > 0:
			excuses = append(excuses, Excuse{From: o.Began, Spares: o.Spares})
		case o.Outcome == judge.OK:
			excuses = append(excuses, Excuse{o.Began, o.Ended, o.Spares})
		}
	}
	return excuses
}

// Check returns what the browsers have done, and the first violation of P11 in each session. They must be at rest.
func Check(all []*Browser, excuses ...Excuse) (total Counts, violations []judge.Violation) {
	for _, b := range all {
		for _, s := range b.sessions {
			total.Add(s.counts)
			total.Logins++
			if s.copyUsed {
				total.Copies++
			}
			if s.copyUsed && !s.ended.IsZero() && !Excused(excuses, s.firstKey, s.began, s.ended) {
				total.Detected++
			}
			stands := func(f finding) bool { return !f.excusable || !Excused(excuses, s.firstKey, s.began, f.at) }
			if i := slices.IndexFunc(s.findings, stands); i >= 0 {
				violations = append(violations, judge.Violation{What: s.findings[i].text})
			}
		}
	}
	return total, violations
}
