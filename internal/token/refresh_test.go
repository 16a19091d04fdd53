package token_test

import (
	"bytes"
	"errors"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
)

// Devices and data directories keep these for weeks, so they must never change. Their secret is 32 bytes of 1.
const (
	goldenRefresh = "kqr_AAAAAAAAAAcBAgMEBQYHCAAQAAAAEAAAAFAgRhZGFwaG9uZZvIX7riCQXCMTW4JcmPKETnn4b-ILqSCsw7y5lC2SJM"
	goldenID      = "AAECAwQFBgcICQoLDA0ODwkt0WWUc0I7mZBg_UK2MCUA"
	goldenGrant   = "twelve bytes\x7f\xa9\xc5\u64d6\x02\xbf\xfc\xa5\xd1Eh\u02eb@\xc4\x145\xa3\x9cg_\xf5\xb2\xe0\\"
)

var phone = token.Refresh{User: "ada", Session: "phone", SecretID: "AAAAAAAAAAcBAgMEBQYHCA", Number: 1<<32 + 5}

func TestWhatASecretMadeIsStillRead(t *testing.T) {
	key := newKey(t, 1)
	if got := phone.Sign(key); got != goldenRefresh {
		t.Errorf("the refresh token is %s", got)
	}
	if got := token.BindID(goldenID[:22], key); got != goldenID {
		t.Errorf("the jti is %s", got)
	}
	g, err := token.OpenGrant([]byte(goldenGrant), key)
	if err != nil || !slices.Equal(g.Audience, []string{"web"}) || g.Claims.AsMap()["n"] != 1.0 {
		t.Errorf("the grant is %v, %v", g, err)
	}
}

func TestTheLongestRefreshTokenIsRead(t *testing.T) {
	want, key := phone, newKey(t, 1)
	want.User, want.Session, want.Number = strings.Repeat("ü", 128), strings.Repeat(";", 256), math.MaxUint64
	raw := want.Sign(key)
	if got, ok := token.ParseRefresh(raw); !ok || got != want || token.ClaimedSubject(raw) != want.User {
		t.Errorf("it was read as %v, %v", got, ok)
	}
	if len(raw) != token.MaxRefreshLen || !regexp.MustCompile(`^kqr_[\w-]+$`).MatchString(raw) {
		t.Errorf("it has %d bytes: %s", len(raw), raw)
	}
	if !want.Genuine(raw, key) || want.Genuine(raw, newKey(t, 2)) {
		t.Error("it must be genuine for its own secret only")
	}
	if got := verdict(t, raw, check(key)); got != token.Malformed {
		t.Errorf("as an access token it is %v", got)
	}
}

func TestAChangedOrCutRefreshTokenIsRefused(t *testing.T) {
	key := newKey(t, 1)
	for i := range goldenRefresh {
		if _, ok := token.ParseRefresh(goldenRefresh[:i]); ok {
			t.Errorf("its first %d bytes are well-formed", i)
		}
		changed := []byte(goldenRefresh)
		for range 255 {
			changed[i]++
			if r, ok := token.ParseRefresh(string(changed)); ok && r.Genuine(string(changed), key) {
				t.Errorf("%s is genuine", changed)
			}
		}
	}
}

func FuzzParseRefresh(f *testing.F) {
	key := newKey(f, 1)
	for _, tail := range []string{"", "\n", "=", "AAAA", strings.Repeat("A", token.MaxRefreshLen)} {
		f.Add(goldenRefresh + tail)
	}
	f.Fuzz(func(t *testing.T, raw string) {
		r, ok := token.ParseRefresh(raw)
		if !ok {
			return
		}
		const mac = 44 // characters that can have bits of the MAC
		if again := r.Sign(key); len(again) != len(raw) || again[:len(raw)-mac] != raw[:len(raw)-mac] {
			t.Errorf("%q is another spelling of %q", raw, again)
		}
		if r.Genuine(raw, key) != (raw == goldenRefresh) {
			t.Errorf("%q was misjudged", raw)
		}
	})
}

func TestAnIDIsBoundToOneSecret(t *testing.T) {
	for id, want := range map[string]bool{
		goldenID: true, "": false, goldenID[:22]: false, goldenID[:43]: false, token.NewID() + goldenID[22:]: false,
		token.BindID(token.NewID(), newKey(t, 2)): false,
	} {
		if got := (token.Claimed{ID: id}).Bound(newKey(t, 1)); got != want {
			t.Errorf("%q: %v", id, got)
		}
	}
}

func TestAGrantOpensWithItsSecretOnly(t *testing.T) {
	key := newKey(t, 1)
	own := object(map[string]any{"role": "admin\x00", "n": float64(token.MaxInteger), "list": []any{nil, 1e-9, true}})
	for _, want := range []token.Grant{
		{Audience: []string{"admin", "{}"}}, {Claims: own}, {Audience: []string{"web"}, Claims: own},
	} {
		sealed, err := want.Seal(key)
		if err != nil || bytes.Contains(sealed, []byte("admin")) {
			t.Fatalf("sealed as %q, %v", sealed, err)
		}
		got, err := token.OpenGrant(sealed, key)
		if err != nil || !slices.Equal(got.Audience, want.Audience) || !proto.Equal(got.Claims, want.Claims) {
			t.Errorf("%v came back as %v, %v", want, got, err)
		}
		if _, err := token.OpenGrant(sealed, newKey(t, 2)); err == nil {
			t.Error("it opens with another secret")
		}
	}
}

// Quotes take two bytes in a token, and no character grows more.
func TestTheLargestGrantFitsAToken(t *testing.T) {
	key, name := newKey(t, 1), strings.Repeat(`"`, 256)
	g := token.Grant{Audience: slices.Repeat([]string{name[:token.MaxGrant/token.MaxAudience]}, token.MaxAudience)}
	if sealed, err := g.Seal(key); err != nil || len(sealed) > fsm.MaxSealedClaims {
		t.Errorf("sealed in %d bytes, %v", len(sealed), err)
	}
	s := spec()
	s.Issuer, s.Subject, s.Session, s.ID, s.Audience, s.Claims = name, name, name, goldenID, g.Audience, nil
	if _, err := token.Sign(s, key); err != nil {
		t.Error(err)
	}
	g.Audience[0] += "x"
	if invalid, ok := errors.AsType[*fault.InvalidError](g.Check()); !ok || invalid.Field != "audience" {
		t.Errorf("one more byte: %v", g.Check())
	}
}
