package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

type keyringUser struct {
	Keyring string `placeholder:"KEYRING"`
}

func (*keyringUser) Run(context.Context, *Session) error { return nil }

func TestRootTakesNoKeyringCommandFromAServicesFile(t *testing.T) {
	dir, before := t.TempDir(), serviceCanChange
	t.Cleanup(func() { serviceCanChange = before })
	serviceCanChange = func(path string) bool { return filepath.Base(path) == "service.yaml" }
	for _, c := range []struct {
		file, keyring string
		flags         []string
		refused       bool
	}{
		{"service.yaml", "command:fetch", nil, true},
		{"service.yaml", "command:fetch", []string{"--keyring", "command:mine"}, false},
		{"service.yaml", "/etc/keyring", nil, false},
		{"root.yaml", "command:fetch", nil, false},
	} {
		path := filepath.Join(dir, c.file)
		if err := os.WriteFile(path, []byte("keyring: "+c.keyring+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		var commands struct {
			Use keyringUser `cmd:""`
		}
		var out strings.Builder
		s := NewSession(nil, &out, &out, func(string) (string, bool) { return "", false })
		code := s.Run(t.Context(), &commands, append([]string{"use", "--config", path}, c.flags...))
		if (code != 0) != c.refused || strings.Contains(out.String(), "root runs no program") != c.refused {
			t.Errorf("%v: exit %d\n%s", c, code, &out)
		}
	}
}
