package cluster_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// handset is a device of ada's, with its newest tokens.
type handset struct {
	t                        *testing.T
	session, access, refresh string
}

func newHandset(t *testing.T, at *cluster.Member, req *v1.LoginRequest) *handset {
	t.Helper()
	req.User = "ada"
	res, err := at.Node().Services.Logins.Login(cluster.As(t.Context()), req)
	if err != nil {
		t.Fatal(err)
	}
	return &handset{t, res.GetSession(), res.GetToken(), res.GetRefreshToken()}
}

func (h *handset) try(ctx context.Context, at *cluster.Member) error {
	res, err := at.Node().Services.Logins.Refresh(ctx, &v1.RefreshRequest{RefreshToken: h.refresh})
	if err != nil {
		return err
	}
	if h.access = res.GetToken(); res.RefreshToken != nil {
		h.refresh = res.GetRefreshToken()
	}
	return nil
}

func (h *handset) mustRefresh(at *cluster.Member) {
	h.t.Helper()
	if err := h.try(cluster.As(h.t.Context()), at); err != nil {
		h.t.Fatal(err)
	}
}

// wantRefused checks that a refresh tells the user to log in, and why.
func (h *handset) wantRefused(at *cluster.Member, why string) {
	h.t.Helper()
	if err := h.try(cluster.As(h.t.Context()), at); !mustLogIn(err) || !strings.Contains(err.Error(), why) {
		h.t.Errorf("got %v, want a refusal with %q", err, why)
	}
}

// outrunCopy returns a copy of the device whose refresh token has been spent since.
func (h *handset) outrunCopy(at *cluster.Member) *handset {
	h.t.Helper()
	copied := *h
	for range 2 {
		time.Sleep(fsm.QuietAfter + time.Second)
		h.mustRefresh(at)
	}
	return &copied
}

// role returns a claim of the access token; empty if the token is invalid.
func (h *handset) role(at *cluster.Member, audience string) string {
	h.t.Helper()
	res, err := at.Node().Services.Tokens.Verify(h.t.Context(), &v1.VerifyRequest{Token: h.access, Audience: audience})
	if err != nil {
		h.t.Fatal(err)
	}
	return res.GetClaims().GetFields()["role"].GetStringValue()
}

func mustLogIn(err error) bool {
	return errors.Is(err, &fsm.Refusal{Code: fsm.CodeSessionEnded}) || connect.CodeOf(err) == connect.CodeAborted
}

func roleClaim(role string) *structpb.Struct {
	return &structpb.Struct{Fields: map[string]*structpb.Value{"role": structpb.NewStringValue(role)}}
}

func setRole(ctx context.Context, at *cluster.Member, audience, role string) (*v1.SetClaimsResponse, error) {
	req := &v1.SetClaimsRequest{User: "ada", Audience: audience, Claims: roleClaim(role)}
	return at.Node().Services.Logins.SetClaims(ctx, req)
}

func adasSessions(t *testing.T, at *cluster.Member) []*v1.Session {
	t.Helper()
	res, err := at.Node().Services.Tokens.Sessions(t.Context(), &v1.SessionsRequest{User: "ada"})
	if err != nil {
		t.Fatal(err)
	}
	return res.GetSessions()
}

func TestLoginOutlastsItsKeysAndItsLeader(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		phone := newHandset(t, c.Follower(), &v1.LoginRequest{
			Ttl: durationpb.New(10 * time.Second), Idle: durationpb.New(time.Minute),
			Label: new("Ada's phone"), Audience: []string{"web"}, Claims: roleClaim("admin"),
		})
		c.Await("the key to go", func() bool { return c.Leader().View().DormantCount() == 1 })
		all := adasSessions(t, c.Follower())
		if len(all) != 1 || all[0].GetKeyId() != "" || all[0].GetLabel() != "Ada's phone" || all[0].GetExpiresAt() != nil ||
			time.Until(all[0].GetRefreshExpiresAt().AsTime()).Round(10*time.Second) != 50*time.Second {
			t.Errorf("the dormant session is listed as %v", all)
		}
		c.Kill(c.Leader())
		phone.mustRefresh(c.Follower())
		c.AwaitAgreed()
		if got := phone.role(c.Leader(), "web"); got != "admin" {
			t.Errorf("the role is %q", got)
		}
		time.Sleep(time.Minute + time.Second)
		if all := adasSessions(t, c.Follower()); len(all) != 0 {
			t.Errorf("after the idle limit: %v", all)
		}
		phone.wantRefused(c.Follower(), "log in")
	})
}

