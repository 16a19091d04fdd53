package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// BindingPath is where browsers register their keys and refresh their bound sessions: at "register" and "refresh" below
// it. It is itself below Config.CookiePath. The URLs have the query "cookie=NAME", with the name of the access cookie.
const BindingPath = "/_keyquorum/device/"

// The headers of Device Bound Session Credentials (DBSC).
const (
	registrationHeader = "Secure-Session-Registration"
	challengeHeader    = "Secure-Session-Challenge"
	proofHeader        = "Secure-Session-Response"
	deviceHeader       = "Sec-Secure-Session-Id"
	skippedHeader      = "Secure-Session-Skipped"
)

// ServeBinding serves the two URLs of BindingPath, and passes all other requests to next, including those for another
// cookie. Require, Identify and Optional do the same, so you need it only if no guard gets these requests. That is so if
// you log in at a subdomain of Config.CookieDomain, behind http.CrossOriginProtection: put it outside of that. It serves
// the URLs without Config.BindSessions too, since bound sessions outlast that setting.
func (c *Client) ServeBinding(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !c.servedBinding(w, r) {
			next.ServeHTTP(w, r)
		}
	})
}

// servedBinding responds to a request for one of c's two URLs. It returns false for any other.
func (c *Client) servedBinding(w http.ResponseWriter, r *http.Request) bool {
	if r.URL == nil || !strings.Contains(r.URL.Path, BindingPath) {
		return false
	}
	prefix, step, _ := strings.Cut(r.URL.EscapedPath(), BindingPath)
	cookie := r.URL.Query().Get("cookie")
	if step != "register" && step != "refresh" || cookie != "" && cookie != c.cfg.CookieName ||
		prefix != "" && prefix != strings.TrimSuffix(c.cfg.CookiePath, "/") { // it is empty after http.StripPrefix
		return false
	}
	isolate(w.Header())
	ctx, cancel := withDefaultTimeout(r.Context())
	defer cancel()
	switch r = r.WithContext(ctx); {
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "this URL takes only POST", http.StatusMethodNotAllowed)
	case step == "register":
		c.serveRegistration(w, r)
	default:
		c.serveRefresh(w, r)
	}
	return true
}

// isolate keeps a response from caches and from other sites, which could time it to learn whether a user is logged in.
func isolate(h http.Header) {
	forbidCaching(h)
	h.Set("X-Frame-Options", "DENY")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Del("Access-Control-Allow-Origin")
	h.Del("Access-Control-Allow-Credentials")
}

func (c *Client) bindingURL(step string) string {
	return strings.TrimSuffix(c.cfg.CookiePath, "/") + BindingPath + step + "?cookie=" + url.QueryEscape(c.cfg.CookieName)
}

// offerBinding asks the browser to register a key, if its login has a challenge.
func (c *Client) offerBinding(ctx context.Context, w http.ResponseWriter, t *Token) {
	if !t.challenge.Empty() {
		c.log.offered(ctx)
		w.Header().Add(registrationHeader,
			fmt.Sprintf("(ES256 RS256);path=%q;challenge=%q", c.bindingURL("register"), t.challenge.Reveal()))
	}
}

// serveRegistration stores a browser's key. The cookie then ends soon, because only a refresh binds the session.
func (c *Client) serveRegistration(w http.ResponseWriter, r *http.Request) {
	c.log.hasRegistration.Store(true)
	proof := unquote(r.Header.Get(proofHeader))
	res, err := unlessOutage(r.Context(), c.memory.grace, func(ctx context.Context) (*v1.RegisterResponse, error) {
		return c.nodes.RegisterUnproven(ctx, &v1.RegisterRequest{Proof: proof})
	})
	switch err = wrapError("Register", err); {
	case errors.Is(err, ErrInvalidToken), HTTPStatus(err) == http.StatusBadRequest:
		http.Error(w, proofHeader+": is not the first valid answer to a recent login's challenge", http.StatusBadRequest)
	case err != nil:
		respondUnavailable(w, c.log.record(r.Context(), err))
	default:
		cookie := c.Cookie(nil)
		for _, token := range c.accessCookies(r) {
			if readUnverified(token) == (unverified{res.GetUser(), res.GetSession()}) {
				cookie = c.cookieFor(token, briefLife)
			}
		}
		http.SetCookie(w, cookie)
		if domain := c.cookieDomain(); domain != "" && (&url.URL{Host: r.Host}).Hostname() != domain {
			c.log.mayNotBind(r.Context(), domain)
		}
		c.instruct(w, r, res.GetDeviceId())
	}
}

// serveRefresh exchanges a proof for an access cookie. A browser drops its key after any 4xx but the challenge, which
// would log its user out. So every failure is a 503, unless the session has ended.
func (c *Client) serveRefresh(w http.ResponseWriter, r *http.Request) {
	device := unquote(r.Header.Get(deviceHeader))
	t, err := c.refreshDevice(r, device)
	switch stale, isStale := errors.AsType[*NonceError](err); {
	case err == nil:
		c.log.hasBound.Store(true)
		http.SetCookie(w, c.Cookie(t))
		c.instruct(w, r, device)
	case isStale:
		w.Header().Set(challengeHeader, fmt.Sprintf("%q;id=%q", stale.Nonce, device))
		http.Error(w, "sign the challenge", http.StatusForbidden)
	case errors.Is(err, errSuperseded):
		respondJSON(w, map[string]any{"session_identifier": device, "continue": false})
	case errors.Is(err, ErrInvalidToken) && !errors.Is(err, ErrProof):
		http.Error(w, "the session has ended", http.StatusUnauthorized)
	case errors.Is(err, errNoDevice):
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		c.restoreCookie(w, r)
		respondUnavailable(w, c.recordRefresh(r.Context(), err))
	}
}

