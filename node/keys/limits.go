package keys

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/rpc"
)

// allowAudience returns an error unless the caller may issue tokens for all audiences of a stored session. Package rpc
// cannot check this, as they are not in the request.
func (s *Service) allowAudience(ctx context.Context, audience []string) error {
	id, ok := strings.CutPrefix(rpc.OriginOf(ctx).Actor, fsm.APITokenActor(""))
	if !ok {
		return nil
	}
	allowed, err := lookUp(ctx, s, func(from reading) ([]string, error) {
		caller, ok := from.view.APIToken(id)
		switch {
		case ok:
			return caller.Limits.Audiences, nil
		case !from.final: // a new leader can be behind the node that accepted the request
			return nil, errAhead
		}
		return nil, fmt.Errorf("%w: the API token does not exist, or was revoked: use another one", fault.ErrUnauthenticated)
	})
	if err != nil || len(allowed) == 0 {
		return err
	}
	if len(audience) == 0 || slices.ContainsFunc(audience, func(a string) bool { return !slices.Contains(allowed, a) }) {
		return fmt.Errorf("%w: audience: the API token is limited to %q, and the session is not; "+
			"ask an operator for one with other limits", fault.ErrPermissionDenied, allowed)
	}
	return nil
}
