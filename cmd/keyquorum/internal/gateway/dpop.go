package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/keyquorum/keyquorum/client"
)

// The names in DPoP (RFC 9449), with which apps refresh bound sessions.
const (
	proofHeader  = "DPoP"
	nonceHeader  = "DPoP-Nonce"
	useNonce     = "use_dpop_nonce"
	invalidProof = "invalid_dpop_proof"
)

// issuer returns the gateway's URL. Headers of proxies do not count, since a caller could send them too.
func (c *Config) issuer(r *http.Request) string { return cmp.Or(c.OAuthIssuer, "http://"+r.Host) }

// endpointURL returns an endpoint's URL in the metadata, which is also the one that proofs must name.
func (c *Config) endpointURL(r *http.Request, path string) string {
	return strings.TrimRight(c.issuer(r), "/") + path
}

// refresh exchanges a refresh token, with the request's proof if it has one.
func (g *Gateway) refresh(r *http.Request, kq *client.Client, refreshToken string) (*client.Token, error) {
	switch proofs := r.Header.Values(proofHeader); len(proofs) {
	case 0:
		return kq.Refresh(r.Context(), refreshToken)
	case 1:
		proof := client.Proof{JWT: proofs[0], Method: r.Method, URL: g.cfg.endpointURL(r, "/token")}
		return kq.RefreshWithProof(r.Context(), refreshToken, proof)
	default:
		return nil, fmt.Errorf("%w: the request has %d %s headers", client.ErrProof, len(proofs), proofHeader)
	}
}

func (g *Gateway) askForNonce(w http.ResponseWriter, r *http.Request, nonce string) {
	w.Header().Set(nonceHeader, nonce)
	w.Header().Set("Access-Control-Expose-Headers", nonceHeader)
	g.oauthError(w, r, http.StatusBadRequest, useNonce, "DPoP: repeat the request with a new proof that has the nonce in DPoP-Nonce")
}

func (g *Gateway) refuseProof(w http.ResponseWriter, r *http.Request, err error) {
	url := fmt.Sprintf("%.200s", g.cfg.endpointURL(r, "/token"))
	g.log.warn("proof", "a DPoP proof was missing or wrong: if apps use another URL, set --oauth-issuer", "url", url, "error", err)
	g.oauthError(w, r, http.StatusBadRequest, invalidProof,
		"DPoP: send this header once, with a proof by the session's key for POST and "+url)
}
