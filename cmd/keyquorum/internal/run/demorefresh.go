package run

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// skipQuietTime advances the clock so far that refresh tokens rotate, and waits until the nodes serve again.
func (d *Demo) skipQuietTime(ctx context.Context) error {
	const skip = fsm.QuietAfter + time.Minute
	d.clock.Advance(skip)
	d.say("%.0f minutes later (the demo advances the nodes' clocks):", skip.Minutes())
	for _, n := range d.nodes {
		if err := cli.Poll(ctx, "the time at "+n.Name(), func() (bool, error) {
			status, err := n.client.Status(ctx)
			return status.GetReady() && status.GetClock().GetKnown(), err
		}); err != nil {
			return err
		}
	}
	return nil
}

// demoDevice holds the tokens of a session.
type demoDevice struct{ access, refresh string }

func (d *Demo) refresh(ctx context.Context, devices ...*demoDevice) error {
	for _, device := range devices {
		res, err := insist(ctx, d.nodes[0].client.Refresh, &v1.RefreshRequest{RefreshToken: device.refresh})
		if err != nil {
			return err
		}
		*device = demoDevice{res.GetToken(), cmp.Or(res.GetRefreshToken(), device.refresh)}
	}
	return nil
}

func (d *Demo) copyRefreshToken(ctx context.Context) error {
	login, err := insist(ctx, d.nodes[0].client.Login, &v1.LoginRequest{User: "bob", Session: "phone"})
	if err != nil {
		return err
	}
	phone := demoDevice{login.GetToken(), login.GetRefreshToken()}
	thief := phone
	d.say("Bob's phone logs in for %.0f days, with a refresh token. A thief copies it.",
		time.Until(login.GetSessionExpiresAt().AsTime()).Hours()/24)
	if err := d.skipQuietTime(ctx); err != nil {
		return err
	}
	if err := d.refresh(ctx, &phone, &thief); err != nil {
		return err
	}
	d.say("Both refresh. That looks like a retry, so it works, but each gets a different new refresh token.")
	if err := d.skipQuietTime(ctx); err != nil {
		return err
	}
	if err := d.refresh(ctx, &phone); err != nil {
		return err
	}
	if err := d.everywhere(ctx, "The thief's access token", thief.access, v1.VerifyResponse_NONE); err != nil {
		return err
	}
	if err = d.refresh(ctx, &thief); !errors.Is(err, rpcclient.ErrConflict) {
		return errors.Join(errors.New("the copied refresh token was not refused"), err)
	}
	d.say("The phone refreshes, then the thief. One device cannot have both tokens, so the cluster responds: %s.",
		cli.Plain(err))
	return d.everywhere(ctx, "The thief's access token", thief.access, v1.VerifyResponse_KEY_NOT_FOUND)
}
