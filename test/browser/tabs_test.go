//go:build unix

package browser

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/browsers"
)

var rotations = flag.Int("rotations", 0, "keep the five tabs open until their refresh cookie was replaced this often")

func TestMain(m *testing.M) {
	if os.Getenv(browserVariable) == "" {
		os.Exit(m.Run())
	}
	os.Exit(e2e.Main(m))
}

func TestFiveTabsStayLoggedInAcrossExpiriesAndKilledLeaders(t *testing.T) {
	program := os.Getenv(browserVariable)
	if program == "" {
		t.Skipf("%s names no browser: `make browser-test` runs this with Chromium", browserVariable)
	}
	example, c := build(t, "./docs/examples/webapp"), clusterWithBriefTokens(t)
	app, passwords := run(t, example, "--listen", "127.0.0.1:0")
	s := &story{chromium: launch(t, program), one: app}
	s.owner = s.profile()
	s.open(s.owner).logIn(app, "ada", passwordOf(t, "ada", passwords)).visit("about:blank")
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

// clusterWithBriefTokens starts three nodes, and sets the variables for their clients.
func clusterWithBriefTokens(t *testing.T) *e2e.Cluster {
	t.Helper()
	c := e2e.Start(t, 3)
	api, brief := c.Client(), &v1.Settings{DefaultTtl: durationpb.New(3 * time.Second)}
	_, err := api.UpdateSettings(t.Context(), &v1.UpdateSettingsRequest{Settings: brief})
	must(t, err)
	t.Setenv("KEYQUORUM_ADDR", strings.Join(api.Addresses(), ","))
	for name, value := range c.Env() {
		t.Setenv(name, value)
	}
	return c
}

// reloadAtOnce gives each tab its own URL, because the browser's cache queues requests for the same one.
func (s *story) reloadAtOnce(tabs []*tab) {
	s.t.Helper()
	var all sync.WaitGroup
	for i, b := range tabs {
		all.Go(func() {
			if err := b.call(b.session, "Page.navigate", params{"url": fmt.Sprint(s.one, "/?", i)}, nil); err != nil {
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
	for _, c := range s.cookies() {
		if c["name"] == name {
			return fmt.Sprint(c["value"])
		}
	}
	return ""
}
