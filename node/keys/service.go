// Package keys issues tokens, each signed with the key of its session, verifies them from the node's
// memory, rotates the keys, and ends sessions. It implements TokenService, SessionService, LoginService and DeviceService.
package keys

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Keyring makes and opens sealed keys. seal.Keyring is one.
type Keyring interface {
	NewKey(user string) (random uint64, sealed []byte, err error)
	Open(user string, random uint64, sealed []byte) (*secret.Key, error)
}

// Progress knows whether the node is catching up with the leader.
type Progress interface {
	// CatchingUp completes the sentence "this node is"; it is empty if the node is not known to be behind.
	CatchingUp() string
}

// Freshness knows how old a state can be. freshness.Freshness is one.
type Freshness interface {
	// Age returns an upper bound on the age of state, and false if it is not known.
	Age(state *fsm.State) (age time.Duration, proved bool)
	// Round waits until all that was acknowledged before the call is in the state.
	Round(ctx context.Context, urgent bool) error
}

// Settler waits until a revocation is final. revocation.Settler is one.
type Settler interface {
	// Settle waits until nobody accepts a key of the user that ended up to res. The empty user stands for all users.
	Settle(ctx context.Context, res fsm.Result, user string) (*v1.Finality, error)
}

// settleFunc adapts Config.Settle.
type settleFunc func(context.Context, fsm.Result) (applied, expired int, err error)

func (f settleFunc) Settle(ctx context.Context, res fsm.Result, _ string) (*v1.Finality, error) {
	applied, expired, err := f(ctx, res)
	return &v1.Finality{AppliedNodes: uint32(applied), ExpiredNodes: uint32(expired)}, err
}

// Config configures a Service. Fields without a stated default are required.
type Config struct {
	// Node is the node's name, which is in the headers of answers.
	Node string
	// Leader forwards writes to the leader; nil to carry them out here.
	Leader *rpc.Leader
	// Reading returns an error if this node must not answer from its memory.
	Reading func() error
	// State returns the node's state.
	State     func() *fsm.State
	Freshness Freshness
	// Progress explains a stale state in errors; it may be nil.
	Progress Progress
	// Settler waits until a logout is final.
	Settler Settler
	// Settle waits until all nodes have applied a Revoke, or are too old to verify. It returns how many nodes have
	// applied it, and how many have not. It is used only if Settler is nil.
	//
	// Deprecated: Set Settler, which is told the user, and so need not wait for the lease holders of other users.
	Settle  func(context.Context, fsm.Result) (applied, expired int, err error)
	Keyring Keyring
	// Secrets is needed only for sessions that can refresh.
	Secrets Secrets
	// Endings lets most refresh tokens of ended sessions be refused without waiting for the Settler; optional.
	Endings Endings
	// Keep records that a client may cache the tokens of a key that was valid at the position. It returns false if the
	// client must not. See leases.Book.Keep.
	Keep func(ctx context.Context, callerID []byte, key fsm.KeyID, position uint64) bool
	// Propose commits a command.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Now returns the cluster's time, and whether it is known. Last also succeeds if the time was known earlier: it
	// adds the time that has passed since.
	Now, Last func() (time.Time, bool)
	// Uncertainty returns how much further off than usual Now and Last can be.
	Uncertainty func() time.Duration
	// Unconfirmed returns a new key by the random bits of its id, if its log entry has arrived and this node does not know yet
	// that the entry is committed. confirm tells the node that it is, and returns once the state has the key. It is nil if there is
	// no such entry.
	Unconfirmed func(random uint64) (sealed []byte, confirm func(context.Context) error)
	// Surplus is called with the number of sessions that ended because their user had too many; nil for no call.
	Surplus func(sessions int)
	// MaxWaiters limits the requests that wait for a round because their token is newer than the state, and separately those with
	// the level LINEARIZABLE: forged tokens must not hold up the latter. 1024 if zero.
	MaxWaiters int
	// Logger gets a sample of the tokens that were refused; nil for no log.
	Logger *slog.Logger
	// Registry gets the metrics; nil for none.
	Registry prometheus.Registerer
}

// Service implements keyquorumv1connect.TokenServiceHandler, SessionServiceHandler and LoginServiceHandler.
// Its methods are safe for concurrent use.
type Service struct {
	cfg Config
	// ahead and urgent are semaphores for requests that wait for a round.
	ahead, urgent chan struct{}
	// revocations is a semaphore for calls that end sessions or change claims, and ended for awaitEnd.
	revocations, ended chan struct{}
	// large is held while a command that ends many sessions is in the log. A call needs one of the turns to wait for it.
	large   chan struct{}
	turns   pace.Turns[turn]
	horizon horizon
	budget  budget
	// unproven counts the writes that wait for a round because their token is newer than the state.
	unproven atomic.Int32
	refusals refusals
	metrics  metrics
}

// maxRevocations limits the revocations at a time on the leader. They can wait long, and must leave capacity for other writes.
const maxRevocations = 512

// maxPerTurn limits how many of those can queue for one turn.
const maxPerTurn = maxRevocations / 8

// New makes a Service.
func New(cfg Config) *Service {
	waiters := cmp.Or(cfg.MaxWaiters, 1024)
	if cfg.Settler == nil {
		cfg.Settler = settleFunc(cfg.Settle)
	}
	if cfg.Surplus == nil {
		cfg.Surplus = func(int) {}
	}
	if cfg.Secrets == nil {
		cfg.Secrets = noSecrets{}
	}
	return &Service{
		cfg: cfg, ahead: make(chan struct{}, waiters), urgent: make(chan struct{}, waiters),
		revocations: make(chan struct{}, maxRevocations), large: make(chan struct{}, 1), refusals: refusals{log: cfg.Logger, limiter: newLogLimiter()},
		ended: make(chan struct{}, maxRevocations/2), metrics: newMetrics(cfg.Registry), turns: pace.Turns[turn]{AtOnce: 1, Most: maxPerTurn},
	}
}
