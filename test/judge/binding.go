package judge

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// The bounds of P13. They repeat the manual, so that a change of the product's constants fails the check.
const (
	challengeLife    = 2 * time.Minute
	registrationTime = time.Minute
	// bindingSlack allows for the errors of two nodes' clocks.
	bindingSlack = 4 * time.Second
)

// Device is what has happened with one device's key. No other device has the same user.
type Device struct {
	User string
	// Proofs is the number of good proofs that the key has signed.
	Proofs int
	// Grants are the access tokens that anybody has got, the owner or a thief.
	Grants []Grant
}

// Grant is an access token, with the request that got it.
type Grant struct {
	// TokenID is the token's jti, and Request describes the request.
	TokenID, Request string
	// Login is set if the request was a login.
	Login bool
	// Signed and Sent order the signing of the request's proof and its sending among all such events of the device. Signed is 0
	// unless the proof is a good one by the device's key.
	Signed, Sent int64
	// Age is the time between them. The proof's challenge is older still.
	Age time.Duration
}

// stage is the state of a session's binding.
type stage int

const (
	unbound stage = iota
	registered
	bound
	// beginning is the stage of the token of the login that began the session, whatever that login did.
	beginning
)

// CheckBinding checks P13: once a session is bound, each of its tokens comes from a fresh proof by its key, and no challenge works
// twice. records is the cluster's whole audit chain. It shows when the session became bound, and also has the tokens that nobody got.
func CheckBinding(d Device, records []audit.Entry) (found []Violation) {
	add := func(format string, args ...any) {
		found = append(found, Violation{What: "P13: " + d.User + ": " + fmt.Sprintf(format, args...)})
	}
	stages := d.readChain(records, add)
	for i, g := range d.Grants {
		at, known := stageOf(stages, g.TokenID)
		switch proven := g.Signed != 0; {
		case !known:
			add("the token for %s is not on record", g.Request)
		case proven && at != bound:
			add("%s has not bound the session", g.Request)
		case proven && g.Age > challengeLife+bindingSlack:
			add("%s has got a token with a challenge that was %v old", g.Request, g.Age)
		case !proven && at == bound:
			add("%s has got a token of the bound session without a good proof", g.Request)
		case g.Login && at == registered:
			add("%s has got a token after a key was stored", g.Request)
		}
		// Whichever was applied first has spent the other's challenge.
		rival := func(h Grant) bool { return g.Signed != 0 && h.Signed != 0 && g.Signed < h.Sent && h.Signed < g.Sent }
		if j := slices.IndexFunc(d.Grants[:i], rival); j >= 0 {
			add("%s and %s have both got a token, though both proofs were signed before either was sent", d.Grants[j].Request, g.Request)
		}
	}
	return found
}

// readChain checks the user's records, and returns the stage in which each token was issued, by its id.
func (d Device) readChain(records []audit.Entry, add func(string, ...any)) map[string]stage {
	records = slices.DeleteFunc(slices.Clone(records), func(e audit.Entry) bool { return e.Subject != d.User })
	logins, now, stages := make(map[string]audit.Entry), make(map[string]stage), make(map[string]stage)
	whileBound := 0
	for _, e := range records {
		login := logins[e.Session]
		switch {
		case e.Kind == audit.KeyMade && e.Reason == audit.Login: // also a repeated one, after the session's end
			logins[e.Session], now[e.Session] = e, unbound
		case e.Kind == audit.DeviceRegistered && e.Position != login.Position:
			if after := time.Duration(e.Time-login.Time) * time.Millisecond; after > registrationTime+bindingSlack {
				add("a key was stored %v after the login", after)
			}
			if now[e.Session] != unbound {
				add("a second key was stored")
			}
			now[e.Session] = max(now[e.Session], registered)
		case e.Kind == audit.SessionBound:
			now[e.Session] = bound
		case e.Kind != audit.TokenIssued:
		case e.Position == login.Position:
			stages[e.TokenID] = beginning
		case now[e.Session] == bound:
			stages[e.TokenID] = bound
			whileBound++
		default:
			stages[e.TokenID] = now[e.Session]
		}
	}
	if whileBound > d.Proofs {
		add("%d tokens of the bound session are on record, but its key has signed %d proofs", whileBound, d.Proofs)
	}
	return stages
}

// stageOf looks a token up by its jti, which begins with the id in its record.
func stageOf(stages map[string]stage, jti string) (stage, bool) {
	for id, at := range stages {
		if strings.HasPrefix(jti, id) {
			return at, true
		}
	}
	return unbound, false
}
