package server_test

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// test/compat/datadir/write says what the directories hold.
func TestDataDirectoriesOfReleasedFormatsOpenWhole(t *testing.T) {
	archives := map[string]int{"release-0.1.0": 2}
	for format := 1; format <= fsm.NewestFormat; format++ {
		archives["format-"+strconv.Itoa(format)] = format
	}
	for name, format := range archives {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := unpack(t, "../../test/compat/datadir/"+name+".zip")
			read := func(name string) string {
				text, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil {
					t.Error(err)
				}
				return strings.TrimSpace(string(text))
			}
			keyring, err := seal.File(filepath.Join(dir, "keyring")).Load(t.Context())
			written, invalid := strconv.ParseInt(read("time"), 10, 64)
			if err := errors.Join(err, invalid); err != nil {
				t.Fatal(err)
			}
			if format >= 3 && (strings.Contains(read("data/raft.db"), "bob-bound") || !strings.Contains(read("data/raft.db.journal"), "bob-bound")) {
				t.Error("the last sessions must be only in the journal")
			}
			const auditFile = "data/audit/00000000000000000001.jsonl"
			records, age := read(auditFile), time.Since(time.Unix(written, 0).Add(time.Minute))
			cfg := testServer(filepath.Join(dir, "data"), keyring, t.Output())
			cfg.Node.Wall = func() time.Time { return time.Now().Add(-age) }

			runServer(t, cfg, func(ctx context.Context, s *server.Server) {
				testkit.Eventually(t, s.Ready)
				for file, want := range map[string]v1.VerifyResponse_Reason{
					"valid": v1.VerifyResponse_NONE, "revoked": v1.VerifyResponse_KEY_NOT_FOUND,
				} {
					for i, token := range strings.Split(read(file), "\n") {
						res, err := s.Services.Tokens.Verify(ctx, &v1.VerifyRequest{Token: token})
						if err != nil || res.GetReason() != want {
							t.Errorf("%s token %d: %v, %v", file, i+1, res.GetReason(), err)
						}
					}
				}
				v := s.View()
				if v.Format() != format || v.Settings().DefaultTTL != 2*time.Hour || len(v.APITokens()) != 2 {
					t.Errorf("format %d, %d API tokens, settings %+v", v.Format(), len(v.APITokens()), v.Settings())
				}
				if format >= 2 {
					checkStoredLogins(t, v)
					checkRefreshTokens(ctx, t, s, read("refreshable"), read("ended"))
				}
				if format >= 3 {
					checkDevices(ctx, t, s, read("devices"))
				}
				if name != "format-1" && name != "format-2" { // these two lack the secrets
					checkAPITokens(t, v, read("api-tokens"), read("revoked-api-tokens"))
				}
				if _, err := s.Services.Tokens.Issue(ctx, &v1.IssueRequest{User: "carol"}); err != nil {
					t.Error(err)
				}
			})
			if added, kept := strings.CutPrefix(read(auditFile), records); !kept || !strings.Contains(added, "carol") {
				t.Errorf("the audit file was not continued:\n%s", added)
			}
		})
	}
}

// checkStoredLogins checks ada's sessions, which are in the snapshot, and bob's, which are in the log.
func checkStoredLogins(t *testing.T, v *fsm.View) {
	t.Helper()
	if s := v.Settings(); s.MaxSession != 240*time.Hour || s.SessionsPerUser != 50 || !v.Adopting() {
		t.Errorf("adopting: %t; settings %+v", v.Adopting(), s)
	}
	for _, user := range []string{"ada-", "bob-"} {
		if v.Label(user+"labelled", "") != "Desk" || !v.Marked(user+"gone") || v.Marked(user+"adopted") {
			t.Errorf("%s: a label, or a mark against adoption, is wrong", user)
		}
	}
	for _, s := range v.SessionsAfter("", "", v.SessionCount()) {
		_, kind, _ := strings.Cut(s.User(), "-")
		state, refreshes := v.RefreshState(s.User(), s.ID())
		if label := v.Label(s.User(), s.ID()); kind == "gone" || refreshes != (label == "Tablet") ||
			s.Dormant() != (kind == "dormant") || state.Adopted != (kind == "adopted") {
			t.Errorf("%s: label %q, dormant %t, adopted %t", s.User(), label, s.Dormant(), state.Adopted)
		}
	}
}

