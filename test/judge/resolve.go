package judge

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
)

// Resolve returns the history with each RevokeEverybody of unknown outcome replaced by what the audit chain shows.
// Unresolved, one such call could explain every later logout. An attempt without a record had no effect, and is left
// out. One with a record is still Open, as nobody has waited for it, but it begins as late as the history proves, and
// has Spares set.
//
// records is the cluster's whole chain, read after all other operations of the history had returned.
func Resolve(history []*Op, records []audit.Entry) (resolved []*Op, violations []Violation) {
	wipes := wipesIn(records)
	var attempts []*Op
	for _, o := range history {
		if o.Kind != RevokeEverybody {
			resolved = append(resolved, o)
			continue
		}
		attempts = append(attempts, slices.Repeat([]*Op{o}, o.openAttempts())...)
		if o.Outcome != OK {
			continue
		}
		confirmed := *o
		confirmed.Hidden, resolved = 0, append(resolved, &confirmed)
		if i := slices.IndexFunc(wipes, func(w wipe) bool { return w.before < o.Revision && o.Revision < w.after }); i >= 0 {
			confirmed.Spares, wipes = wipes[i].after, slices.Delete(wipes, i, i+1)
		} else {
			violations = append(violations, Violation{What: "P8: a revocation of everybody has no audit record", Ops: []*Op{o}})
		}
	}
	if len(wipes) > len(attempts) {
		what := fmt.Sprintf("P1: %d attempts of unknown outcome have revoked everybody %d times", len(attempts), len(wipes))
		return history, append(violations, Violation{What: what, Ops: attempts})
	}
	// Which attempt a record belongs to is unknown, but the n-th record needs n attempts to have begun.
	slices.SortFunc(attempts, func(a, b *Op) int { return cmp.Compare(a.Invoked, b.Invoked) })
	for i, w := range wipes {
		resolved = append(resolved, w.carriedOut(*attempts[i], history))
	}
	return resolved, violations
}

// openAttempts returns how many times the operation was sent without the caller learning the outcome.
func (o *Op) openAttempts() int {
	if o.Outcome == Open {
		return max(1, o.Hidden)
	}
	return o.Hidden
}

// spares reports whether the key is known to be newer than the effect of a revocation.
func (o *Op) spares(key uint64) bool { return o.Spares != 0 && key >= o.Spares }

// wipe is a RevokeEverybody in the audit chain, between the revisions of the keys that were made before and after it.
type wipe struct{ before, after uint64 }

func wipesIn(records []audit.Entry) (wipes []wipe) {
	var newest uint64
	for _, e := range records {
		if e.Kind == audit.EverybodyRevoked {
			wipes = append(wipes, wipe{newest, math.MaxUint64})
		} else if e.Kind == audit.KeyMade || e.Kind == audit.KeyRotated {
			key, _ := fsm.ParseKeyID(e.KeyID) // records of these kinds have a new key
			newest = key.Revision
			for i := range wipes {
				wipes[i].after = min(wipes[i].after, newest)
			}
		}
	}
	return wipes
}

// carriedOut returns the attempt as the cause of the wipe, which cannot precede the start of an earlier change.
func (w wipe) carriedOut(attempt Op, history []*Op) *Op {
	attempt.Outcome, attempt.Hidden, attempt.Revision, attempt.Sessions, attempt.Spares = Open, 0, 0, 0, w.after
	for _, o := range history {
		if o.Outcome == OK && isChange(o) && o.Revision <= w.before && o.Invoked > attempt.Invoked {
			attempt.Invoked, attempt.Began = o.Invoked, o.Began
		}
	}
	return &attempt
}