var (
	errNoDevice   = errors.New(deviceHeader + ": is missing: let proxies pass it on")
	errSuperseded = errors.New("the browser has logged in again")
)

// refreshDevice returns a token for a request with a good proof, and a *NonceError for one without a proof.
func (c *Client) refreshDevice(r *http.Request, device string) (*Token, error) {
	ctx, proof := r.Context(), unquote(r.Header.Get(proofHeader))
	switch {
	case device == "":
		return nil, errNoDevice
	case !isDeviceID(device):
		return nil, ErrInvalidToken
	case proof == "":
		res, err := c.challenge(ctx, device)
		if err != nil {
			return nil, err
		}
		return nil, &NonceError{Nonce: res.GetChallenge()}
	}
	res, err := c.refreshBound(ctx, &v1.RefreshBoundRequest{Token: device, Proof: proof})
	if err != nil {
		return nil, err
	}
	if err := c.checkSuperseded(r, unverified{res.GetUser(), res.GetSession()}); err != nil {
		return nil, err
	}
	return newRefreshable(res), nil
}

// checkSuperseded returns errSuperseded if a browser has the refresh cookie of another live session in place of own's.
// The earlier user's token must then not replace the later one's.
func (c *Client) checkSuperseded(r *http.Request, own unverified) error {
	var others credentials
	for _, cookie := range r.CookiesNamed(c.refreshCookieName) {
		if readUnverified(cookie.Value) == own {
			return nil
		} else if isRefreshToken(cookie.Value) {
			others = others.with(credential{token: cookie.Value})
		}
	}
	lives, err := c.anyLives(r.Context(), others)
	if lives {
		return errSuperseded
	}
	return err
}

// instruct tells the browser which cookie to refresh, where, and for which requests.
func (c *Client) instruct(w http.ResponseWriter, r *http.Request, device string) {
	_, attributes, _ := strings.Cut(c.cookieFor("", 0).String(), "; ")
	initiators := []string{"*"} // or a link from another site would find the user logged out
	if c.cfg.CookieSameSite == http.SameSiteNoneMode {
		initiators = []string{} // any site could time a refresh
	}
	scope := map[string]any{"include_site": c.cfg.CookieDomain != ""}
	if domain := c.cookieDomain(); domain != "" {
		scope["origin"] = "https://" + domain
		if host := (url.URL{Host: r.Host}); host.Port() != "" && strings.HasSuffix(host.Hostname(), domain) {
			scope["origin"] = "https://" + domain + ":" + host.Port()
		}
	}
	respondJSON(w, map[string]any{
		"session_identifier": device, "refresh_url": c.bindingURL("refresh"), "scope": scope,
		"credentials":                []any{map[string]string{"type": "cookie", "name": c.cfg.CookieName, "attributes": attributes}},
		"allowed_refresh_initiators": initiators,
	})
}

func (c *Client) cookieDomain() string {
	return strings.ToLower(strings.TrimPrefix(c.cfg.CookieDomain, "."))
}

func respondJSON(w http.ResponseWriter, body map[string]any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(body) //nolint:errchkjson // only a browser that has gone makes it fail
}

func respondUnavailable(w http.ResponseWriter, err error) {
	w.Header().Set("Retry-After", fmt.Sprint(retryAfter(err)))
	http.Error(w, http.StatusText(http.StatusServiceUnavailable), http.StatusServiceUnavailable)
}

// unquote returns the text of a structured header without its parameters. Chromium leaves the quotes out.
func unquote(item string) string {
	item, _, _ = strings.Cut(item, ";")
	return strings.Trim(item, "\" \t")
}

func isDeviceID(s string) bool {
	return strings.HasPrefix(s, "kqd_") && len(s) <= maxCookie && consistsOf(s, "-_")
}

// challenge asks for the next challenge of the session that a device id or a refresh token names.
func (c *Client) challenge(ctx context.Context, token string) (*v1.ChallengeResponse, error) {
	res, err := unlessOutage(ctx, c.memory.grace, func(ctx context.Context) (*v1.ChallengeResponse, error) {
		return c.nodes.ChallengeUnproven(ctx, &v1.ChallengeRequest{Token: token})
	})
	c.noteEnd(token, err)
	return res, wrapError("Challenge", err)
}

// anyLives reports whether one of some device ids or refresh tokens names a session that has not ended.
func (c *Client) anyLives(ctx context.Context, all credentials) (bool, error) {
	for _, one := range slices.DeleteFunc(all, func(one credential) bool { return c.refused.has(one.token) }) {
		if _, err := c.challenge(ctx, one.token); !errors.Is(err, rpcclient.ErrConflict) {
			return err == nil, err
		}
		c.refused.add(one.token)
	}
	return false, nil
}
