package secret_test

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/secret"
)

func TestATextIsNeverPrinted(t *testing.T) {
	const word = "hvs.CAESIhunter2"
	text := secret.NewText(word)
	for name, v := range map[string]any{
		"value": text, "pointer": &text, "field": struct{ t secret.Text }{text}, "pointer in a field": struct{ t *secret.Text }{&text},
		"map": map[string]secret.Text{"a": text}, "error": fmt.Errorf("failed with %v", text),
		"ref": secret.NewRef(word), "ref in a field": &struct{ r secret.Ref }{secret.NewRef(word)},
	} {
		var shown strings.Builder
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d"} {
			fmt.Fprintf(&shown, verb+"\n", v)
		}
		shown.WriteString(logged(v, func(b *bytes.Buffer) slog.Handler { return slog.NewJSONHandler(b, nil) }))
		for _, trace := range []string{word, word[4:], fmt.Sprintf("%x", word)} {
			if strings.Contains(strings.ToLower(shown.String()), strings.ToLower(trace)) {
				t.Errorf("%s prints the secret: %s", name, shown.String())
			}
		}
	}
	if _, err := json.Marshal(text); err == nil {
		t.Error("json marshals the secret")
	}
	if gob.NewEncoder(new(bytes.Buffer)).Encode(text) == nil {
		t.Error("gob encodes the secret")
	}
}

func TestTextKeepsItsContent(t *testing.T) {
	a, none := secret.NewText("a token"), secret.Text{}
	if a.Reveal() != "a token" || a.Empty() || !none.Empty() || none.Reveal() != "" {
		t.Error("the text differs from the original")
	}
}

// Types with secrets cannot be compared with ==, which stops at the first difference. The compiler refuses it.
func TestSecretsAreNotComparable(t *testing.T) {
	for _, v := range []any{secret.Key{}, secret.Text{}, secret.Ref{}} {
		if reflect.TypeOf(v).Comparable() {
			t.Errorf("%T can be compared with ==", v)
		}
	}
}
