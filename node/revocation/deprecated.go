package revocation

import (
	"context"

	"github.com/keyquorum/keyquorum/fsm"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
)

// Settle is Wait for all users.
//
// Deprecated: Use Wait.
func (r *Revocation) Settle(ctx context.Context, res fsm.Result) (Finality, error) {
	o, err := r.Wait(ctx, res, "")
	return o.Finality, err
}

// SettleUser is Wait.
//
// Deprecated: Use Wait.
func (r *Revocation) SettleUser(ctx context.Context, res fsm.Result, user string) (Outcome, error) {
	return r.Wait(ctx, res, user)
}

// appliedFunc adapts Config.Applied.
type appliedFunc func(ctx context.Context, member fsm.Member, position uint64) (uint64, error)

func (f appliedFunc) RequestApplied(
	ctx context.Context, m fsm.Member, req *peerv1.AppliedRequest,
) (*peerv1.AppliedResponse, error) {
	position, err := f(ctx, m, req.GetPosition())
	return &peerv1.AppliedResponse{Position: position}, err
}
