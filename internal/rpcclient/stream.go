package rpcclient

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/pace"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// maxStreamed is the largest request on a stream. A message is full once it has that many bytes, or maxCalls calls.
	maxStreamed, maxCalls = 60 << 10, 256
	// prefixSize is the length of the flags and the size that precede a message in the Connect protocol.
	prefixSize = 5
	// A stream is retired if a call times out after suspiciousSilence without any message.
	suspiciousSilence = 400 * time.Millisecond
)

var (
	// errNotStreamed means that a call was not sent, and can go as a request of its own.
	errNotStreamed = errors.New("the stream takes no calls")
	errStreamEnded = errors.New("the stream to the node has ended")
)

// stream multiplexes calls over one request to CallService.Stream. It is that request's body, and net/http's writer
// takes all calls that are waiting whenever it reads from it. Connect's own client would need HTTP/2 and a write for
// each call.
type stream struct {
	// abort ends the request.
	abort context.CancelFunc
	// ready wakes the writer.
	ready chan struct{}
	ended chan struct{}
	// unread is the rest of the message that the writer is reading from buffer.
	unread, buffer []byte

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]*streamedCall
	// unsent and canceled are for the next message.
	unsent   []*streamedCall
	canceled []uint64
	// busy is set if more calls are likely to come at once.
	busy bool
	// heard is the time of the last message.
	heard time.Time
	// A retired stream takes no more calls, and ends with the last pending one.
	retired bool
}

// streamedCall is a call that waits for its reply.
type streamedCall struct {
	msg      v1.StreamRequest_Call
	deadline time.Time
	// sent is guarded by stream.mu.
	sent bool
	// res or err is set before done is closed.
	res  proto.Message
	err  error
	done chan struct{}
}

func newStream(abort context.CancelFunc) *stream {
	return &stream{
		abort: abort, ready: make(chan struct{}, 1), ended: make(chan struct{}),
		pending: make(map[uint64]*streamedCall), heard: time.Now(),
	}
}

// call makes one call. Its errors are those of a generated client, or errNotStreamed.
func (s *stream) call(ctx context.Context, procedure string, req, res proto.Message) error {
	body, err := proto.Marshal(req)
	if err != nil || len(body) > maxStreamed || ctx.Err() != nil {
		return errNotStreamed
	}
	c := &streamedCall{res: res, done: make(chan struct{})}
	c.msg.Procedure, c.msg.Request = procedure, body
	c.deadline, _ = ctx.Deadline()
	if !s.enqueue(c) {
		return errNotStreamed
	}
	begun := time.Now()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return s.giveUp(c, begun, ctx.Err())
	}
}

// finish passes a reply to the caller. It decodes here, since that would make a caller's new goroutine grow its stack.
func (c *streamedCall) finish(reply *v1.StreamResponse_Reply) {
	if reply.GetError() != nil {
		c.err = wireError(reply.GetError())
	} else if err := proto.Unmarshal(reply.GetResponse(), c.res); err != nil {
		c.err = connect.NewError(connect.CodeInvalidArgument, err) // as connect does
	}
	close(c.done)
}

func wireError(e *v1.StreamResponse_Error) error {
	err := connect.NewWireError(connect.Code(e.GetCode()), errors.New(e.GetMessage()))
	for _, packed := range e.GetDetails() {
		if detail, failed := connect.NewErrorDetail(packed); failed == nil {
			err.AddDetail(detail)
		}
	}
	return err
}

func (s *stream) enqueue(c *streamedCall) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired {
		return false
	}
	s.lastID++
	c.msg.Id, s.pending[s.lastID], s.unsent = s.lastID, c, append(s.unsent, c)
	pace.Wake(s.ready)
	return true
}

// giveUp abandons a call whose context has ended, and returns its error.
func (s *stream) giveUp(c *streamedCall, begun time.Time, cause error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	code := connect.CodeCanceled
	if errors.Is(cause, context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
		// HTTP/1.1 has no pings, so this is how a dead connection shows.
		s.retired = s.retired || !s.heard.After(begun) && time.Since(begun) >= suspiciousSilence
	}
	if !c.sent {
		s.unsent = slices.DeleteFunc(s.unsent, func(other *streamedCall) bool { return other == c })
	} else if code == connect.CodeCanceled { // the node knows the deadline
		s.canceled = append(s.canceled, c.msg.GetId())
		pace.Wake(s.ready)
	}
	delete(s.pending, c.msg.GetId())
	s.endIfDone()
	return connect.NewError(code, cause)
}

