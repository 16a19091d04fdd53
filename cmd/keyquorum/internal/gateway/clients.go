package gateway

import (
	"maps"
	"slices"
	"sync"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// clients has a client for each realm that rules have named. A reload closes none, so it disturbs no request and
// empties no cache.
type clients struct {
	cfg client.Config

	mu      sync.RWMutex
	byRealm map[rules.Realm]*client.Client
}

// open makes the first client, and returns its realm.
func (c *clients) open(cfg client.Config) (rules.Realm, error) {
	kq, err := client.New(cfg)
	if err != nil {
		return rules.Realm{}, err
	}
	realm := rules.Realm{Audience: cfg.Audience, Cookie: kq.Cookie(nil).Name}
	c.cfg, c.byRealm = cfg, map[rules.Realm]*client.Client{realm: kq}
	return realm, nil
}

// get returns the client for a realm, and makes it if necessary.
func (c *clients) get(realm rules.Realm) (*client.Client, error) {
	c.mu.RLock()
	kq := c.byRealm[realm]
	c.mu.RUnlock()
	if kq != nil {
		return kq, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if kq := c.byRealm[realm]; kq != nil {
		return kq, nil
	}
	cfg := c.cfg
	cfg.Audience, cfg.CookieName = realm.Audience, realm.Cookie
	kq, err := client.New(cfg)
	if err == nil {
		c.byRealm[realm] = kq
	}
	return kq, err
}

func (c *clients) all() []*client.Client {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Values(c.byRealm))
}
