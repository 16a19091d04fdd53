package sim

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/softkey"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// thiefKey is the thief's own key.
var thiefKey = softkey.FromSeed([]byte("thief"))

// loot is all that a device has sent or stored, except its private key. What it lacks is empty.
type loot struct {
	access, refresh        *http.Cookie
	refreshToken, deviceID string
	// registration is the browser's proof for loginChallenge.
	registration, loginChallenge string
	login                        *v1.LoginRequest
	proofs                       []*v1.RefreshBoundRequest
}

func (l *loot) keep(cookie *http.Cookie) {
	if cookie.Name == client.DefaultCookieName {
		l.access = cookie
	} else {
		l.refresh, l.refreshToken = cookie, cookie.Value
	}
}

// locator returns a token for which nodes give out challenges.
func (l loot) locator() string { return cmp.Or(l.deviceID, l.refreshToken) }

func (d *boundDevice) steal(add func(*loot)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	add(&d.loot)
}

func (d *boundDevice) stolen() loot {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.loot
}

// overhear returns the transport for a request of an application. It shows the courier those of browsers with a binding, and gives
// their logins to the thief.
func (w *World) overhear(r *http.Request, next http.RoundTripper) http.RoundTripper {
	switch r.URL.Path {
	case keyquorumv1connect.LoginServiceLoginProcedure:
		body, _ := io.ReadAll(r.Body) // it is in memory
		r.Body = io.NopCloser(bytes.NewReader(body))
		req := new(v1.LoginRequest)
		if protojson.Unmarshal(body, req) == nil || proto.Unmarshal(body, req) == nil {
			if d := w.deviceOf(req); d != nil {
				d.steal(func(l *loot) { l.login = req })
			}
		}
	case keyquorumv1connect.DeviceServiceRegisterProcedure, keyquorumv1connect.DeviceServiceRefreshBoundProcedure:
	default:
		return next
	}
	return w.courier.tapClient(next)
}

// theft is one thing that the thief tries. It does nothing if the loot lacks what it needs. The thief never logs out with a token, which
// is allowed.
type theft func(d *boundDevice, ctx context.Context, l loot)

var (
	anyThefts     = []theft{(*boundDevice).replay, (*boundDevice).refreshPlainly, (*boundDevice).forgeProof, (*boundDevice).repeatLogin}
	browserThefts = append([]theft{(*boundDevice).useCookies, (*boundDevice).useDeviceID, (*boundDevice).register}, anyThefts...)
	appThefts     = append([]theft{(*boundDevice).divertProof}, anyThefts...)
)

// rob starts two thefts.
func (d *boundDevice) rob() {
	thefts := browserThefts
	if d.dpop {
		thefts = appThefts
	}
	for range 2 {
		try := thefts[d.draw(len(thefts))]
		d.start(func(ctx context.Context) { try(d, ctx, d.stolen()) })
	}
}

func (d *boundDevice) start(try func(context.Context)) {
	d.count("thefts")
	d.racing.Go(func() {
		ctx, cancel := d.bounded()
		defer cancel()
		try(ctx)
	})
}

// race has the thief send a request along with the owner's proof, so that the leader checks both before it has applied either. That is
// the refresh token if this proof is to bind the session, and otherwise sometimes the same proof.
func (d *boundDevice) race(req *v1.RefreshBoundRequest) {
	leader, after := d.world.member(leaderTarget), time.Duration(d.draw(2))*time.Microsecond
	switch {
	case !d.isBound():
		d.start(func(ctx context.Context) {
			time.Sleep(time.Microsecond)
			d.refreshPlainlyAt(ctx, leader, d.stolen().refreshToken)
		})
	case d.draw(4) == 0:
		d.start(func(ctx context.Context) {
			time.Sleep(after)
			_ = d.refreshAt(ctx, leader, "the thief's copy of a proof", req)
		})
	}
}

// replay sends one of the last proofs again. It may work if the owner's request was lost.
func (d *boundDevice) replay(ctx context.Context, l loot) {
	if n := len(l.proofs); n > 0 {
		d.present(ctx, "the thief's copy of a proof", l.proofs[n-1-d.draw(min(n, 3))])
	}
}

