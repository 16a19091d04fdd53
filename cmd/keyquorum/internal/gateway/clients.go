package gateway

import (
	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// clients makes the client for each realm. All share one set of connections, one lease and one cache, so nothing is kept
// for a realm, and a reload disturbs no request.
type clients struct {
	shared *client.Client
	// realm is that of shared.
	realm rules.Realm
}

// open makes the shared client, and returns its realm.
func (c *clients) open(cfg client.Config) (realm rules.Realm, err error) {
	if c.shared, err = client.New(cfg); err == nil {
		c.realm = rules.Realm{Audience: cfg.Audience, Cookie: c.shared.Cookie(nil).Name}
	}
	return c.realm, err
}

// nodes returns the connections of the shared client.
func (c *clients) nodes() *rpcclient.Client { return rpcclient.Of(c.shared) }

// get returns the client for a realm. It fails only if the realm has an invalid name.
func (c *clients) get(realm rules.Realm) (*client.Client, error) {
	if realm == c.realm {
		return c.shared, nil
	}
	return c.shared.ForTenant(client.Tenant{Audience: realm.Audience, CookieName: realm.Cookie})
}
