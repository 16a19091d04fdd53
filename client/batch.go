package client

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxWait is how long a verification waits for one that is under way to end.
	maxWait = time.Millisecond
	// A batch with fullBatch bytes of tokens is sent at once, so that no request exceeds 64 KiB: nodes answer few larger ones at a time. A
	// batch can have 256 tokens, so each counts as at least shortToken bytes.
	fullBatch, shortToken = 48 << 10, 256
	// minShared is the least time that a verification must have left to travel with others. With less, the client asks a second node
	// earlier than for the others.
	minShared = time.Second
)

// batcher asks the nodes to verify tokens. As many requests as there are processors go at once. A token that comes while they are under way
// waits until one of them ends, but at most maxWait, and then travels with all that came meanwhile: one request for many tokens takes the
// client and the node a fraction of the time.
type batcher struct {
	nodes    *rpcclient.Client
	audience string
	// callerID returns the id that the client asks with to keep a verdict; nil if it cannot.
	callerID func() []byte

	mu       sync.Mutex
	underWay int
	next     *batch // nil if no token waits
}

// batch has tokens that travel together.
type batch struct {
	ctx    context.Context //nolint:containedctx // it ends when all callers have given up
	cancel context.CancelFunc
	// until is the latest deadline of the callers, of whom so many are left.
	until   time.Time
	callers int
	tokens  []string
	size    int
	timer   *time.Timer
	done    chan struct{}
	// results and err are to be read once done is closed.
	results []*v1.VerifyBatchResponse_Result
	err     error
}

// verify returns a node's verdict on a token, or the error that a request for this token alone has.
func (b *batcher) verify(ctx context.Context, token string) (*v1.VerifyResponse, error) {
	until, ok := ctx.Deadline()
	if !ok {
		until = time.Now().Add(rpcclient.DefaultTimeout)
	}
	b.mu.Lock()
	if b.underWay < max(2, runtime.GOMAXPROCS(0)) || time.Until(until) < minShared {
		b.underWay++
		b.mu.Unlock()
		defer b.ended()
		return b.alone(ctx, token)
	}
	shared, i := b.join(ctx, token, until)
	b.mu.Unlock()
	select {
	case <-shared.done:
		b.leave(shared)
	case <-ctx.Done():
		b.leave(shared)
		return b.alone(ctx, token) // returns the error for the end of ctx
	}
	if shared.err != nil && !errors.Is(shared.err, rpcclient.ErrInternal) {
		return nil, shared.err
	}
	if shared.err == nil && shared.results[i].GetVerdict() != nil {
		return shared.results[i].GetVerdict(), nil
	}
	return b.alone(ctx, token) // the node has to wait for what this token needs, or another token made it fail
}

func (b *batcher) alone(ctx context.Context, token string) (*v1.VerifyResponse, error) {
	return b.nodes.Verify(ctx, &v1.VerifyRequest{Token: token, Audience: b.audience, OmitClaims: true, CallerId: b.callerID()})
}

// join adds a token to the next batch, and returns its index there. The caller holds mu.
func (b *batcher) join(ctx context.Context, token string, until time.Time) (*batch, int) {
	next := b.next
	if next == nil {
		next = &batch{done: make(chan struct{})}
		next.ctx, next.cancel = context.WithCancel(context.WithoutCancel(ctx)) // tracing finds the first caller's values
		next.timer = time.AfterFunc(maxWait, func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.next == next {
				b.send()
			}
		})
		b.next = next
	}
	if until.After(next.until) {
		next.until = until
	}
	next.callers++
	next.tokens = append(next.tokens, token)
	if next.size += max(len(token), shortToken); next.size >= fullBatch {
		b.send()
	}
	return next, len(next.tokens) - 1
}

// leave is for a caller that has its answer, or gives up. The last one ends the request, and waits for that.
//
// The request counts as under way until then. Under load, the other callers have joined the next batch by that time,
// so batches stay large.
func (b *batcher) leave(shared *batch) {
	b.mu.Lock()
	shared.callers--
	last := shared.callers == 0
	if last {
		shared.cancel()
		if b.next == shared {
			b.send() // nobody else may join it
		}
	}
	b.mu.Unlock()
	if last {
		<-shared.done
		b.ended()
	}
}

// send sends the next batch. The caller holds mu.
func (b *batcher) send() {
	next := b.next
	b.next = nil
	b.underWay++
	next.timer.Stop()
	go func() {
		defer close(next.done)
		ctx, cancel := context.WithDeadline(next.ctx, next.until)
		defer cancel()
		res, err := b.nodes.VerifyBatch(ctx, &v1.VerifyBatchRequest{Tokens: next.tokens, Audience: b.audience, OmitClaims: true, CallerId: b.callerID()})
		next.results, next.err = res.GetResults(), err
	}()
}

// ended counts a request that has ended, and sends those that wait for it.
func (b *batcher) ended() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.underWay--; b.next != nil && b.underWay < max(2, runtime.GOMAXPROCS(0)) {
		b.send()
	}
}
