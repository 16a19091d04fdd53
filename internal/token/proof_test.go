package token_test

import (
	"bytes"
	"encoding/base64"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/token"
)

const tokenURL = "https://shop.example/token"

// edited replaces text in the header (0) or the claims (1) of a proof, and keeps its signature.
func edited(t *testing.T, proof string, part int, old, replacement string) string {
	t.Helper()
	parts := strings.Split(proof, ".")
	text, _ := base64.RawURLEncoding.DecodeString(parts[part])
	if !bytes.Contains(text, []byte(old)) {
		t.Fatalf("%s lacks %s", text, old)
	}
	parts[part] = base64.RawURLEncoding.EncodeToString(bytes.Replace(text, []byte(old), []byte(replacement), 1))
	return strings.Join(parts, ".")
}

func mustParse(t testing.TB, kind token.ProofKind, raw string) *token.Proof {
	t.Helper()
	p, err := token.ParseProof(kind, raw)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestOnlyTheStoredKeyProves(t *testing.T) {
	keys := []*softkey.Key{softkey.FromSeed([]byte("a")), softkey.FromSeed([]byte("b")), softkey.NewRSA()}
	for i, owner := range keys {
		registration := mustParse(t, token.Registration, owner.Registration("c"))
		thumbprint, ok := token.ParseThumbprint(owner.Thumbprint())
		if err := registration.Verify(nil); err != nil || !ok || registration.Challenge != "c" {
			t.Fatalf("key %d does not register: %v", i, err)
		}
		for j, signer := range keys {
			browser, app := mustParse(t, token.DBSC, signer.Proof("c")), mustParse(t, token.DPoP, signer.DPoP("POST", tokenURL, "c"))
			if (browser.Verify(registration.Key) == nil) != (i == j) || (app.Verify(thumbprint) == nil) != (i == j) {
				t.Errorf("key %d, signed by %d: %v, %v", i, j, browser.Verify(registration.Key), app.Verify(thumbprint))
			}
			if browser.Verify(thumbprint) == nil || app.Verify(registration.Key) == nil || browser.Verify(nil) == nil {
				t.Errorf("a proof by %d passes for another kind of key, or for none", j)
			}
		}
		if mustParse(t, token.DBSC, edited(t, owner.Proof("c"), 1, `"c"`, `"d"`)).Verify(registration.Key) == nil ||
			mustParse(t, token.Registration, edited(t, owner.Registration("c"), 1, `"c"`, `"d"`)).Verify(nil) == nil ||
			mustParse(t, token.DPoP, edited(t, owner.DPoP("POST", tokenURL, "c"), 1, `"c"`, `"d"`)).Verify(thumbprint) == nil {
			t.Errorf("key %d: a changed challenge passes", i)
		}
		if mustParse(t, token.DBSC, keys[(i+1)%3].Registration("c")).Verify(registration.Key) == nil {
			t.Error("a refresh brings its own key")
		}
	}
}

func TestMalformedProofsAreRefused(t *testing.T) {
	ec, rsa := softkey.FromSeed(nil).DPoP("POST", tokenURL, "c"), softkey.NewRSA().DPoP("POST", tokenURL, "c")
	for name, c := range map[string]struct{ proof, want string }{
		"empty":              {"", "not a JWT"},
		"too long":           {edited(t, ec, 1, `{`, `{"x":"`+strings.Repeat("x", token.MaxProofLen)+`",`), "not a JWT"},
		"padded":             {ec + "=", "not a JWT"},
		"two algorithms":     {edited(t, ec, 0, `{`, `{"alg":"none",`), "not a JWT"},
		"crit":               {edited(t, ec, 0, `{`, `{"crit":["b64"],`), "crit"},
		"none":               {edited(t, ec, 0, "ES256", "none"), "alg"},
		"HMAC":               {edited(t, ec, 0, "ES256", "HS256"), "alg"},
		"another type":       {edited(t, ec, 0, "dpop+jwt", "dbsc+jwt"), "typ"},
		"no key":             {edited(t, ec, 0, `"jwk"`, `"kid"`), "jwk"},
		"a private key":      {edited(t, ec, 0, `"crv"`, `"d":"AA","crv"`), "jwk"},
		"another curve":      {edited(t, ec, 0, "P-256", "P-384"), "jwk"},
		"off the curve":      {edited(t, ec, 0, `"y":"`, `"y":"`+strings.Repeat("A", 43)+`","z":"`), "jwk"},
		"a small exponent":   {edited(t, rsa, 0, `"AQAB"`, `"Aw"`), "jwk"},
		"a short modulus":    {edited(t, rsa, 0, `"n":"`, `"n":"`+strings.Repeat("_", 172)+`","z":"`), "jwk"},
		"a padded modulus":   {edited(t, rsa, 0, `"n":"`, `"n":"AAAA`), "jwk"},
		"a very long one":    {edited(t, rsa, 0, `"n":"`, `"n":"`+strings.Repeat("_", 344)), "jwk"},
		"no id":              {edited(t, ec, 1, `"jti"`, `"id"`), "jti"},
		"no time":            {edited(t, ec, 1, `"iat"`, `"nbf"`), "iat"},
		"claims that are no": {edited(t, ec, 1, `{`, `[{`), "not a JWT"},
	} {
		if _, err := token.ParseProof(token.DPoP, c.proof); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error with %q", name, err, c.want)
		}
	}
}

