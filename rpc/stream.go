package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxStreamMessage has room for the largest call beside others.
	maxStreamMessage = 2 * maxBody
	// streamIdleTimeout ends a stream without authorized calls.
	streamIdleTimeout = 2 * time.Minute
	// closingGrace is how long a stream is still read after it has announced its end.
	closingGrace = 250 * time.Millisecond
	// maxStreamID leaves room for a call's number in a valid request id.
	maxStreamID = 43
	// maxInline is the largest verification, in bytes, that the reader of a stream serves itself.
	maxInline = 2 << 10
	// workerIdleTimeout is how long a goroutine that has served a call waits for another.
	workerIdleTimeout = time.Second
)

// streamService implements CallService. A call passes the same edge and guard as a request.
type streamService struct {
	edge    *edge
	guard   *guard
	methods map[string]streamedMethod
}

// stream is one call of CallService.Stream.
type stream struct {
	*streamService

	opening *call
	in      *connect.BidiStream[v1.StreamRequest, v1.StreamResponse]
	out     *replier
	// running counts the goroutines of the reader and of the calls.
	running sync.WaitGroup
	// jobs passes a call to an idle worker. The last reader closes it.
	jobs chan *streamedCall

	mu      sync.Mutex
	err     error
	cancels map[uint64]context.CancelFunc // of the calls in progress
	closing bool
}

// Stream implements keyquorumv1connect.CallServiceHandler.
func (svc *streamService) Stream(
	ctx context.Context, conn *connect.BidiStream[v1.StreamRequest, v1.StreamResponse],
) error {
	c := callOf(ctx)
	s := &stream{streamService: svc, opening: c, in: conn, cancels: make(map[uint64]context.CancelFunc)}
	s.out, s.jobs = newReplier(conn, c.control), make(chan *streamedCall)
	s.keepOpen()
	s.out.send(reply{})
	defer whenShuttingDown(ctx, s.close)()
	// A read deadline cancels ctx. Calls must outlive that, so read cancels them itself.
	s.startReader(context.WithoutCancel(ctx))
	s.running.Wait()
	s.setReadDeadline(0) // or net/http would wait for the rest of the request
	return s.err
}

// startReader runs read in a new goroutine. As in net/http's own, a panic there ends only the request.
func (s *stream) startReader(ctx context.Context) {
	s.running.Go(func() {
		if _, err := s.guard.recovered(func() (string, error) { s.read(ctx); return "", nil }); err != nil {
			s.abort(err)
		}
	})
}

// read starts calls until the caller sends no more, or until another goroutine has taken over.
func (s *stream) read(ctx context.Context) {
	for {
		msg, err := s.in.Receive()
		if err == nil {
			err = decodeFault(msg)
		}
		if err != nil {
			close(s.jobs)
			s.endReading(err)
			return
		}
		if !s.dispatch(ctx, msg) {
			return
		}
	}
}

// endReading lets the calls finish if the stream ends in an orderly way, and cancels them otherwise.
func (s *stream) endReading(err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, os.ErrDeadlineExceeded) {
		return
	}
	_, invalid := errors.AsType[*fault.InvalidError](err)
	if !invalid && connect.CodeOf(err) != connect.CodeResourceExhausted {
		err = nil // the caller has gone
	}
	s.abort(err)
}

// abort cancels the calls. err, which can be nil, is the stream's result.
func (s *stream) abort(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, cancel := range s.cancels {
		cancel()
	}
}

// dispatch handles one message, and reports whether this goroutine is still the reader.
//
// Handing a lone verification to another goroutine would take longer than the verification. So the reader serves it,
// and starts a new reader if the call turns out to block.
func (s *stream) dispatch(ctx context.Context, msg *v1.StreamRequest) (reading bool) {
	s.cancel(msg.GetCanceled())
	reading = true
	for _, m := range msg.GetCalls() {
		job, err := s.admit(ctx, m)
		switch {
		case err != nil:
			s.out.send(reply{msg: failure(m.GetId(), err)})
		case job.method.inline && len(msg.GetCalls()) == 1 && len(m.GetRequest()) <= maxInline:
			job.call.willWait = func() {
				reading, job.call.willWait = false, nil
				s.startReader(ctx)
			}
			s.serve(job)
		default:
			select {
			case s.jobs <- job:
			default:
				s.running.Go(func() { s.work(job) })
			}
		}
	}
	return reading
}

// work serves a call, and then others while they keep coming. A new goroutine for each would have to grow its stack.
func (s *stream) work(job *streamedCall) {
	idle := time.NewTimer(workerIdleTimeout)
	defer idle.Stop()
	for job != nil {
		s.serve(job)
		idle.Reset(workerIdleTimeout)
		select {
		case job = <-s.jobs:
		case <-idle.C:
			return
		}
	}
}

func (s *stream) cancel(ids []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		if cancel := s.cancels[id]; cancel != nil {
			cancel()
		}
	}
}

