package cluster_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// limitedIssuer creates an API token, and returns a context for its calls, and its id.
func limitedIssuer(t *testing.T, at *cluster.Member, limits *v1.APIToken_Limits) (context.Context, string) {
	t.Helper()
	made, err := at.Node().Services.Access.CreateAPIToken(cluster.As(t.Context()), &v1.CreateAPITokenRequest{
		Roles: []v1.APIToken_Role{v1.APIToken_ISSUER}, NeverExpires: true, Limits: limits,
	})
	if err != nil {
		t.Fatal(err)
	}
	return withAPIToken(t.Context(), made.GetId()), made.GetId()
}

// All calls are forwarded. The limit on users is checked before that, and tested in package rpc.
func TestLoginLimitsOfAPITokensComeBeforeReuse(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 2, cluster.Options{})
		m := c.Follower()
		phone := newHandset(t, m, &v1.LoginRequest{Audience: []string{"web", "bank"}})
		bare := newHandset(t, m, &v1.LoginRequest{})
		copied := phone.outrunCopy(m)
		web, _ := limitedIssuer(t, m, &v1.APIToken_Limits{Audiences: []string{"web"}})
		short, id := limitedIssuer(t, m, &v1.APIToken_Limits{
			Audiences: []string{"web", "bank"}, MaxTtl: durationpb.New(time.Minute),
		})
		want := func(code connect.Code, errs ...error) {
			t.Helper()
			for i, err := range errs {
				if connect.CodeOf(err) != code {
					t.Errorf("call %d: got %v, want %v", i, err, code)
				}
			}
		}
		logins := m.Node().Services.Logins
		_, claims := setRole(web, m, "web", "admin")
		_, login := logins.Login(short, &v1.LoginRequest{User: "ada", Audience: []string{"web"}})
		want(connect.CodePermissionDenied, copied.try(web, m), phone.try(web, m), bare.try(web, m), claims, login)
		_, err := logins.Refresh(short, &v1.RefreshRequest{RefreshToken: copied.refresh, Audience: new("shop")})
		want(connect.CodeAborted, err)
		res, err := logins.Refresh(short, &v1.RefreshRequest{RefreshToken: phone.refresh, Audience: new("web")})
		if err != nil || time.Until(res.GetExpiresAt().AsTime()) > time.Minute+time.Second {
			t.Errorf("with max-ttl, the token expires at %v: %v", res.GetExpiresAt(), err)
		}
		_, err = m.Node().Services.Access.RevokeAPIToken(cluster.As(t.Context()), &v1.RevokeAPITokenRequest{Id: id})
		if err != nil {
			t.Fatal(err)
		}
		_, claims = setRole(short, m, "web", "admin")
		_, login = logins.Login(short, &v1.LoginRequest{User: "ada", Session: phone.session})
		_, others := logins.RevokeOthers(short, &v1.RevokeOthersRequest{User: "ada", KeepSession: new("")})
		want(connect.CodeUnauthenticated, copied.try(short, m), phone.try(short, m), claims, login, others)
		phone.mustRefresh(m)
		copied.wantRefused(m, "reused")
	})
}

func TestLoginLeavesNothingReadable(t *testing.T) {
	in(t, func(t *testing.T) {
		var logged bytes.Buffer
		c := cluster.New(t, 1, cluster.Options{Config: func(cfg *node.Config) {
			snapshotting(cfg)
			cfg.TrailingLogs = 1 << 20
			cfg.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelDebug}))
		}})
		m, app := c.Leader(), application(t, c)
		phone := newHandset(t, m, &v1.LoginRequest{Audience: []string{"classified"}, Claims: roleClaim("classified")})
		change := &v1.SetClaimsRequest{User: "ada", Audience: "classified", Claims: roleClaim("classified too")}
		if _, err := app.SetClaims(t.Context(), change); err != nil {
			t.Fatal(err)
		}
		copied := phone.outrunCopy(m)
		state, _ := m.View().RefreshState("ada", phone.session)
		key, err := c.Keyring.OpenSecret("ada", state.Secret.Random, state.Sealed)
		if err != nil {
			t.Fatal(err)
		}
		snapshot := newestSnapshot(t, m)
		m.MustVerify(t, phone.refresh)
		_, asUser := app.Revoke(t.Context(), &v1.RevokeRequest{User: phone.refresh})
		_, reuse := app.Refresh(t.Context(), &v1.RefreshRequest{RefreshToken: copied.refresh})
		records := c.AwaitAudited()
		c.Shutdown(m)
		claimed, _ := token.ParseUnverified(phone.access)
		for place, content := range map[string][]byte{
			"Raft log": wholeLog(t, m), "snapshot": snapshot, "audit log": fmt.Appendf(nil, "%+v", records),
			"log or errors": fmt.Append(logged.Bytes(), asUser, reuse),
		} {
			if !bytes.Contains(content, []byte(phone.session)) {
				t.Errorf("the %s lacks even the session's id", place)
			}
			for i, hidden := range []string{
				"classified", phone.access, phone.refresh, copied.refresh, claimed.ID,
				string(key.Bytes()), hex.EncodeToString(key.Bytes()), base64.StdEncoding.EncodeToString(key.Bytes()),
			} {
				if bytes.Contains(content, []byte(hidden)) {
					t.Errorf("the %s has secret %d", place, i)
				}
			}
		}
	})
}

func newestSnapshot(t *testing.T, m *cluster.Member) []byte {
	t.Helper()
	all, err := m.Snapshots.List()
	if len(all) == 0 {
		t.Fatalf("no snapshot: %v", err)
	}
	_, r, err := m.Snapshots.Open(all[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	content, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func wholeLog(t *testing.T, m *cluster.Member) (content []byte) {
	t.Helper()
	last, _ := m.Logs.LastIndex()
	for i := range last {
		var entry raft.Log
		if err := m.Logs.GetLog(i+1, &entry); err != nil {
			t.Fatal(err)
		}
		content = append(content, entry.Data...)
	}
	return content
}
