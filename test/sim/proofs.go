package sim

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
	"github.com/keyquorum/keyquorum/test/judge"
)

type deviceService = keyquorumv1connect.DeviceServiceHandler

func callDevices[Req, Res any](
	ctx context.Context, m *member, method func(deviceService, context.Context, Req) (Res, error), req Req,
) (Res, error) {
	res, _, err := direct(ctx, m, func(ctx context.Context, n *node.Node) (Res, error) {
		return method(n.Services.Devices, as(ctx), req)
	})
	return res, err
}

// challenge asks a random member for a challenge; it is empty if the call fails.
func (d *boundDevice) challenge(ctx context.Context) string {
	return d.challengeAt(ctx, d.members.pick())
}

func (d *boundDevice) challengeAt(ctx context.Context, m *member) string {
	res, _ := callDevices(ctx, m, deviceService.Challenge, &v1.ChallengeRequest{Token: d.stolen().locator()})
	return res.GetChallenge()
}

// refreshAt sends a proof to a member, and records the token.
func (d *boundDevice) refreshAt(ctx context.Context, m *member, request string, req *v1.RefreshBoundRequest) error {
	got := d.sending(request, req.GetProof())
	res, err := callDevices(ctx, m, deviceService.RefreshBound, req)
	got(res.GetTokens().GetToken())
	return err
}

// proofRequired returns why a node, the library or an application has not accepted a proof; nil for any other error.
func proofRequired(err error) *v1.ProofRequired {
	if lib, ok := errors.AsType[*rpcclient.Error](err); ok && errors.Is(err, rpcclient.ErrStaleProof) {
		return &v1.ProofRequired{Reason: v1.ProofRequired_STALE, Challenge: lib.Challenge}
	}
	if stale, ok := errors.AsType[*client.NonceError](err); ok {
		return &v1.ProofRequired{Reason: v1.ProofRequired_STALE, Challenge: stale.Nonce}
	}
	if errors.Is(err, client.ErrProof) || errors.Is(err, rpcclient.ErrWrongProof) || errors.Is(err, rpcclient.ErrNoProof) {
		return &v1.ProofRequired{Reason: v1.ProofRequired_WRONG}
	}
	if wire, ok := errors.AsType[*connect.Error](err); ok {
		for _, detail := range wire.Details() {
			value, _ := detail.Value()
			if refusal, ok := value.(*v1.ProofRequired); ok {
				return refusal
			}
		}
	}
	return nil
}

// isEnd reports whether an error that is not about a proof tells a device to log in again.
func isEnd(err error) bool {
	return errors.Is(err, client.ErrInvalidToken) || outcomeOf(err) == judge.Conflict
}