// streamedCall is a call that the edge has admitted.
type streamedCall struct {
	ctx    context.Context //nolint:containedctx // it ends with the call
	cancel context.CancelFunc
	msg    *v1.StreamRequest_Call
	call   call
	method streamedMethod
}

// admit authorizes a call and counts it against the limits. After a nil error, serve must follow.
func (s *stream) admit(ctx context.Context, m *v1.StreamRequest_Call) (*streamedCall, *connect.Error) {
	method, ok := s.methods[m.GetProcedure()]
	id := s.opening.id + "." + strconv.FormatUint(m.GetId(), 10)
	if !ok {
		err := connect.NewError(connect.CodeUnimplemented, errors.New("procedure: cannot be called on a stream: send it as a request of its own"))
		return nil, withRequestInfo(err, id)
	}
	r, to := s.opening.request, s.edge.routes[method.Path]
	job := &streamedCall{msg: m, method: method}
	c := &job.call
	*c = call{edge: s.edge, id: id, limit: to.limit}
	if err := s.acquire(r, c, to, len(m.GetRequest())); err != nil {
		s.edge.reportRefusal(r, m.GetProcedure(), c, err.Code().String())
		return nil, withRequestInfo(err, id)
	}
	if c.who.hasAPIToken() {
		c.reauthorize = func() error { return s.edge.reauthorize(r, to) }
	}
	timeout := time.Duration(m.GetTimeoutMs()) * time.Millisecond
	if timeout == 0 || timeout > MaxTimeout {
		timeout = MaxTimeout
	}
	job.ctx, job.cancel = context.WithTimeout(context.WithValue(ctx, callKey{}, c), timeout)
	s.mu.Lock()
	s.cancels[m.GetId()] = job.cancel
	s.mu.Unlock()
	s.edge.metrics.inFlight.Inc()
	if method.prompt() {
		s.out.expect()
	}
	return job, nil
}

// acquire applies the edge's checks to a call. After a nil error, release must follow.
func (s *stream) acquire(r *http.Request, c *call, to route, size int) (err *connect.Error) {
	c.who, err = s.edge.access.authorize(r, to.roles)
	if err != nil && err.Code() == connect.CodeUnauthenticated || err == nil && c.who.expired() {
		s.close()
	}
	if err != nil {
		return err
	}
	s.keepOpen()
	if size > maxBody {
		return tooLarge(maxBody)
	}
	if err := s.edge.callers.acquire(c.who, to.limit); err != nil {
		s.edge.metrics.noteOverload(c)
		return err
	}
	if !to.limit.acquire() {
		s.edge.callers.release(c.who, to.limit)
		return s.edge.beyondLimit(r.Context(), c)
	}
	return nil
}

// release frees what a call holds, once its reply has been sent.
func (s *stream) release(job *streamedCall) {
	s.edge.metrics.inFlight.Dec()
	job.call.limit.release()
	s.edge.callers.release(job.call.who, job.call.limit)
}

func (s *stream) serve(job *streamedCall) {
	id, req := job.msg.GetId(), job.method.newRequest()
	answer := &v1.StreamResponse_Reply{Id: id}
	in := incoming{procedure: job.msg.GetProcedure(), source: s.opening.request.RemoteAddr, msg: req}
	_, in.fault = s.guard.recovered(func() (string, error) { return "", decodeBinary(job.msg.GetRequest(), req) })
	job.msg.Request = nil // as for a body: see received
	err := s.guard.serve(job.ctx, in, func(ctx context.Context) (res proto.Message, err error) {
		if res, err = job.method.serve(ctx, req); err != nil {
			return nil, err
		}
		if answer.Response, err = proto.Marshal(res); err != nil {
			return nil, fmt.Errorf("encode the response: %w", err)
		}
		return res, nil
	})
	if err != nil {
		answer = failure(id, err)
	}
	s.mu.Lock()
	delete(s.cancels, id)
	s.mu.Unlock()
	job.cancel()
	s.out.send(reply{msg: answer, expected: job.method.prompt(), sent: func() { s.release(job) }})
}

// keepOpen postpones the idle timeout, unless the stream is closing.
func (s *stream) keepOpen() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing {
		s.setReadDeadline(streamIdleTimeout)
	}
}

// close tells the caller to send no more calls, and soon stops reading.
func (s *stream) close() {
	s.mu.Lock()
	first := !s.closing
	if first {
		s.closing = true
		s.setReadDeadline(closingGrace)
	}
	s.mu.Unlock()
	if first {
		s.out.send(reply{closing: true})
	}
}

func (s *stream) setReadDeadline(in time.Duration) {
	_ = s.opening.control.SetReadDeadline(time.Now().Add(in)) // if the connection is closed, so is the stream
}

// WillWait must be called before a service blocks on a verification, so that other calls of its stream go on.
func WillWait(ctx context.Context) {
	if c := callOf(ctx); c.willWait != nil {
		c.willWait()
	}
}
