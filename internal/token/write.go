package token

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/internal/strictjson"
)

// payload returns the claims as JSON, with sorted names.
func (s *Spec) payload() ([]byte, error) {
	w := payloadWriter{text: append(make([]byte, 0, 256), '{'), own: s.Claims.GetFields()}
	if len(w.own) > 0 {
		w.names = slices.Sorted(maps.Keys(w.own))
	}
	switch len(s.Audience) {
	case 0:
	case 1:
		w.member("aud").string(s.Audience[0])
	default:
		w.member("aud").value(s.Audience)
	}
	w.member("exp").int(ceil(s.ExpiresAt))
	w.member("iat").int(s.IssuedAt.Unix())
	w.member("iss").string(s.Issuer)
	w.member("jti").string(s.ID)
	w.member("nbf").int(s.IssuedAt.Unix())
	if s.Session != "" {
		w.member("sid").string(s.Session)
	}
	w.member("sub").string(s.Subject)
	for len(w.names) > 0 {
		w.nextOwn()
	}
	return append(w.text, '}'), w.err
}

// payloadWriter merges the registered claims, which it gets in order, with the caller's own. It writes what encode
// would write for a map of them all, several times faster.
type payloadWriter struct {
	text []byte
	own  map[string]*structpb.Value
	// names has those of own that are not written yet, sorted.
	names []string
	err   error
}

// member writes the own claims that precede a name, and then the name.
func (w *payloadWriter) member(name string) *payloadWriter {
	for len(w.names) > 0 && w.names[0] < name {
		w.nextOwn()
	}
	w.name(name)
	return w
}

func (w *payloadWriter) nextOwn() {
	w.name(w.names[0])
	w.value(w.own[w.names[0]].AsInterface())
	w.names = w.names[1:]
}

func (w *payloadWriter) name(name string) {
	if len(w.text) > 1 {
		w.text = append(w.text, ',')
	}
	w.string(name)
	w.text = append(w.text, ':')
}

func (w *payloadWriter) int(n int64) { w.text = strconv.AppendInt(w.text, n, 10) }

func (w *payloadWriter) string(s string) {
	if strictjson.IsPlain(s) {
		w.text = append(append(append(w.text, '"'), s...), '"')
	} else {
		w.value(s)
	}
}

func (w *payloadWriter) value(v any) {
	text, err := encode(v)
	w.text, w.err = append(w.text, text...), cmp.Or(w.err, err)
}

// encode returns v as JSON, without the escapes for HTML.
func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, fmt.Errorf("writing claims: %w", err)
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}
