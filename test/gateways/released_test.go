//go:build linux

package gateways_test

import (
	"path/filepath"
	"testing"

	"github.com/keyquorum/keyquorum/test/internal/released"
)

// These files know nothing of device-bound sessions: nginx's would turn a redirect of the gateway into 503.
func TestConfigurationsOfRelease010KeepUsersLoggedIn(t *testing.T) {
	t.Parallel()
	folder := filepath.Join(released.Get(t, "0.1.0").Dir, "docs", "proxies")
	forEachReal(t, func(t *testing.T, p proxy) {
		p.folder = folder
		b := p.browse(t)
		b.expect("GET", "/", 200, accessName, refreshName)
		b.expect("GET", "/admin", 403)
		if _, err := b.kq.SetClaims(t.Context(), "ada", map[string]string{"role": "admin"}); err != nil {
			t.Fatal(err)
		}
		b.expect("GET", "/admin", 200, accessName)
		if err := b.kq.RevokeUser(t.Context(), "ada"); err != nil {
			t.Fatal(err)
		}
		b.expect("GET", "/", 401, accessName)
	})
}
