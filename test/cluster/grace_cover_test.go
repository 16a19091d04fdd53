package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// A front that has moved keeps its verdicts, and has those in use verified anew before it drops the others.
func TestGraceOutlastsAMove(t *testing.T) {
	inFront(t, func(_ *testing.T, f *front) {
		ada := f.login("ada", "phone", client.WithTTL(time.Hour))
		for _, wait := range []time.Duration{time.Second, 21 * time.Minute} {
			f.loseLease()
			f.tamper.Store(nil)
			f.awaitLease()
			if wait > time.Minute {
				time.Sleep(5 * time.Second)
				f.expect(fresh, "after the move", ada)
			}
			time.Sleep(wait)
			f.cutOff()
			f.expect(marked, fmt.Sprint(wait, " after a move"), ada)
			f.c.Net.Rejoin(f.host)
			f.awaitLease()
		}
	})
}

// Tokens that were issued here, or verified before there was a lease, are cached as the node knows of.
func TestGraceCoversNewTokens(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		other := newService(t, f.c, "other")
		first, err := other.Issue(t.Context(), "first", nil)
		succeed(t, err)
		f.expect(fresh, "the front's first request", first)
		time.Sleep(5 * time.Second)
		plain, err := f.Issue(t.Context(), "plain", nil)
		succeed(t, err)
		revoked, err := f.Issue(t.Context(), "revoked", nil)
		succeed(t, err)
		elsewhere, err := other.Issue(t.Context(), "refreshed", nil, client.WithRefresh(0, 0))
		succeed(t, err)
		refreshed, err := f.Refresh(t.Context(), elsewhere.RevealRefresh())
		succeed(t, err)
		f.login("ada", "phone")
		replacing := f.login("ada", "phone")
		succeed(t, other.RevokeUser(t.Context(), "revoked"))
		f.expect(unauthorized, "a new token that was revoked", revoked)
		f.cutOff()
		for name, token := range map[string]*client.Token{"first": first, "plain": plain, "refreshed": refreshed, "replacing": replacing} {
			f.expect(marked, name, token)
		}
	})
}

// The followed node is behind when it first sees the new token, and so knows only when the old one expires.
func TestGraceCoversARefreshedTokenBeyondTheOldOnesExpiry(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		f, leader, followers := newFront(t, c), c.Leader(), c.Followers()
		old, err := newService(t, c, "other").Issue(t.Context(), "ada", nil, client.WithTTL(time.Minute), client.WithRefresh(0, 0))
		succeed(t, err)
		f.tamper.Store(new(roundTrip(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/Follow") && r.URL.Hostname() != followers[0].Host {
				return nil, errors.New("the front is to follow another node")
			}
			return nil, nil //nolint:nilnil // the node answers
		})))
		f.expect(fresh, "the old token", old)
		f.awaitLease()
		time.Sleep(20 * time.Second)
		c.Net.Hold(leader.Host, followers[0].Host)
		renewed, err := f.Refresh(t.Context(), old.RevealRefresh())
		succeed(t, err)
		time.Sleep(50 * time.Millisecond)
		c.Heal()
		time.Sleep(3 * time.Second)
		f.cutOff()
		time.Sleep(time.Until(old.ExpiresAt))
		f.expect(marked, "after the old token's expiry", renewed)
	})
}

type anyLegacyToken struct{}

func (anyLegacyToken) VerifyLegacy(context.Context, string) (client.LegacyToken, error) {
	return client.LegacyToken{User: "ada", ExpiresAt: time.Now().Add(time.Hour)}, nil
}

func TestGraceCoversLegacyTokens(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		open := &v1.Settings{AdoptUntil: timestamppb.New(time.Now().Add(time.Hour).Round(time.Second))}
		_, err := c.Leader().Node().Services.Settings.UpdateSettings(cluster.As(t.Context()), &v1.UpdateSettingsRequest{Settings: open})
		succeed(t, err)
		f := newFront(t, c, func(cfg *client.Config) { cfg.Legacy = anyLegacyToken{} })
		r := f.request(http.MethodGet)
		r.Header.Set("Authorization", "Bearer a.b.c")
		expect := func(want string) {
			t.Helper()
			if got, _ := serveGuarded(f.Require, r); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
		expect(fresh)
		time.Sleep(time.Second)
		f.cutOff()
		expect(marked)
		if _, err := f.LogoutBrowser(httptest.NewRecorder(), r.WithContext(briefly(t))); err == nil {
			t.Fatal("a logout has succeeded without a cluster")
		}
		expect(unavailable)
	})
}

func TestGraceCoversTheFirstRequestOfAFront(t *testing.T) {
	inFront(t, func(t *testing.T, f *front) {
		ada, err := newService(t, f.c, "other").Issue(t.Context(), "ada", nil)
		succeed(t, err)
		time.Sleep(5 * time.Second)
		f.expect(fresh, "the first request", ada)
		f.cutOff()
		f.expect(marked, "in an outage that begins at once", ada)
	})
}
