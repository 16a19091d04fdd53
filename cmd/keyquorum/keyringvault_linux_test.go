package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// The script of the manual gets what the unit gives it: no home folder, and no variable but PATH. The server answers
// as version 2 of Vault's key-value engine does.
func TestTheKeyringIsFetchedFromVaultAsDocumented(t *testing.T) {
	for _, program := range []string{"/bin/bash", "curl", "jq"} {
		testkit.Program(t, program)
	}
	sh, dir := &shell{t: t}, t.TempDir()
	file, script := filepath.Join(dir, "stored"), filepath.Join(dir, "fetch-keyring")
	sh.must(0, "keyring", "init", file)
	stored, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	vault := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/secret/data/keyquorum" || r.Header.Get("X-Vault-Token") != "valid" {
			http.Error(w, `{"errors":["permission denied"]}`, http.StatusForbidden)
			return
		}
		text, _ := json.Marshal(string(stored))
		fmt.Fprintf(w, `{"data":{"data":{"keyring":%s},"metadata":{"version":1}}}`, text)
	}))
	defer vault.Close()
	text := testkit.ReadPage(t, "docs/operating/keyring.md").Code(t, "With the package", "text")[0]
	text = strings.NewReplacer("/etc/keyquorum", dir, "https://vault.internal:8200", vault.URL).Replace(text)
	if !strings.Contains(text, vault.URL) {
		t.Fatalf("the script names another server:\n%s", text)
	}
	spec := "command:env -i HOME=/nonexistent PATH=/usr/local/bin:/usr/bin:/bin /bin/bash " + script
	load := func(code int, token string) result {
		t.Helper()
		if err := errors.Join(os.WriteFile(script, []byte(text), 0o600), os.WriteFile(filepath.Join(dir, "vault-token"), []byte(token), 0o600)); err != nil {
			t.Fatal(err)
		}
		return sh.must(code, "keyring", "init", "--if-missing", spec)
	}
	wants(t, load(0, "valid\n").out, "There is a keyring at")
	load(1, "expired")
	wants(t, sh.must(3, "keyring", spec).errors, "is not available", "403") // for which a starting node waits
	wants(t, sh.must(1, "keyring", "command:"+script+".missing").errors, "the container image has none", "keyring.md")
}
