package browser

import (
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/browsers"
)

var rotations = flag.Int("rotations", 0, "keep the five tabs open until their refresh cookie was replaced this often")

func TestFiveTabsStayLoggedInAcrossExpiriesAndKilledLeaders(t *testing.T) {
	s := &story{chromium: launch(t)}
	example, c := buildExample(t), e2e.Start(t, 3)
	brief := &v1.Settings{DefaultTtl: durationpb.New(3 * time.Second)}
	_, err := c.Client().UpdateSettings(t.Context(), &v1.UpdateSettingsRequest{Settings: brief})
	must(t, err)
	s.one, s.password, _ = startExample(t, example, c.Environ()...)
	s.owner = s.profile()
	s.open(s.owner).logIn(s.one, "ada", s.password).visit("about:blank")
	tabs := s.openTabs(5)

	began, rounds, replaced := time.Now(), 0, 0
	for refresh := s.cookie("__Host-refresh"); rounds < 6 || replaced < *rotations; rounds++ {
		if now := s.cookie("__Host-refresh"); now != refresh {
			refresh, replaced = now, replaced+1
		}
		if time.Since(began) > time.Duration(replaced+1)*(browsers.Quiet+timeout) {
			t.Fatal("the refresh cookie is not replaced")
		}
		leader, old := c.Leader(), s.cookie(client.DefaultCookieName)
		testkit.Await(t, "the access cookie to expire", func() bool {
			return old == "" || s.cookie(client.DefaultCookieName) != old
		})
		if rounds%2 == 1 {
			leader.Kill()
		}
		s.reloadAtOnce(tabs)
		if !leader.Running() {
			leader.Start()
			leader.AwaitReady()
		}
	}
	t.Logf("%d expiries, %d killed leaders, %d new refresh cookies", rounds, rounds/2, replaced)

	res, err := c.Client().Revoke(t.Context(), &v1.RevokeRequest{User: "ada"})
	if err != nil || res.GetSessions() != 1 {
		t.Fatalf("the logout ended %d sessions: %v", res.GetSessions(), err)
	}
	for _, b := range tabs {
		b.sees("You are logged out.")
	}
}

// reloadAtOnce gives each tab its own URL, because the browser's cache queues requests for the same one.
func (s *story) reloadAtOnce(tabs []*tab) {
	s.t.Helper()
	var all sync.WaitGroup
	for i, b := range tabs {
		all.Go(func() {
			if _, err := try(b, chromedp.Navigate(fmt.Sprint(s.one, "/?", i))); err != nil {
				s.t.Error(err)
			}
		})
	}
	all.Wait()
	for _, b := range tabs {
		b.sees("Hello, ada")
	}
}

// cookie returns the value of one of the owner's cookies; empty if there is none.
func (s *story) cookie(name string) string {
	s.t.Helper()
	for _, c := range s.cookies(s.owner) {
		if c.Name == name {
			return c.Value
		}
	}
	return ""
}
