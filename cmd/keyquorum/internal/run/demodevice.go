package run

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// copyBoundLogin gives a thief everything that a bound browser has sent or received. Only its key stays with it.
func (d *Demo) copyBoundLogin(ctx context.Context) error {
	api, key := d.nodes[0].client, softkey.New()
	login, err := insist(ctx, api.Login, &v1.LoginRequest{
		User: "ada", Ttl: durationpb.New(fsm.QuietAfter), OfferBinding: true,
	})
	if err != nil {
		return err
	}
	device, err := insist(ctx, api.RegisterUnproven, &v1.RegisterRequest{Proof: key.Registration(login.GetBindingChallenge())})
	if err != nil {
		return err
	}
	used, copied, err := d.prove(ctx, device.GetDeviceId(), key)
	if err != nil {
		return err
	}
	d.say("Ada's laptop logs in, registers a key, and signs each refresh with it. Malware copies all but that key, and tries:")
	_, withToken := insist(ctx, api.Refresh, &v1.RefreshRequest{RefreshToken: login.GetRefreshToken()})
	_, withUsedProof := insist(ctx, api.RefreshBoundUnproven, used)
	_, _, withOtherKey := d.prove(ctx, device.GetDeviceId(), softkey.New())
	if err := errors.Join(
		d.showRefusal("The refresh token", withToken, rpcclient.ErrNoProof),
		d.showRefusal("The laptop's proof again", withUsedProof, rpcclient.ErrStaleProof),
		d.showRefusal("A proof by another key", withOtherKey, rpcclient.ErrWrongProof),
	); err != nil {
		return err
	}
	if err := d.skipQuietTime(ctx); err != nil {
		return err
	}
	if err := d.everywhere(ctx, "The copied access token", copied, v1.VerifyResponse_EXPIRED); err != nil {
		return err
	}
	_, next, err := d.prove(ctx, device.GetDeviceId(), key)
	if err != nil {
		return err
	}
	return d.everywhere(ctx, "The laptop's next token", next, v1.VerifyResponse_NONE)
}

// prove refreshes as a bound browser does, and returns its request and the access token. Each attempt gets a new
// challenge, since one without an answer may have used up its proof.
func (d *Demo) prove(ctx context.Context, deviceID string, key *softkey.Key) (*v1.RefreshBoundRequest, string, error) {
	api, req := d.nodes[0].client, &v1.RefreshBoundRequest{Token: deviceID}
	res, err := cli.Persist(ctx, func() (*v1.RefreshResponse, error) {
		asked, err := api.ChallengeUnproven(ctx, &v1.ChallengeRequest{Token: deviceID})
		if err != nil {
			return nil, err
		}
		req.Proof = key.Proof(asked.GetChallenge())
		res, err := api.RefreshBoundUnproven(ctx, req)
		if errors.Is(err, rpcclient.ErrStaleProof) {
			err = errors.Join(err, cli.ErrNotReady)
		}
		return res, err
	})
	return req, res.GetToken(), err
}

func (d *Demo) showRefusal(what string, got, want error) error {
	if !errors.Is(got, want) {
		return errors.Join(fmt.Errorf("%s: the answer should be: %w", what, want), got)
	}
	d.say("  %s: %s", what, d.out.Paint(cli.Red, "refused, "+want.Error()))
	return nil
}
