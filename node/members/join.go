package members

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// JoinerConfig is what a Joiner works with. Fields without a stated default are required.
type JoinerConfig struct {
	// Self is the record that this node should have.
	Self fsm.Member
	View func() *fsm.View
	// Led reports whether the node hears from a leader. One that does not may have been removed, and asks.
	Led func() bool
	// Candidates returns the request addresses of nodes that may be in a cluster, the likeliest leader first.
	Candidates func() []string
	// Found signals that Candidates has changed; nil for never.
	Found <-chan struct{}
	// Request asks the node at an address to admit this one.
	Request func(ctx context.Context, address string) error
	// Refused is called with what an operator has to fix before the node is admitted; nil for no call.
	Refused func(error)
	Logger  *slog.Logger
}

// Joiner gets its node admitted to a cluster, and then keeps the node's record there up to date.
type Joiner struct {
	cfg JoinerConfig
	// logged is the last problem.
	logged string
	// admitted is set once the log says so: a member that restarts asks until it hears from the leader.
	admitted bool
}

// ErrNeedsOperator means that a node is not admitted until an operator fixes what the error says.
var ErrNeedsOperator = errors.New("an operator has to fix this")

// NewJoiner makes a Joiner.
func NewJoiner(cfg JoinerConfig) *Joiner {
	if cfg.Refused == nil {
		cfg.Refused = func(error) {}
	}
	return &Joiner{cfg: cfg}
}

// Run asks to be admitted while the node is in no cluster, hears from no leader, or has an outdated record. It ends with ctx, or
// with an error that asking again cannot fix: fault.ErrRemoved, fault.ErrDuplicate or fault.ErrKeyring.
func (j *Joiner) Run(ctx context.Context) error {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		if err := j.joinIfNeeded(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-j.cfg.Found:
		}
	}
}

func (j *Joiner) joinIfNeeded(ctx context.Context) error {
	record, ok := j.cfg.View().Member(j.cfg.Self.ID)
	record.Format = j.cfg.Self.Format // the record has the cluster's format
	if ok && record == j.cfg.Self && j.cfg.Led() {
		return nil
	}
	for _, address := range j.cfg.Candidates() {
		switch err := j.request(ctx, address); {
		case err == nil:
			if !j.admitted {
				j.cfg.Logger.Info("admitted to the cluster", "by", address)
			}
			j.admitted = true
			return nil
		case errors.Is(err, fault.ErrRemoved), errors.Is(err, fault.ErrDuplicate), errors.Is(err, fault.ErrKeyring):
			return err
		default:
			j.logRefusal(address, err)
		}
	}
	return nil
}

// logRefusal logs why the node is not admitted. It logs what an operator has to fix as a warning, once.
func (j *Joiner) logRefusal(address string, err error) {
	if !errors.Is(err, ErrNeedsOperator) || err.Error() == j.logged {
		j.cfg.Logger.Debug("not admitted", "by", address, "error", err)
		return
	}
	j.logged = err.Error()
	j.cfg.Refused(err)
	j.cfg.Logger.Warn("this node is not admitted to the cluster", "by", address, "error", err)
}

func (j *Joiner) request(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return j.cfg.Request(ctx, address)
}
