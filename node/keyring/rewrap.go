package keyring

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/peers"
)

// Ring is the part of the leader's keyring that a Rewrapper needs. seal.Keyring implements it.
type Ring interface {
	// IDs returns the ids of the master keys, the newest last.
	IDs() []uint32
	// Reseal returns the same key, sealed under the master key with the id.
	Reseal(id uint32, subject string, random uint64, sealed []byte) ([]byte, error)
}

// secretRing is a Ring that also re-seals the secrets of sessions, as seal.Keyring does.
type secretRing interface {
	ResealSecret(id uint32, subject string, random uint64, sealed []byte) ([]byte, error)
}

const (
	// rewrapInterval is the time between two checks, and rewrapBatch the maximum number of keys in one log entry.
	rewrapInterval = time.Second
	rewrapBatch    = 128
	// memberTimeout is how long members may take to answer, and entryTimeout how long one log entry may take.
	memberTimeout = 2 * time.Second
	entryTimeout  = 10 * time.Second
)

// RewrapConfig configures a Rewrapper. Fields without a stated default are required.
type RewrapConfig struct {
	// View returns the node's state.
	View    func() *fsm.View
	Keyring Ring
	// Holds asks a member for the ids of the master keys that it holds. It fails if another node answers.
	Holds func(context.Context, fsm.Member) ([]uint32, error)
	// Check seals the state's keyring check under the master key with the id.
	Check func(id uint32) ([]byte, error)
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Origin is recorded with each change.
	Origin fsm.Origin
	// Rewrapped is called with the number of keys that an entry changed; nil for no call.
	Rewrapped func(keys int)
	Logger    *slog.Logger
}

// Rewrapper runs on the leader. It makes the newest master key the primary one once every member holds it, so that no member
// receives keys that it cannot open. Then it re-seals the users' keys that are sealed under older master keys, through the log,
// in batches.
//
// When an entry is applied, the state checks that the master key may be used, and that each user's key is still the one that
// was re-sealed. So entries of a deposed leader, or of two leaders at the same time, do no harm.
type Rewrapper struct {
	cfg RewrapConfig
	// logged is the last problem that was logged, so that it is logged only once.
	logged string
}

// NewRewrapper creates a Rewrapper.
func NewRewrapper(cfg RewrapConfig) *Rewrapper {
	if cfg.Rewrapped == nil {
		cfg.Rewrapped = func(int) {}
	}
	return &Rewrapper{cfg: cfg}
}

// Run works until ctx ends, which is when the node no longer leads. Whatever failed is retried a second later.
func (r *Rewrapper) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		r.promote(ctx)
		r.rewrap(ctx)
		pace.Sleep(ctx, rewrapInterval)
	}
	return nil
}

// promote makes the newest master key the primary one, if it is not yet and all members hold it.
func (r *Rewrapper) promote(ctx context.Context) {
	view := r.cfg.View()
	newest, ok := Next(view, r.cfg.Keyring.IDs())
	if !ok {
		r.logged = ""
		return
	}
	lacking, holders := r.survey(ctx, view.Members(), newest)
	if len(lacking) > 0 {
		r.logWaiting(ctx, newest, lacking)
		return
	}
	check, err := r.cfg.Check(newest)
	if err == nil {
		_, err = r.propose(ctx, fsm.UseMasterKey{ID: newest, KeyringCheck: check, Holders: holders})
	}
	if err != nil {
		r.report(ctx, fmt.Errorf("use the newest master key: %w", err))
		return
	}
	r.logged = ""
	r.cfg.Logger.Info("all members hold the newest master key: new keys are sealed under it from now on",
		"master_key", newest, "keys_to_rewrap", r.cfg.View().SealedElsewhere())
}

// Next returns the newest of ids, if it is to become the primary master key. It returns false if the state knows that key
// already.
func Next(view *fsm.View, ids []uint32) (id uint32, ok bool) {
	if !view.Founded() || len(ids) == 0 {
		return 0, false
	}
	newest := ids[len(ids)-1]
	_, known := view.MasterKeyState(newest)
	return newest, !known
}

// survey asks all members in parallel whether they hold the master key. lacking has a text for each that does not.
func (r *Rewrapper) survey(ctx context.Context, members []fsm.Member, id uint32) (lacking, holders []string) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	held := peers.All(ctx, members, r.cfg.Holds)
	for _, m := range members {
		switch ids, answered := held[m]; {
		case !answered:
			lacking = append(lacking, m.Name+" does not answer")
		case !slices.Contains(ids, id):
			lacking = append(lacking, m.Name+" lacks it")
		default:
			holders = append(holders, m.ID)
		}
	}
	return lacking, holders
}

