package judge

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Front says how a process with grace took part in an operation: it has verified a token, or was asked to end the token's session.
type Front struct {
	// Process names the process. A restarted one has another name.
	Process string
	Grace   time.Duration
	// Token tells tokens apart.
	Token string
	// Graceful is set if the request was one that may be served in grace, and Marked if it was accepted as such.
	Graceful, Marked bool
	// Leased is set if the process had a lease at some moment of the operation.
	Leased bool
	// LeaseEnd is the latest that any lease can end which the process had got by the end of the operation.
	LeaseEnd time.Time
	// Batch is when the process had last got a batch of verdicts by then. It also asks for those without an operation.
	Batch time.Time
}

// Refuse is the Config.Refuse of a client for Guarded.
func Refuse(w http.ResponseWriter, r *http.Request, status int, err error) {
	w.WriteHeader(status)
	if a, ok := r.Context().Value(answerKey{}).(*answer); ok {
		a.refusal = err
	}
}

// Guarded is Verified for a request to the client's Require.
func (o *Op) Guarded(by *client.Client, r *http.Request) {
	var from answer
	by.Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		o.Front.Marked = client.FromContext(r.Context()).InGrace
	})).ServeHTTP(httptest.NewRecorder(), r.WithContext(context.WithValue(r.Context(), answerKey{}, &from)))
	if header := from.header.Load(); o.Front.Marked || header != nil && len(*header) == 0 {
		from.header.Store(nil) // an attempt has failed, so a verdict is from memory
	}
	o.readVerdict(from.refusal)
	o.readAnswer(&from)
}

// marked reports whether a token was accepted in grace.
func (o *Op) marked() bool { return o.Front.Marked }

// grace returns by how much the verdict may be older than a strict one.
func (o *Op) grace() time.Duration {
	if o.marked() {
		return o.Front.Grace
	}
	return 0
}

// checkGrace checks P12 for the marked acceptances. The others have to keep P2 and P4, and all have to keep P5.
func checkGrace(all []*Op, logins map[login][]*Op, add adder) {
	for _, o := range all {
		if !o.marked() {
			continue
		}
		if !o.Front.Graceful {
			add("P12: a strict route has accepted a token in grace", o)
		}
		if o.Began.After(o.Front.LeaseEnd.Add(o.Front.Grace)) {
			add("P12: a token was accepted more than the grace after the last lease", o)
		}
		mine := logins[login{o.User, o.Session}]
		checkLogoutInGrace(o, firstLogout(o, mine), all, add)
		checkKnownEnd(o, mine, add)
	}
}

// firstLogout returns the first revocation of a token that had returned when its verification began; nil if there is none.
func firstLogout(o *Op, ops []*Op) (first *Op) {
	for _, r := range ops {
		if r.Kind.revokes() && r.Outcome == OK && r.Returned < o.Invoked && r.ends(o.Key) && (first == nil || r.Returned < first.Returned) {
			first = r
		}
	}
	return first
}

// checkLogoutInGrace checks that the front has had no lease since the logout, and that the logout is no older than the grace.
func checkLogoutInGrace(o, logout *Op, all []*Op, add adder) {
	if logout == nil {
		return
	}
	if i := slices.IndexFunc(all, func(l *Op) bool { return l.Front.Leased && l.Invoked > logout.Returned && l.precedes(o) }); i >= 0 {
		add("P12: a token was accepted in grace although the front has had a lease since its logout", logout, all[i], o)
	}
	if o.Began.After(logout.Ended.Add(o.Front.Grace)) {
		add("P12: a token was accepted more than the grace after its logout", logout, o)
	}
}

// checkKnownEnd checks that the front was not asked to end the token's session, and has not refused the token before.
func checkKnownEnd(o *Op, ops []*Op, add adder) {
	for _, e := range ops {
		switch {
		case !e.precedes(o) || e.Front.Token != o.Front.Token:
		case e.Kind.revokes():
			add("P12: a token was accepted in grace by the front that was asked to end its session", e, o)
			return
		case e.Reason == v1.VerifyResponse_KEY_NOT_FOUND && o.Front.Batch.Before(e.Began) && !slices.ContainsFunc(ops, e.overtook):
			add("P12: a token was accepted in grace by a front that had refused it", e, o)
			return
		}
	}
}

// precedes reports whether the operation had returned at the same front when the later one began.
func (o *Op) precedes(later *Op) bool {
	return o.Front.Process == later.Front.Process && o.Returned < later.Invoked
}

// overtook reports whether a node's acceptance of the refused token can have reached the front after this refusal.
func (o *Op) overtook(other *Op) bool {
	return other.Front.Process == o.Front.Process && other.Front.Token == o.Front.Token && other.Returned > o.Invoked &&
		other.Kind == Verify && other.Outcome == OK && other.Reason == v1.VerifyResponse_NONE && !other.marked()
}

// GraceCounts shows that a history has put P12 to the test.
type GraceCounts struct {
	// Marked counts the acceptances in grace, and LoggedOut those among them whose logout had returned.
	Marked, LoggedOut int
	// Strict counts the strict requests that have failed within the grace, and RunOut the graceful ones that have failed after it.
	Strict, RunOut int
	// Logouts counts the failed logouts at fronts.
	Logouts int
}

// Add adds the counts of a history.
func (c *GraceCounts) Add(history []*Op) {
	logins := perLogin(history)
	for _, o := range history {
		f := o.Front
		unleased := o.Began.Sub(f.LeaseEnd)
		switch {
		case f.Marked:
			c.Marked++
			if firstLogout(o, logins[login{o.User, o.Session}]) != nil {
				c.LoggedOut++
			}
		case f.Process == "" || o.Outcome != Failed:
		case o.Kind.revokes():
			c.Logouts++
		case f.LeaseEnd.IsZero():
		case f.Graceful && unleased > f.Grace:
			c.RunOut++
		case !f.Graceful && unleased > 0 && unleased < f.Grace:
			c.Strict++
		}
	}
}
