package sim_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/test/sim"
)

// TestGrace has no faults but the outages of the application with grace. So it also checks that the marks end with them.
func TestGrace(t *testing.T) {
	eachSeed(t, 0, 2, 20, func(t *testing.T, seed uint64) {
		r := run(t, seed, sim.Options{Faults: []sim.Fault{sim.AppOutage}, Duration: 50 * time.Second}) // time for outages after an idle one
		outlastsLease := func(s sim.Step) bool { return s.For > 5*time.Second }
		if r.Bit[sim.AppOutage] == 0 && slices.ContainsFunc(r.Plan.Steps, outlastsLease) {
			t.Errorf("no token was accepted in grace\n%s", r.Story())
		}
		if r.Front.Logins > 0 && r.Front.Early == 0 { // a cluster in an old format has no logins
			t.Errorf("no token was refreshed early\n%s", r.Story())
		}
	})
}

// lackingGrace is lacking for P12.
func lackingGrace() []string {
	return below([]minimum{
		{"acceptances in grace", total.grace.Marked, 500},
		{"acceptances in grace after a logout", total.grace.LoggedOut, 10},
		{"strict requests that failed within the grace", total.grace.Strict, 500},
		{"graceful requests that failed after the grace", total.grace.RunOut, 100},
		{"failed logouts at a front", total.grace.Logouts, 50},
		{"early refreshes", total.front.Early, 200},
		{"acceptances in grace of tokens from early refreshes", total.front.EarlyMarked, 25},
		{"requests with such tokens after their logouts", total.front.EarlyEnded, 100},
		{"leases of a front after its idle limit", total.front.Idle, 8},
		{"outages with grace right after such idleness", total.front.IdleMarked, 3},
	})
}

// minimum says how often something has to happen in 100 seeds.
type minimum struct {
	what        string
	got, per100 int
}

func below(all []minimum) (short []string) {
	for _, c := range all {
		if least := c.per100 * total.seeds / 100; c.got < least {
			short = append(short, fmt.Sprintf("FAIL: %d %s in %d seeds, want %d", c.got, c.what, total.seeds, least))
		}
	}
	return short
}
