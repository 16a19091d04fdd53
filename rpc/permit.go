package rpc

import (
	"context"
	"fmt"

	"github.com/keyquorum/keyquorum/internal/fault"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// permitRevokePlain requires a revoker's role for a SetClaims that also ends sessions.
func permitRevokePlain(ctx context.Context, _ *guard, msg any) error {
	req, _ := msg.(*v1.SetClaimsRequest)
	if who := callOf(ctx).who; req.GetRevokePlain() && !who.may(revoker) {
		return fmt.Errorf("%w: revokePlain: this also needs one of the roles %s, and %s has %s",
			fault.ErrPermissionDenied, revoker, who.actor, who.roles)
	}
	return nil
}

// permitJoin lets a node join only under the name in its certificate.
func permitJoin(ctx context.Context, _ *guard, msg any) error {
	req, _ := msg.(*peerv1.JoinRequest)
	return isNode(ctx, req.GetMember().GetName())
}

// permitMember requires that a request comes from the member whose id it has.
func permitMember(ctx context.Context, g *guard, msg any) error {
	return g.isMember(ctx, msg.(interface{ GetNodeId() string }).GetNodeId()) //nolint:forcetypeassert // see checked
}

// isNode returns an error if the caller's certificate is not for the node with this name. Without TLS, nothing is checked.
func isNode(ctx context.Context, name string) error {
	who := callOf(ctx).who
	if !who.known() || who.name == name {
		return nil
	}
	return fmt.Errorf("%w: a node may only use the name in its certificate, which is %q", fault.ErrPermissionDenied, who.name)
}

// isMember returns an error if the caller is not the member with this id, as after its removal. The certificate has only the
// member's name, so the replicated state says whether name and id belong together. Without TLS, nothing is checked.
func (g *guard) isMember(ctx context.Context, id string) error {
	who := callOf(ctx).who
	if !who.known() || g.mayBeMember(who.name, id) {
		return nil
	}
	return fmt.Errorf("%w: this needs a member's certificate, and this one is for %q", fault.ErrPermissionDenied, who.name)
}