func TestLoginIsRepeatedOnlyByTheSameRequest(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		m := c.Leader()
		req := &v1.LoginRequest{RequestId: "one", Claims: roleClaim("admin")}
		first, second := newHandset(t, m, req), newHandset(t, m, req)
		if first.session != second.session || first.refresh == second.refresh {
			t.Error("a repeat must make another offer in the same session")
		}
		first.mustRefresh(m)
		second.mustRefresh(m)
		other := newHandset(t, m, &v1.LoginRequest{RequestId: "one", Session: first.session, Claims: roleClaim("guest")})
		if first.role(m, "") != "" || other.role(m, "") != "guest" {
			t.Error("a login with other claims did not replace the session")
		}
		first.wantRefused(m, "has ended")
		logOut(t, c, &v1.RevokeRequest{Token: &first.access})
		logOut(t, c, &v1.RevokeRequest{Token: &first.refresh})
		other.mustRefresh(m)
		if a, b := newHandset(t, m, &v1.LoginRequest{}), newHandset(t, m, &v1.LoginRequest{}); a.session == b.session {
			t.Error("logins without a request id share a session")
		}
	})
}

func TestLoginIsEndedByAnyOfItsTokens(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		m := c.Leader()
		for name, choose := range map[string]func(*handset) string{
			"access":  func(h *handset) string { return h.access },
			"refresh": func(h *handset) string { return h.refresh },
			"spent":   func(h *handset) string { return h.outrunCopy(m).refresh },
			"keyless": func(h *handset) string {
				c.Await("the key to go", func() bool { return m.View().DormantCount() == 1 })
				return h.access
			},
		} {
			phone := newHandset(t, m, &v1.LoginRequest{Ttl: durationpb.New(time.Second)})
			req := &v1.RevokeRequest{Token: new(choose(phone))}
			if res, err := m.Node().Services.Tokens.Revoke(cluster.As(t.Context()), req); res.GetSessions() != 1 {
				t.Errorf("%s: %v, %v", name, res, err)
			}
			phone.wantRefused(m, "has ended")
		}
	})
}

func TestLoginClaimsChangeForOneAudience(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		m := c.Follower()
		web := newHandset(t, m, &v1.LoginRequest{Audience: []string{"web"}, Claims: roleClaim("admin")})
		shop := newHandset(t, m, &v1.LoginRequest{Audience: []string{"shop"}, Claims: roleClaim("admin")})
		m.MustIssue(t, "ada", time.Hour)
		res, err := setRole(cluster.As(t.Context()), m, "web", "guest")
		if res.GetSessions() != 1 || res.GetPlainSessions() != 1 || web.role(m, "web") != "" {
			t.Fatalf("%v, %v, and the old token has the role %q", res, err, web.role(m, "web"))
		}
		const why = "left out: 1 session without the request's audience; 1 session without a refresh token, whose claims cannot change"
		if res.GetOtherAudienceSessions() != 1 || res.GetNote() != why {
			t.Errorf("the response does not say what it left out: %v", res)
		}
		res, err = setRole(cluster.As(t.Context()), m, "", "nobody")
		if res.GetSessions() != 0 || res.GetOtherAudienceSessions() != 2 || !strings.Contains(res.GetNote(), "2 sessions with an audience") {
			t.Errorf("without an audience: %v, %v", res, err)
		}
		web.mustRefresh(m)
		if a, b := web.role(m, "web"), shop.role(m, "shop"); a != "guest" || b != "admin" {
			t.Errorf("the roles are %q and %q", a, b)
		}
		others := &v1.RevokeOthersRequest{User: "ada", KeepSession: &web.session}
		if res, err := m.Node().Services.Logins.RevokeOthers(cluster.As(t.Context()), others); res.GetSessions() != 2 {
			t.Errorf("logging out the others: %v, %v", res, err)
		}
		web.mustRefresh(m)
	})
}

func TestLoginClaimsChangeForTheMostAndLargestSessions(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		for range fsm.MaxSessions {
			newHandset(t, c.Leader(), &v1.LoginRequest{})
		}
		ctx, longest := cluster.As(t.Context()), strings.Repeat("x", 2048-len(`{"role":""}`))
		if res, err := setRole(ctx, c.Follower(), "", longest); res.GetSessions() != fsm.MaxSessions {
			t.Errorf("%v, %v", res, err)
		}
		if _, err := setRole(ctx, c.Leader(), "", longest+"x"); !isInvalid(err, "claims") {
			t.Errorf("one more byte: %v", err)
		}
	})
}

