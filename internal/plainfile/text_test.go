package plainfile_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

func TestTextIsReadAsEditorsAndShellsSaveIt(t *testing.T) {
	const (
		want   = "a=é😀\r\n"
		little = "a\x00=\x00\xe9\x00\x3d\xd8\x00\xde\r\x00\n\x00"
		big    = "\x00a\x00=\x00\xe9\xd8\x3d\xde\x00\x00\r\x00\n"
	)
	path := filepath.Join(t.TempDir(), "file")
	for _, saved := range []string{want, "\ufeff" + want, "\xff\xfe" + little, "\xfe\xff" + big, little, big} {
		if err := os.WriteFile(path, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := plainfile.Read(path, 100, nil); string(got) != want || err != nil {
			t.Errorf("%q: got %q, %v", saved, got, err)
		}
	}
}

func TestTextThatCannotBeDecodedIsRefused(t *testing.T) {
	for name, saved := range map[string]string{
		"half a unit":        "\xff\xfea\x00b",
		"half a pair":        "\xff\xfe\x3d\xd8",
		"unpaired surrogate": "\xff\xfe\x3d\xd8a\x00",
		"UTF-32LE":           "\xff\xfe\x00\x00a\x00\x00\x00",
		"UTF-32BE":           "\x00\x00\xfe\xff\x00\x00\x00a",
	} {
		if got, err := plainfile.Text([]byte(saved)); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