// logWaiting logs which members the new master key is waiting for, once for each answer.
func (r *Rewrapper) logWaiting(ctx context.Context, id uint32, lacking []string) {
	who := strings.Join(lacking, ", ")
	if ctx.Err() != nil || who == r.logged {
		return
	}
	r.logged = who
	r.cfg.Logger.Warn("a new master key is waiting until all members hold it: give them the keyring, or remove members that are gone",
		"master_key", id, "waits_for", who)
}

// rewrap goes through all users once, if any keys need to be re-sealed.
func (r *Rewrapper) rewrap(ctx context.Context) {
	todo := r.cfg.View().SealedElsewhere()
	if todo == 0 {
		return
	}
	r.cfg.Logger.Info("re-sealing keys under the primary master key", "keys", todo)
	pass := pass{rewrapper: r, begun: time.Now()}
	var after *fsm.Session
	more := true
	for more && ctx.Err() == nil && r.cfg.View().SealedElsewhere() > 0 {
		view := r.cfg.View()
		keys, last := view.ToRewrap(after, 8*rewrapBatch)
		for batch := range slices.Chunk(keys, rewrapBatch) {
			if !pass.batch(ctx, view, batch) {
				return
			}
		}
		after, more = last, last != nil
	}
	left := r.cfg.View().SealedElsewhere()
	level := slog.LevelInfo
	if pass.stuck > 0 {
		level = slog.LevelError
	}
	r.cfg.Logger.Log(ctx, level, "keys re-sealed", "keys", pass.done, "took", time.Since(pass.begun), "left", left, "cannot_be_opened", pass.stuck)
	if pass.stuck > 0 {
		pace.Sleep(ctx, 30*rewrapInterval) // this node can do nothing about it
	}
}

// pass is one pass through all users.
type pass struct {
	rewrapper   *Rewrapper
	begun       time.Time
	done, stuck int
}

// batch re-seals some keys, and then pauses for as long as that took, so that at least half of the log's capacity is left for
// other writes. It returns false to end the pass.
func (p *pass) batch(ctx context.Context, from *fsm.View, keys []fsm.RewrapItem) bool {
	cfg := &p.rewrapper.cfg
	primary := cfg.View().PrimaryMasterKey()
	op := fsm.Rewrap{Items: make([]fsm.RewrapItem, 0, len(keys))}
	for _, k := range keys {
		sealed, err := p.rewrapper.reseal(primary, from, k)
		if err != nil {
			if p.stuck++; p.stuck == 1 {
				cfg.Logger.Error("a key cannot be re-sealed", "key", k.Key.String(), "error", err)
			}
			continue
		}
		k.Sealed = sealed
		op.Items = append(op.Items, k)
	}
	if len(op.Items) == 0 {
		return ctx.Err() == nil
	}
	begun := time.Now()
	res, err := p.rewrapper.propose(ctx, op)
	if err != nil {
		p.rewrapper.report(ctx, fmt.Errorf("re-seal keys: %w", err))
		return false
	}
	p.done += res.Rewrapped
	cfg.Rewrapped(res.Rewrapped)
	pace.Sleep(ctx, max(time.Millisecond, time.Since(begun)))
	return ctx.Err() == nil
}

// reseal returns a key or a secret of the View, sealed under the master key with the id.
func (r *Rewrapper) reseal(id uint32, from *fsm.View, k fsm.RewrapItem) ([]byte, error) {
	state, _ := from.RefreshState(k.User, k.Session)
	if ring, ok := r.cfg.Keyring.(secretRing); ok && state.Secret == k.Key {
		return ring.ResealSecret(id, k.User, k.Key.Random, k.Sealed)
	}
	return r.cfg.Keyring.Reseal(id, k.User, k.Key.Random, k.Sealed)
}

func (r *Rewrapper) propose(ctx context.Context, op fsm.Op) (fsm.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, entryTimeout)
	defer cancel()
	return r.cfg.Propose(ctx, fsm.Command{Origin: r.cfg.Origin, Op: op})
}

// report logs an error once. It ignores errors that a change of leader explains.
func (r *Rewrapper) report(ctx context.Context, err error) {
	if ctx.Err() != nil || errors.Is(err, fault.ErrNotLeader) || err.Error() == r.logged {
		return
	}
	r.logged = err.Error()
	r.cfg.Logger.Warn("rotation of the master key failed, will retry", "error", err)
}
