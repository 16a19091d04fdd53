package main

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func (b *browser) setRole(app, user, role string, want int) {
	b.t.Helper()
	if got := b.do(http.MethodPost, app+"/role", url.Values{"user": {user}, "role": {role}}); got.StatusCode != want {
		b.t.Errorf("make %s %s: %s, want %d", user, role, got.Status, want)
	}
}

func (b *browser) mustHaveRole(app, role string) {
	b.t.Helper()
	got := b.get(app).body
	if !strings.Contains(got, "<strong>"+role+"</strong>") || strings.Contains(got, `"/role"`) != (role == admin) {
		b.t.Errorf("want the page of the role %s:\n%s", role, got)
	}
}

func adaAndBob(t *testing.T, app string) (ada, bob *browser) {
	t.Helper()
	ada, bob = newBrowser(t, chrome), newBrowser(t, firefox)
	ada.mustLogIn(app, "ada", adasPassword)
	bob.mustLogIn(app, "bob", bobsPassword)
	return ada, bob
}

func TestARoleChangesAtOnceAtAllInstances(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	one, other := start(t, cluster, io.Discard), start(t, cluster, io.Discard)
	ada, bob := adaAndBob(t, one)
	ada.setRole(one, "ada", member, http.StatusForbidden)
	ada.setRole(one, "eve", admin, http.StatusBadRequest)
	ada.setRole(one, "bob", "king", http.StatusBadRequest)
	bob.mustHaveRole(other, member)
	ada.setRole(one, "bob", admin, http.StatusOK)
	bob.mustHaveRole(other, admin)
	ada.setRole(one, "bob", member, http.StatusOK)
	bob.setRole(other, "ada", member, http.StatusForbidden)
	bob.mustHaveRole(other, member)
}

func TestChangingARoleNeedsARecentLogin(t *testing.T) {
	t.Parallel()
	cluster := clienttest.NewWith(t, clienttest.Settings{NoLeases: true}) // a lease would not notice Advance
	app := start(t, cluster, io.Discard)
	ada, bob := adaAndBob(t, app)
	cluster.Advance(recentLogin + time.Minute)
	ada.setCookie(app, "") // only the nodes' clock has moved, and a refresh tells the application
	got := ada.do(http.MethodPost, app+"/role", url.Values{"user": {"bob"}, "role": {admin}})
	testkit.Contains(t, got.body, "enter your password again", `name="name" value="ada"`)
	bob.mustHaveRole(app, member)
	ada.mustSee(app, "ada")

	ada.mustLogIn(app, "ada", adasPassword)
	ada.setRole(app, "bob", admin, http.StatusOK)
	bob.mustHaveRole(app, admin)
}

func TestASlowCallDoesNotUndoADemotion(t *testing.T) {
	t.Parallel()
	for _, slow := range []string{"Login", "SetClaims"} {
		t.Run(slow, func(t *testing.T) {
			var demote atomic.Pointer[func()]
			app := (&instance{cluster: clienttest.New(t), log: io.Discard, before: func(r *http.Request) {
				if strings.HasSuffix(r.URL.Path, slow) && demote.Load() != nil {
					(*demote.Swap(nil))()
				}
			}}).start(t)
			ada, bob := adaAndBob(t, app)
			demote.Store(new(func() { ada.setRole(app, "bob", member, http.StatusOK) }))
			ada.setRole(app, "bob", admin, http.StatusOK)
			if slow == "Login" {
				bob.mustLogIn(app, "bob", bobsPassword)
			}
			bob.mustHaveRole(app, member)
			if n := strings.Count(bob.get(app).body, "<li>"); n != 1 {
				t.Errorf("bob has %d sessions", n)
			}
		})
	}
}