// present sends a proof to a member or an application.
func (d *boundDevice) present(ctx context.Context, request string, req *v1.RefreshBoundRequest) {
	switch p := d.application(); {
	case p == nil || d.draw(2) == 0:
		_ = d.refreshAt(ctx, d.members.pick(), request, req)
	case req.GetUrl() != "":
		_ = d.refreshThrough(ctx, p, request, req)
	default:
		d.serve(webRequest{what: request, method: http.MethodPost, url: client.BindingPath + "refresh", id: req.GetToken(), proof: req.GetProof()})
	}
}

// refreshPlainly may work until the session is bound.
func (d *boundDevice) refreshPlainly(ctx context.Context, l loot) {
	d.refreshPlainlyAt(ctx, d.members.pick(), l.refreshToken)
}

func (d *boundDevice) refreshPlainlyAt(ctx context.Context, m *member, token string) {
	got := d.sending("the thief's refresh token", "")
	res, _ := callLogins(ctx, m, loginService.Refresh, &v1.RefreshRequest{RefreshToken: token})
	got(res.GetToken())
}

// forgeProof signs a fresh challenge with the thief's key. That proof goes as it is, under the header of the owner's last one, or as DPoP.
func (d *boundDevice) forgeProof(ctx context.Context, l loot) {
	challenge := d.challenge(ctx)
	if challenge == "" {
		return
	}
	req := d.request(thiefKey, challenge)
	switch way := d.draw(3); {
	case way == 0 && len(l.proofs) > 0:
		header, _, _ := strings.Cut(l.proofs[len(l.proofs)-1].GetProof(), ".")
		_, rest, _ := strings.Cut(req.GetProof(), ".")
		req.Proof = header + "." + rest
	case way == 1:
		req = d.dpopRequest(thiefKey.DPoP(tokenMethod, tokenURL, challenge))
	}
	d.present(ctx, "the thief's own proof", req)
}

// divertProof takes a proof with a fresh nonce that the app has signed for another method or URL.
func (d *boundDevice) divertProof(ctx context.Context, _ loot) {
	if nonce := d.challenge(ctx); nonce != "" {
		to := [][2]string{{http.MethodGet, tokenURL}, {tokenMethod, "https://other.example/token"}, {tokenMethod, tokenURL + "s"}}[d.draw(3)]
		d.present(ctx, "a proof for another request", d.dpopRequest(d.key.DPoP(to[0], to[1], nonce)))
	}
}

// repeatLogin may work until a key is stored.
func (d *boundDevice) repeatLogin(ctx context.Context, l loot) {
	if l.login != nil {
		got := d.sending("the thief's repeated login", "")
		res, _ := d.members.Login(ctx, l.login)
		got(res.GetToken())
	}
}

// useCookies loads a page with the refresh cookie, and half of the time with an access cookie, which may have ended.
func (d *boundDevice) useCookies(_ context.Context, l loot) {
	cookies := []*http.Cookie{l.refresh, l.access}[:1+d.draw(2)]
	d.serve(webRequest{what: "the thief's cookies", method: http.MethodGet, url: "/", cookies: cookies})
}

// useDeviceID tries the device id in place of a refresh token, also with that kind's prefix. The owner would notice a logout.
func (d *boundDevice) useDeviceID(ctx context.Context, l loot) {
	if l.deviceID == "" {
		return
	}
	for _, id := range []string{l.deviceID, strings.Replace(l.deviceID, "kqd_", "kqr_", 1)} {
		_, plain := d.members.Refresh(ctx, &v1.RefreshRequest{RefreshToken: id})
		if bound := d.refreshAt(ctx, d.members.pick(), "the device id", &v1.RefreshBoundRequest{Token: id}); plain == nil || bound == nil {
			d.world.violation("P13: the device id of %s refreshes without a proof", d.user)
		}
		_, _ = d.members.Revoke(ctx, &v1.RevokeRequest{Token: &id})
	}
}

// register repeats the owner's registration, and tries the thief's key with all that could pass for a challenge.
func (d *boundDevice) register(ctx context.Context, l loot) {
	for _, challenge := range []string{l.loginChallenge, l.refreshToken, d.challenge(ctx)} {
		req := &v1.RegisterRequest{Proof: thiefKey.Registration(challenge)}
		if _, err := callDevices(ctx, d.members.pick(), deviceService.Register, req); err == nil {
			d.world.violation("P13: the thief has registered a key for %s", d.user)
		}
	}
	if l.registration != "" {
		_, _ = d.world.streams.Register(ctx, &v1.RegisterRequest{Proof: l.registration})
	}
}
