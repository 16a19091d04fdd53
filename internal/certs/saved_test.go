package certs_test

import (
	"os"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
)

// asUTF16 returns ASCII text as Windows PowerShell writes it, without the byte order mark.
func asUTF16(text string) string {
	return strings.Join(strings.Split(strings.ReplaceAll(text, "\n", "\r\n"), ""), "\x00") + "\x00"
}

func TestPEMIsReadAsPeopleSaveIt(t *testing.T) {
	for name, c := range map[string]struct {
		save    func(string) string
		refused string
	}{
		"UTF-16":            {save: func(s string) string { return "\xff\xfe" + asUTF16(s) }},
		"joined, with BOMs": {save: func(s string) string { return "\ufeff" + s + "\ufeff" + s }},
		"indented":          {save: func(s string) string { return "  " + strings.ReplaceAll(s, "\n", "\n  ") }},
		"UTF-16 appended":   {func(s string) string { return s + asUTF16(s) }, "mixes UTF-8 and UTF-16"},
	} {
		files := certstest.New(t).Node(t, "n1", "127.0.0.1")
		for _, path := range []string{files.CA, files.Certificate, files.Key} {
			text, err := os.ReadFile(path)
			if err == nil {
				err = os.WriteFile(path, []byte(c.save(string(text))), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		_, err := certs.Open(files, certs.Options{})
		if (err == nil) != (c.refused == "") || err != nil && !strings.Contains(err.Error(), c.refused) {
			t.Errorf("%s: got %v, want %q", name, err, c.refused)
		}
	}
}
