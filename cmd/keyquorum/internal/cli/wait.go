package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Poll calls done until it returns true or ctx ends.
func Poll(ctx context.Context, what string, done func() (bool, error)) error {
	for {
		yes, err := done()
		if yes {
			return nil
		}
		if !pace.Sleep(ctx, 5*time.Millisecond) {
			return errors.Join(fmt.Errorf("timeout while waiting for %s: %w", what, ctx.Err()), err)
		}
	}
}

// RetryPause is the time between two attempts to reach a node.
const RetryPause = 200 * time.Millisecond

// ErrNotReady is an error after which Persist tries again.
var ErrNotReady = errors.New("not ready yet")

// Persist calls try again after temporary errors, until waiting ends.
func Persist[T any](waiting context.Context, try func() (T, error)) (T, error) {
	for {
		res, err := try()
		if !IsAny(err, rpcclient.ErrUnavailable, rpcclient.ErrDeadlineExceeded, rpcclient.ErrOutcomeUnknown, ErrNotReady) || !pace.Sleep(waiting, RetryPause) {
			return res, err
		}
	}
}
