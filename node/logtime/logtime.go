// Package logtime corrects the log's time. That time dates all tokens and only moves forward. If the clocks of a majority of the
// voters run ahead for a moment, it stays ahead of them: no token is issued then, and no key is rotated.
//
// If the log is ahead by less than a minute, the clocks catch up with it. Else the leader sets it back, but only if the clocks are
// right now, and were wrong before. If it were the other way round, everybody who logged in lately would be logged out. The nodes
// know which it is if they have run since before the clocks went wrong: see clock.Clock.Confirmed. Else an operator has to decide.
//
// Tokens that were issued while the clocks were ahead are dated ahead. Their sessions end before tokens are issued again.
package logtime

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/clock"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxCatchUp is how far ahead the log may be without being set back: the cluster waits for the clocks to catch up.
	maxCatchUp = time.Minute
	// minSteady is how long the clocks must have agreed without a jump before the leader sets the log's time back by itself.
	minSteady = time.Minute
	// interval is the time between two checks.
	interval = time.Second
	// timeout limits one commit.
	timeout = 10 * time.Second
)

// Config configures a LogTime. All fields are required.
type Config struct {
	// View returns the node's state.
	View  func() *fsm.View
	Clock *clock.Clock
	// Leader forwards SetTime to the leader.
	Leader *rpc.Leader
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Settle waits until all nodes have applied a command, or are too old to verify: revocation's WaitForAll.
	Settle func(context.Context, fsm.Result) (applied, expired int, err error)
	// Origin is recorded with what the leader does by itself.
	Origin fsm.Origin
	Logger *slog.Logger
}

// LogTime compares the log's time with the clocks. Its methods are safe for concurrent use.
type LogTime struct{ cfg Config }

// New makes a LogTime.
func New(cfg Config) *LogTime { return &LogTime{cfg} }

// Now returns the cluster's time, to date log entries with. The error wraps fault.ErrTimeUnknown if the clocks do not agree, or if
// the log's time is ahead of them. It says then how that will end.
func (l *LogTime) Now() (time.Time, error) {
	now, known := l.cfg.Clock.Now()
	if !known {
		return time.Time{}, fault.ErrTimeUnknown
	}
	ahead := l.cfg.View().Time().Sub(now)
	if ahead <= fsm.MaxAhead {
		return now, nil
	}
	err := fmt.Errorf("%w: the log's time is %v ahead of the voters' clocks", fault.ErrTimeUnknown, ahead.Round(time.Second))
	switch {
	case ahead <= maxCatchUp:
		return time.Time{}, fmt.Errorf("%w: try again in %v", err, seconds(ahead-fsm.MaxAhead))
	case l.cfg.Clock.Confirmed():
		return time.Time{}, fmt.Errorf("%w, and will be set back: try again in %v", err, seconds(minSteady-l.cfg.Clock.Steady()))
	}
	return time.Time{}, fmt.Errorf(`%w. If the clocks are right now, run "keyquorum set-time": users who logged in after %s have to log in again. `+
		"If the clocks are wrong, correct them", err, now.UTC().Format(time.DateTime))
}

// Last returns the time by which this node judges when something ends: the one that the clocks last showed. Clocks that have fallen
// behind the log's time do not count; it is then the time carried on from before. Last returns false if this node never knew the time.
func (l *LogTime) Last() (t time.Time, ever bool) {
	t, ever = l.cfg.Clock.Last()
	if l.cfg.View().Time().Sub(t) > fsm.MaxAhead {
		if carried := l.cfg.Clock.Carried(); carried.After(t) {
			t = carried
		}
	}
	return t, ever
}

// Advice returns why no token can be issued if the log's time is ahead of the clocks, how long that will last, and what to do; else
// an empty string.
func (l *LogTime) Advice() string {
	if !l.cfg.View().EndAfter().IsZero() {
		return "the log's time was set back: sessions from when it was ahead are being ended, and tokens are issued again in some seconds"
	}
	if _, err := l.Now(); l.Ahead() > 0 && err != nil {
		return err.Error()
	}
	return ""
}

// seconds rounds up to whole seconds, at least one.
func seconds(d time.Duration) time.Duration {
	return max(time.Second, (d + time.Second - 1).Truncate(time.Second))
}

// Ahead returns how far the log's time is ahead of the clocks; 0 if it is right, or if the clocks do not agree.
func (l *LogTime) Ahead() time.Duration {
	now, known := l.cfg.Clock.Now()
	if ahead := l.cfg.View().Time().Sub(now); known && ahead > fsm.MaxAhead {
		return ahead
	}
	return 0
}

// Run sets the log's time right until ctx ends, when this node no longer leads. All that it needs to know is in the state, so the
// next leader goes on where this one stops.
func (l *LogTime) Run(ctx context.Context) error {
	logged := false
	for range pace.NowAndEvery(ctx, interval) {
		if err := l.correct(ctx); err != nil && ctx.Err() == nil {
			l.cfg.Logger.Warn("the log's time could not be corrected, will retry", "error", err)
		}
		advice := l.Advice()
		if advice != "" && !logged {
			l.cfg.Logger.Error("no token is issued", "reason", advice)
		}
		logged = advice != ""
	}
	return nil
}

// correct sets the log's time back if that is due, and ends the sessions that are dated ahead.
func (l *LogTime) correct(ctx context.Context) error {
	switch {
	case !l.cfg.View().EndAfter().IsZero(): // first, as the state refuses another SetTime until then
	case l.Ahead() > maxCatchUp && l.cfg.Clock.Confirmed() && l.cfg.Clock.Steady() >= minSteady:
		if _, err := l.set(ctx, l.cfg.Origin); err != nil {
			return err
		}
	default:
		return nil
	}
	return l.endAhead(ctx)
}

// SetTime implements keyquorumv1connect.ClusterServiceHandler.
func (l *LogTime) SetTime(ctx context.Context, req *v1.SetTimeRequest) (*v1.SetTimeResponse, error) {
	return rpc.AtLeader(ctx, l.cfg.Leader, req, func(ctx context.Context, _ *v1.SetTimeRequest) (*v1.SetTimeResponse, error) {
		if _, known := l.cfg.Clock.Now(); !known {
			return nil, fault.ErrTimeUnknown
		}
		if l.Ahead() <= maxCatchUp {
			return nil, fault.Invalid("", "the log's time is not ahead of the clocks by more than a minute, so nothing was done")
		}
		op, err := l.set(ctx, rpc.OriginOf(ctx))
		if err != nil {
			return nil, err
		}
		return &v1.SetTimeResponse{From: timestamppb.New(op.From), To: timestamppb.New(op.To)}, nil
	})
}

// set sets the log's time to that of the clocks.
func (l *LogTime) set(ctx context.Context, origin fsm.Origin) (fsm.SetTime, error) {
	now, _ := l.cfg.Clock.Now()
	op := fsm.SetTime{From: l.cfg.View().Time(), To: now.Truncate(time.Millisecond)}
	if _, err := l.propose(ctx, origin, op); err != nil {
		return op, err
	}
	l.cfg.Logger.Warn("the log's time was set back: sessions that were renewed after the new time end", "from", op.From, "to", op.To)
	return op, nil
}

func (l *LogTime) propose(ctx context.Context, origin fsm.Origin, op fsm.Op) (fsm.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return l.cfg.Propose(ctx, fsm.Command{Origin: origin, Op: op})
}