// retire makes the stream end once its calls have. It reports whether there are none.
func (s *stream) retire() (idle bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = true
	s.endIfDone()
	return len(s.pending) == 0
}

// retireIfIdle retires a stream that has had no use for idleTimeout.
func (s *stream) retireIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = s.retired || len(s.pending) == 0 && time.Since(s.heard) >= idleTimeout
	s.endIfDone()
}

func (s *stream) isRetired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.retired
}

// endIfDone ends a retired stream without calls. The lock is held.
func (s *stream) endIfDone() {
	if s.retired && len(s.pending) == 0 {
		s.abort()
	}
}

// Read implements io.Reader for the request's body.
func (s *stream) Read(p []byte) (int, error) {
	for len(s.unread) == 0 {
		select {
		case <-s.ready:
		case <-s.ended:
			return 0, errStreamEnded
		}
		msg := s.take()
		if len(msg.GetCalls())+len(msg.GetCanceled()) == 0 {
			continue
		}
		frame, err := proto.MarshalOptions{}.MarshalAppend(append(s.buffer[:0], make([]byte, prefixSize)...), msg)
		if err != nil {
			return 0, err
		}
		binary.BigEndian.PutUint32(frame[1:], uint32(len(frame)-prefixSize))
		s.unread, s.buffer = frame, frame
	}
	n := copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// take returns the next message to send.
func (s *stream) take() *v1.StreamRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy { // let other callers run first: one write then serves all
		s.mu.Unlock()
		runtime.Gosched()
		s.mu.Lock()
	}
	msg, size, now := new(v1.StreamRequest), 0, time.Now()
	for _, c := range s.unsent {
		if len(msg.Calls) == maxCalls || size >= maxStreamed {
			break
		}
		if !c.deadline.IsZero() {
			c.msg.TimeoutMs = uint32(min(max(1, c.deadline.Sub(now).Milliseconds()), math.MaxUint32))
		}
		c.sent, msg.Calls, size = true, append(msg.Calls, &c.msg), size+len(c.msg.GetRequest())+len(c.msg.GetProcedure())
	}
	s.unsent = slices.Delete(s.unsent, 0, len(msg.GetCalls()))
	n := min(len(s.canceled), maxCalls)
	if msg.Canceled, s.canceled = s.canceled[:n], s.canceled[n:]; len(s.unsent)+len(s.canceled) > 0 {
		pace.Wake(s.ready)
	}
	return msg
}

// receive reads one message from the response's body.
func receive(from *bufio.Reader) (*v1.StreamResponse, error) {
	prefix, err := from.Peek(prefixSize)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errStreamEnded, err)
	}
	size := int(binary.BigEndian.Uint32(prefix[1:]))
	if prefix[0] != 0 || size > maxAnswerBytes { // the only flag that a node sets marks the end
		return nil, errStreamEnded
	}
	frame := make([]byte, prefixSize+size)
	if _, err := io.ReadFull(from, frame); err != nil {
		return nil, fmt.Errorf("%w: %w", errStreamEnded, err)
	}
	msg := new(v1.StreamResponse)
	return msg, proto.Unmarshal(frame[prefixSize:], msg)
}

// deliver passes the replies of a message to their callers.
func (s *stream) deliver(msg *v1.StreamResponse) {
	answered := make([]*streamedCall, len(msg.GetReplies()))
	s.mu.Lock()
	s.heard, s.busy, s.retired = time.Now(), len(answered) > 1, s.retired || msg.GetClosing()
	for i, reply := range msg.GetReplies() {
		if c := s.pending[reply.GetId()]; c != nil && c.sent {
			answered[i] = c
			delete(s.pending, reply.GetId())
		}
	}
	s.endIfDone()
	s.mu.Unlock()
	for i, c := range answered {
		if c != nil {
			c.finish(msg.GetReplies()[i])
		}
	}
}

// fail ends the stream and its pending calls.
func (s *stream) fail(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.pending {
		if c.err = errNotStreamed; c.sent {
			c.err = connect.NewError(connect.CodeUnavailable, cause)
		}
		close(c.done)
	}
	clear(s.pending)
	s.retired, s.unsent = true, nil
	s.abort()
}