// checkAPITokens checks that the valid secrets still fit their hashes, and have their roles and limits.
func checkAPITokens(t *testing.T, v *fsm.View, valid, revoked string) {
	t.Helper()
	for i, secret := range strings.Split(valid+"\n"+revoked, "\n") {
		id, hash, parsed := identity.ParseAPIToken(secret)
		token, found := v.APIToken(id)
		if !parsed || found != strings.Contains(valid, secret) {
			t.Errorf("API token %d: well-formed %t, found %t", i+1, parsed, found)
		}
		if found && (!bytes.Equal(token.Hash, hash[:]) || !slices.Equal(token.Roles, []string{"issuer"}) ||
			!slices.Equal(token.Limits.Users, []string{token.Name}) || !token.Expires.IsZero()) {
			t.Errorf("API token %d is %+v", i+1, token)
		}
	}
}

func checkRefreshTokens(ctx context.Context, t *testing.T, s *server.Server, refreshable, ended string) {
	t.Helper()
	tokens := regexp.MustCompile(`\bkqr_[\w-]+`).FindAllString(refreshable+ended, -1)
	if len(tokens) != 12 {
		t.Errorf("the archive has %d refresh tokens", len(tokens))
	}
	for i, token := range tokens {
		res, err := s.Services.Logins.Refresh(ctx, &v1.RefreshRequest{RefreshToken: token})
		refusal, refused := errors.AsType[*fsm.Refusal](err)
		if strings.Contains(ended, token) != (err != nil) ||
			err != nil && (!refused || refusal.Code != fsm.CodeSessionEnded) {
			t.Errorf("refresh token %d: %v", i+1, err)
		}
		if err != nil {
			continue
		}
		claims, _ := base64.RawURLEncoding.DecodeString(strings.Split(res.GetToken(), ".")[1])
		if !strings.Contains(string(claims), `"role":"admin"`) {
			t.Errorf("refresh token %d gives the claims %s", i+1, claims)
		}
	}
}

// checkDevices checks that the keys are stored, and that bound sessions still need a proof that has not been used.
func checkDevices(ctx context.Context, t *testing.T, s *server.Server, devices string) {
	t.Helper()
	api, err := rpcclient.New([]string{s.RPCAddress})
	if err != nil || strings.Count(devices, "kqd_") != 4 {
		t.Fatalf("the archive must have four devices: %v", err)
	}
	defer api.Close()
	for line := range strings.Lines(devices) {
		words := strings.Fields(line)
		user, refreshToken, id := words[0], words[1], words[2]
		expect := func(what string, want error) func(*v1.RefreshResponse, error) {
			return func(_ *v1.RefreshResponse, err error) {
				if !errors.Is(err, want) {
					t.Errorf("%s, %s: got %v, want %v", user, what, err, want)
				}
			}
		}
		var withoutProof error
		if strings.HasSuffix(user, "-bound") {
			withoutProof = rpcclient.ErrNoProof
			expect("the used proof", rpcclient.ErrStaleProof)(api.RefreshBoundUnproven(ctx, &v1.RefreshBoundRequest{Token: id, Proof: words[3]}))
		}
		expect("no proof", withoutProof)(api.Refresh(ctx, &v1.RefreshRequest{RefreshToken: refreshToken}))
		asked, err := api.ChallengeUnproven(ctx, &v1.ChallengeRequest{Token: id})
		if err != nil {
			t.Fatal(err)
		}
		proof := softkey.FromSeed([]byte(user)).Proof(asked.GetChallenge())
		expect("a new proof", nil)(api.RefreshBoundUnproven(ctx, &v1.RefreshBoundRequest{Token: id, Proof: proof}))
	}
}

// unpack returns a private directory with the files of an archive.
func unpack(t *testing.T, archive string) string {
	t.Helper()
	files, err := zip.OpenReader(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	dir := t.TempDir()
	err = os.CopyFS(dir, files)
	for _, f := range files.File {
		err = errors.Join(err, os.Chmod(filepath.Join(dir, f.Name), f.Mode()&fs.ModePerm))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
