package rpcclient

import (
	"context"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcspec"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestANodeThatShutsDownDoesNotHideThatTheOthersAreOld(t *testing.T) {
	stopping := &Error{Node: "n1", RequestID: "A", kind: ErrUnavailable}
	old := &Error{Node: "n2", kind: ErrUnimplemented, tooOld: true}
	for name, c := range map[string]struct {
		attempts []*Error
		goesOn   bool
	}{"mixed": {[]*Error{stopping, old}, true}, "no old node": {[]*Error{stopping}, false}} {
		op := operationOf(new(v1.SetClaimsRequest))
		_, err := orderFor(t.Context(), new(Client), op, func(context.Context) (*v1.OrderServiceNextResponse, error) {
			return nil, combine(c.attempts, rpcspec.Repeatable)
		})
		if (err == nil) != c.goesOn {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