func TestADPoPProofIsForOneMethodAndURL(t *testing.T) {
	key := softkey.New()
	for _, c := range []struct {
		method, url string
		ok          bool
	}{
		{"POST", tokenURL, true},
		{"POST", "HTTPS://Shop.Example:443/token?a#b", true},
		{"GET", tokenURL, false},
		{"post", tokenURL, false},
		{"POST", "http://shop.example/token", false},
		{"POST", "https://shop.example:8443/token", false},
		{"POST", "https://shop.example/Token", false},
		{"POST", "https://ada@shop.example/token", false},
		{"POST", "/token", false},
	} {
		if err := mustParse(t, token.DPoP, key.DPoP(c.method, c.url, "")).CheckRequest("POST", tokenURL); (err == nil) != c.ok {
			t.Errorf("%s %s: %v", c.method, c.url, err)
		}
	}
	if p := mustParse(t, token.DPoP, key.DPoP("", "", "")); p.CheckRequest("", "") == nil {
		t.Error("a proof without a method and a URL passes")
	}
}

func TestAChallengeIsForOneSecretAndCluster(t *testing.T) {
	key, _ := secret.Own(bytes.Repeat([]byte{1}, secret.KeySize))
	other, _ := secret.Own(bytes.Repeat([]byte{2}, secret.KeySize))
	want := token.Challenge{Made: time.Unix(1_800_000_000, 0), Proofs: 7}
	text := want.Sign("c1", key)
	if got, ok := token.OpenChallenge(text, "c1", key); !ok || got != want {
		t.Errorf("got %v, %t", got, ok)
	}
	for _, forged := range []string{"", "+" + text, strings.Replace(text, ".7.", ".8.", 1), "2" + text[1:], want.Sign("c2", key), want.Sign("c1", other)} {
		if _, ok := token.OpenChallenge(forged, "c1", key); ok {
			t.Errorf("%q passes", forged)
		}
	}
	id := token.Refresh{Use: token.UseDeviceID, User: "ada", Session: "phone", SecretID: "AAAAAAAAAAEAAAAAAAAAAQ", Number: 1}.Sign(key)
	for _, prefix := range []string{"kqr_", "kqc_", "kqd_"} {
		raw := prefix + id[4:]
		if shown, ok := token.ParseAnyUse(raw); !ok || shown.Genuine(raw, key) != (raw == id) {
			t.Errorf("a device id with the prefix %s: %t", prefix, ok)
		}
	}
}

// FuzzProof checks that no text passes unless the key has signed exactly its header and claims.
func FuzzProof(f *testing.F) {
	key := softkey.FromSeed(nil)
	browser, app := key.Proof("c"), key.DPoP("POST", tokenURL, "c")
	public := mustParse(f, token.Registration, key.Registration("c")).Key
	thumbprint, _ := token.ParseThumbprint(key.Thumbprint())
	for _, proof := range []string{browser, app, key.Registration("c"), softkey.NewRSA().Registration("c")} {
		var parts [3][]byte
		for i, part := range strings.Split(proof, ".") {
			parts[i], _ = base64.RawURLEncoding.DecodeString(part)
		}
		f.Add(parts[0], parts[1], parts[2])
	}
	f.Fuzz(func(t *testing.T, header, claims, signature []byte) {
		text := base64.RawURLEncoding.EncodeToString
		for _, raw := range []string{text(header) + "." + text(claims) + "." + text(signature), string(header)} {
			for kind, stored := range map[token.ProofKind]token.DeviceKey{token.Registration: nil, token.DBSC: public, token.DPoP: thumbprint} {
				p, err := token.ParseProof(kind, raw)
				if err != nil {
					continue
				}
				if len(p.Key) > 513 || p.Verify(stored) == nil && kind != token.Registration &&
					(p.Challenge != "c" || p.CheckRequest("POST", tokenURL) != nil) {
					t.Errorf("%s passes as the kind %d", raw, kind)
				}
			}
		}
	})
}
