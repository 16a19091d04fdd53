package client_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/client"
)

func TestVariablesAndFilesAreReadAsPeopleWriteThem(t *testing.T) {
	const apiToken = "kq_1_c2VjcmV0"
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	utf16 := "\xff\xfe" + strings.Join(strings.Split(apiToken+"\r\n", ""), "\x00") + "\x00"
	for name, c := range map[string]struct{ addr, token, path, content string }{
		"quotes":           {addr: `"NODE"`, token: `"` + apiToken + `"`, path: `""`},
		"a pasted header":  {addr: "NODE NODE/\r", token: "Bearer " + apiToken},
		"UTF-16":           {addr: "NODE;NODE", path: "~/token", content: utf16},
		"quotes in a file": {addr: `'NODE', 'NODE'`, path: "'~/token'", content: "\ufeff\"" + apiToken + "\" \r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			var header atomic.Value
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				header.Store(r.Header.Get("Authorization"))
				w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
			}))
			defer node.Close()
			noError(t, os.WriteFile(filepath.Join(home, "token"), []byte(c.content), 0o600))
			t.Setenv("KEYQUORUM_ADDR", strings.ReplaceAll(c.addr, "NODE", node.URL))
			t.Setenv("KEYQUORUM_API_TOKEN", c.token)
			t.Setenv("KEYQUORUM_API_TOKEN_FILE", c.path)
			kq, err := client.New(client.FromEnv())
			noError(t, err)
			defer kq.Close()
			if _, err := kq.Sessions(t.Context(), "ada"); header.Load() != "Bearer "+apiToken {
				t.Errorf("the node got %q: %v", header.Load(), err)
			}
		})
	}
}