func TestLoginByAdoption(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		m, ctx, until := c.Leader(), cluster.As(t.Context()), timestamppb.New(time.Now().Add(time.Hour).Round(time.Second))
		services := m.Node().Services
		open := &v1.UpdateSettingsRequest{Settings: &v1.Settings{AdoptUntil: until}}
		if _, err := services.Settings.UpdateSettings(ctx, open); err != nil {
			t.Fatal(err)
		}
		adopt := func(audience string) error {
			_, err := services.Logins.Adopt(ctx, &v1.AdoptRequest{
				User: "ada", LegacyHash: make([]byte, sha256.Size), LegacyExpiresAt: until, Audience: []string{audience},
			})
			return err
		}
		if err := errors.Join(adopt("web"), adopt("shop"), adopt("web")); err != nil || len(adasSessions(t, m)) != 2 {
			t.Errorf("two audiences have the sessions %v: %v", adasSessions(t, m), err)
		}
		if _, err := services.Tokens.Revoke(ctx, &v1.RevokeRequest{Token: new("a.legacy.token")}); !isInvalid(err, "token") {
			t.Errorf("a logout by a legacy token: %v", err)
		}
		logOut(t, c, &v1.RevokeRequest{User: "ada"})
		if err := adopt("web"); !mustLogIn(err) {
			t.Errorf("after a logout: %v", err)
		}
	})
}

func TestLoginNeedsTheUpgrade(t *testing.T) {
	in(t, func(t *testing.T) {
		foreign := newHandset(t, cluster.New(t, 1, cluster.Options{}).Leader(), &v1.LoginRequest{})
		c := newMixedCluster(t, "n1", "n2", "n3")
		m, ctx := c.Leader(), cluster.As(t.Context())
		services := m.Node().Services
		_, login := services.Logins.Login(ctx, &v1.LoginRequest{User: "ada"})
		_, others := services.Logins.RevokeOthers(ctx, &v1.RevokeOthersRequest{User: "ada", KeepSession: new("")})
		_, label := services.Tokens.Issue(ctx, &v1.IssueRequest{User: "ada", Label: new("phone")})
		_, claims := setRole(ctx, m, "", "guest")
		for i, err := range []error{login, others, label, claims, foreign.try(ctx, m)} {
			if !errors.Is(err, fault.ErrFormat) {
				t.Errorf("call %d: %v", i, err)
			}
		}
		c.Partition(m)
		if _, err := setRole(ctx, m, "", "guest"); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("a leader that can have missed an upgrade: %v", err)
		}
	})
}

func TestLoginMetrics(t *testing.T) {
	in(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		m := cluster.New(t, 1, cluster.Options{Config: func(cfg *node.Config) { cfg.Registry = registry }}).Leader()
		want := func(name, values string) {
			t.Helper()
			if got := countersOf(t, registry, name); got != values {
				t.Errorf("%s: got %s, want %s", name, got, values)
			}
		}
		want("keyquorum_refreshes_total", "access_only=0 ended=0 invalid=0 no_proof=0 offered=0 proven=0 repeated=0 reused=0 stale_proof=0 wrong_proof=0")
		newHandset(t, m, &v1.LoginRequest{Session: "phone"})
		phone := newHandset(t, m, &v1.LoginRequest{Session: "phone"})
		phone.mustRefresh(m)
		copied := phone.outrunCopy(m)
		time.Sleep(fsm.QuietAfter + time.Second)
		lost := *phone
		lost.mustRefresh(m)
		phone.mustRefresh(m)
		copied.wantRefused(m, "reused")
		phone.wantRefused(m, "has ended")
		(&handset{t: t, refresh: "kqr_"}).wantRefused(m, "not a whole")
		want("keyquorum_refreshes_total", "access_only=1 ended=1 invalid=1 no_proof=0 offered=3 proven=0 repeated=1 reused=1 stale_proof=0 wrong_proof=0")
		want("keyquorum_logins_total", "adoption=0 login=2")
		want("keyquorum_sessions_surplus_total", "0")
	})
}

// countersOf returns the series of a counter as "label=value label=value".
func countersOf(t *testing.T, registry *prometheus.Registry, name string) (all string) {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, series := range f.GetMetric() {
			for _, label := range series.GetLabel() {
				all += label.GetValue() + "="
			}
			all += fmt.Sprint(series.GetCounter().GetValue(), " ")
		}
	}
	return strings.TrimSpace(all)
}
