package fsm

import (
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/keyquorum/keyquorum/fsm/internal/cowtree"
	"github.com/keyquorum/keyquorum/internal/audit"
)

// The cluster cannot revoke a legacy token. So while adoption is open, whatever logs a user out or changes claims marks
// that user, and no legacy token of a marked user is adopted.

var byUser = &cowtree.Order[string, string]{Key: func(user string) string { return user }, Compare: strings.Compare}

// Adopting reports whether adoption was opened, and has not closed for good. Settings.AdoptUntil can have passed: users
// are still marked then, since the clocks can be ahead.
func (h *head) Adopting() bool { return !h.settings.AdoptUntil.IsZero() && !h.adoptionClosed }

// Marked reports whether the user's legacy tokens are refused, although adoption is open.
func (v *View) Marked(user string) bool {
	_, marked := v.marks.Get(user)
	return marked
}

func (d *draft) mark(user string) {
	if _, marked := d.marks.Get(user); !marked && d.Adopting() {
		d.marks.Put(strings.Clone(user))
		d.markSum += xxhash.Sum64String(user)
	}
}

// markRecord is a marked user in a snapshot.
type markRecord struct{ user string }

func (m *markRecord) fields(c *codec) { c.text(1, "user", &m.user) }

// closeAdoption does nothing unless adoption is open.
func (d *draft) closeAdoption() {
	if d.Adopting() {
		d.adoptionClosed, d.marks, d.markSum = true, cowtree.New(byUser).Edit(), 0
		d.audit(audit.Record{Kind: audit.AdoptionClosed})
	}
}

// adoptsNow reports whether adoption is open, and its deadline has not passed.
func (d *draft) adoptsNow() bool { return d.Adopting() && d.now < d.settings.AdoptUntil.UnixMilli() }

func (op Login) checkAdoption(d *draft) *Refusal {
	switch _, marked := d.marks.Get(op.User); {
	case !op.adopts():
	case d.settings.AdoptUntil.IsZero():
		return &Refusal{
			Code:    CodeAdoption,
			Message: `the cluster adopts no legacy tokens: have an operator run "keyquorum settings adopt-until=TIME"`,
		}
	case !d.adoptsNow():
		return logInAgain("the adoption of legacy tokens has ended")
	case marked:
		return logInAgain("a logout or a change of claims has ended the user's legacy tokens")
	case op.LegacyExpires.Unix()*1000 <= d.now:
		return logInAgain("the legacy token has expired")
	}
	return nil
}

// checkDeadline checks a new Settings.AdoptUntil. The deadline can be moved until it has passed.
func (d *draft) checkDeadline(until time.Time) *Refusal {
	switch old := d.settings.AdoptUntil; {
	case until.Equal(old):
	case old.IsZero() && until.UnixMilli() <= d.now:
		return invalid("adoptUntil", "must be in the future: set it to the expiry of the last legacy token")
	case !old.IsZero() && !d.adoptsNow():
		return &Refusal{Code: CodeAdoption, Field: "adoptUntil", Message: "adoption has ended and cannot open again, " +
			"since revoked users could return: the remaining users have to log in"}
	}
	return nil
}
