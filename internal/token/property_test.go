package token_test

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/keyquorum/keyquorum/internal/token"
)

// genValue draws a claim in the form that structpb returns.
func genValue(depth int) *rapid.Generator[any] {
	leaves := []*rapid.Generator[any]{
		rapid.Just[any](nil),
		rapid.Bool().AsAny(),
		rapid.String().AsAny(),
		rapid.Map(rapid.Int64Range(-token.MaxInteger, token.MaxInteger), func(n int64) any { return float64(n) }),
		rapid.Map(rapid.Float64Range(-1e15, 1e15), func(f float64) any { return f }),
		rapid.SampledFrom([]any{float64(token.MaxInteger), -float64(token.MaxInteger), 0.1, 5e-324, math.Copysign(0, -1), "\u2028<>&\x00\x7f"}),
	}
	if depth == 0 {
		return rapid.OneOf(leaves...)
	}
	inner := rapid.Deferred(func() *rapid.Generator[any] { return genValue(depth - 1) })
	return rapid.OneOf(append(leaves,
		rapid.SliceOfN(inner, 0, 4).AsAny(),
		rapid.MapOfN(rapid.String(), inner, 0, 4).AsAny())...)
}

// Signed claims are returned unchanged, to the last bit of each number.
func TestClaimsRoundTrip(t *testing.T) {
	key := newKey(t, 'k')
	rapid.Check(t, func(t *rapid.T) {
		claims := rapid.MapOfN(rapid.String(), genValue(4), 0, 6).Draw(t, "claims")
		if err := token.CheckClaims(object(claims)); err != nil {
			t.Skip(err)
		}
		s := spec()
		s.Claims = object(claims)
		s.Session = rapid.StringMatching(`([a-z"é]{1,20})?`).Draw(t, "session")
		s.Audience = rapid.SliceOfN(rapid.StringMatching(`[a-z"\\é]{1,20}`), 0, 4).Draw(t, "audience")
		s.ExpiresAt = s.IssuedAt.Add(time.Duration(rapid.Int64Range(61, 86400).Draw(t, "ttl")) * time.Second)
		c := check(key)
		if len(s.Audience) > 0 {
			c.Audience = rapid.SampledFrom(s.Audience).Draw(t, "asked")
		}
		text, err := token.Sign(s, key)
		if err != nil {
			t.Fatal(err)
		}
		v, reason, err := token.Verify(text, c)
		if err != nil || reason != token.None {
			t.Fatalf("%v, %v", reason, err)
		}
		got := v.Claims().AsMap()
		var want strings.Builder
		enc := json.NewEncoder(&want)
		enc.SetEscapeHTML(false)
		payload, _ := b64.DecodeString(strings.Split(text, ".")[1])
		if err := enc.Encode(got); err != nil || string(payload)+"\n" != want.String() {
			t.Errorf("the payload is %s, and encoding/json writes %s", payload, &want)
		}
		if sid, _ := got["sid"].(string); v.Session != s.Session || sid != s.Session {
			t.Errorf("session %q was returned as %q, with sid %q", s.Session, v.Session, sid)
		}
		if aud, _ := json.Marshal(got["aud"]); len(s.Audience) > 1 && len(v.Audience) != len(s.Audience) {
			t.Errorf("audience %s, want %q", aud, s.Audience)
		}
		for _, name := range []string{"iss", "sub", "aud", "exp", "nbf", "iat", "jti", "sid"} {
			delete(got, name)
		}
		if !reflect.DeepEqual(got, plain(claims)) {
			t.Errorf("claims were returned as %v, want %v", got, claims)
		}
	})
}

// plain returns v with the types to which encoding/json decodes.
func plain(v any) any {
	switch v := v.(type) {
	case map[string]any:
		out := make(map[string]any, len(v))
		for name, value := range v {
			out[name] = plain(value)
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i, value := range v {
			out[i] = plain(value)
		}
		return out
	}
	return v
}
