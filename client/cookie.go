package client

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

const (
	// DefaultCookieName is the default name of the cookie. Because of its prefix, no other host can set it.
	DefaultCookieName = "__Host-session"
	// scopedCookieName is the default with a domain or a path, which browsers do not allow with __Host-.
	scopedCookieName = "__Secure-session"
)

// Cookie returns the cookie that stores the token in a browser until it expires; nil deletes the cookie. Scripts cannot
// read it. By default, requests from other sites have it only if they follow a link, so let no GET change anything.
//
// Browsers ignore it without HTTPS, except on localhost. Safari ignores it there too: for tests with Safari, set
// another CookieName, and the cookie's Secure to false.
func (c *Client) Cookie(t *Token) *http.Cookie {
	cookie := &http.Cookie{ //nolint:gosec // G124: SameSite is Lax unless configured
		Name: c.cfg.CookieName, Domain: c.cfg.CookieDomain, Path: c.cfg.CookiePath, SameSite: c.cfg.CookieSameSite,
		MaxAge: -1, HttpOnly: true, Secure: true,
	}
	switch {
	case t == nil:
	case t.text.Empty(): // of an Issue or Renew that failed
		return &http.Cookie{}
	default:
		cookie.Value, cookie.MaxAge = t.Reveal(), int(t.life.Seconds())
	}
	return cookie
}

func (c *Config) setCookieDefaults() {
	c.CookiePath = cmp.Or(c.CookiePath, "/")
	c.CookieSameSite = cmp.Or(c.CookieSameSite, http.SameSiteLaxMode)
	if c.cookieIsScoped() {
		c.CookieName = cmp.Or(c.CookieName, scopedCookieName)
	}
	c.CookieName = cmp.Or(c.CookieName, DefaultCookieName)
}

func (c *Config) cookieIsScoped() bool { return c.CookieDomain != "" || c.CookiePath != "/" }

// checkCookie refuses settings with which browsers would silently drop the cookie, or never send it.
func (c *Config) checkCookie() error {
	var faults []error
	if err := (&http.Cookie{Name: c.CookieName}).Valid(); err != nil { //nolint:gosec // G124: never sent
		faults = append(faults, fmt.Errorf("CookieName: %w", err))
	}
	if c.cookieIsScoped() && strings.HasPrefix(strings.ToLower(c.CookieName), "__host-") {
		faults = append(faults, fmt.Errorf(
			"CookieName: browsers refuse %q with CookieDomain or CookiePath: use a name such as %s",
			c.CookieName, scopedCookieName))
	}
	err := (&http.Cookie{Name: "n", Domain: c.CookieDomain}).Valid() //nolint:gosec // G124: never sent
	if err != nil || strings.HasSuffix(c.CookieDomain, ".") {
		faults = append(faults, fmt.Errorf(
			"CookieDomain: %q is not an ASCII domain such as example.com, without scheme, port, wildcard or final dot",
			c.CookieDomain))
	}
	if c.CookiePath[0] != '/' || !consistsOf(c.CookiePath, "/-._~%!$&'()+,=:@") {
		faults = append(faults, fmt.Errorf(
			"CookiePath: %q is not a percent-encoded path such as /app, without wildcard or query", c.CookiePath))
	}
	if c.CookieSameSite < http.SameSiteDefaultMode || c.CookieSameSite > http.SameSiteNoneMode {
		faults = append(faults, errors.New("CookieSameSite: use a constant such as http.SameSiteStrictMode"))
	}
	return errors.Join(faults...)
}
