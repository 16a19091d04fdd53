package sim

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/client"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Where apps send their refresh tokens.
const tokenMethod, tokenURL = http.MethodPost, "https://shop.example/token"

// boundApp is an app whose session is bound with DPoP. Like one that follows RFC 9449, it keeps the last nonce.
type boundApp struct {
	*boundDevice
	nonce string
}

func (d *boundDevice) dpopRequest(proof string) *v1.RefreshBoundRequest {
	return &v1.RefreshBoundRequest{Token: d.stolen().refreshToken, Proof: proof, Method: tokenMethod, Url: tokenURL}
}

func (a *boundApp) logIn() bool {
	ctx, cancel := a.bounded()
	defer cancel()
	req := &v1.LoginRequest{User: a.user, RequestId: a.user, Ttl: durationpb.New(boundTTL), DpopJkt: new(a.key.Thumbprint())}
	got := a.sending(ownersLogin, "")
	res, err := []target{a.members, a.world.streams}[a.draw(2)].Login(ctx, req)
	got(res.GetToken())
	a.steal(func(l *loot) { l.login, l.refreshToken = req, res.GetRefreshToken() })
	return err == nil
}

// visit repeats a request that is refused with a new nonce, or whose response is lost.
func (a *boundApp) visit() bool {
	for range 4 {
		req := a.sign(a.nonce)
		if a.race(req); a.loses("requests") {
			continue
		}
		err := a.refresh(req)
		nonce, alive := a.checkRefusal(err)
		switch {
		case !alive:
			return false
		case a.loses("responses"):
		case nonce != "":
			a.nonce = nonce
		default:
			return true
		}
	}
	return true
}

// refresh sends a request to an application, through the library, or to any member.
func (a *boundApp) refresh(req *v1.RefreshBoundRequest) error {
	const request = "the app's proof"
	ctx, cancel := a.bounded()
	defer cancel()
	switch p, way := a.application(), a.draw(3); {
	case way == 0 && p != nil:
		return a.refreshThrough(ctx, p, request, req)
	case way == 1:
		got := a.sending(request, req.GetProof())
		res, err := a.world.streams.RefreshBoundUnproven(ctx, req)
		got(res.GetToken())
		return err
	}
	return a.refreshAt(ctx, a.members.pick(), request, req)
}

// refreshThrough sends a DPoP request to an application.
func (d *boundDevice) refreshThrough(ctx context.Context, p *process, request string, req *v1.RefreshBoundRequest) error {
	got := d.sending(request, req.GetProof())
	t, err := p.RefreshWithProof(ctx, req.GetToken(), client.Proof{JWT: req.GetProof(), Method: req.GetMethod(), URL: req.GetUrl()})
	if err == nil {
		got(t.Reveal())
	}
	return err
}
