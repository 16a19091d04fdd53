package rpc

import (
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/anypb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	// replyTimeout is how long the caller of a stream may take to read one message.
	replyTimeout = 15 * time.Second
	// maxRepliesQueued limits the unsent replies. If the caller does not read them, the node stops reading its calls.
	maxRepliesQueued = 1024
	// A message takes no further replies once it has fullReplies bytes.
	fullReplies = 64 << 10
)

// reply is something to send on a stream. Its zero value sends an empty message.
type reply struct {
	msg     *v1.StreamResponse_Reply
	closing bool
	// expected is set if replier.expect has announced it.
	expected bool
	// sent, if set, is called once it has been sent, or has failed to.
	sent func()
}

// replier sends the replies of a stream. Whoever finds it idle sends its own reply, and all that arrive meanwhile.
type replier struct {
	conn    *connect.BidiStream[v1.StreamRequest, v1.StreamResponse]
	control *http.ResponseController
	// expected counts the replies that will come soon.
	expected atomic.Int64

	mu      sync.Mutex
	shorter sync.Cond // signals that queue has shrunk
	queue   []reply
	sending bool
}

func newReplier(conn *connect.BidiStream[v1.StreamRequest, v1.StreamResponse], c *http.ResponseController) *replier {
	r := &replier{conn: conn, control: c}
	r.shorter.L = &r.mu
	return r
}

func (r *replier) expect() { r.expected.Add(1) }

func (r *replier) send(next reply) {
	if next.expected {
		r.expected.Add(-1)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.queue) >= maxRepliesQueued {
		r.shorter.Wait()
	}
	if r.queue = append(r.queue, next); r.sending {
		return
	}
	r.sending = true
	for len(r.queue) > 0 {
		if r.expected.Load() > 0 { // let the other calls of a log entry finish first: one write then serves all
			r.mu.Unlock()
			runtime.Gosched()
			r.mu.Lock()
		}
		batch := r.take()
		r.mu.Unlock()
		r.write(batch)
		r.mu.Lock()
	}
	r.sending = false
}

// take removes the replies for one message from the queue. The lock is held.
func (r *replier) take() []reply {
	n := 0
	for size := 0; n < len(r.queue) && size < fullReplies; n++ {
		size += len(r.queue[n].msg.GetResponse())
	}
	batch := r.queue[:n:n]
	if r.queue = r.queue[n:]; len(r.queue) == 0 {
		r.queue = nil // or its array would keep the responses
	}
	r.shorter.Broadcast()
	return batch
}

func (r *replier) write(batch []reply) {
	msg := &v1.StreamResponse{Replies: make([]*v1.StreamResponse_Reply, 0, len(batch))}
	for _, each := range batch {
		if msg.Closing = msg.GetClosing() || each.closing; each.msg != nil {
			msg.Replies = append(msg.Replies, each.msg)
		}
	}
	// Over HTTP/2, a deadline that passes resets the stream even if nothing is being written.
	_ = r.control.SetWriteDeadline(time.Now().Add(replyTimeout))
	if r.conn.Send(msg) != nil {
		_ = r.control.SetReadDeadline(time.Now())
	}
	_ = r.control.SetWriteDeadline(time.Now().Add(streamIdleTimeout + replyTimeout))
	for _, each := range batch {
		if each.sent != nil {
			each.sent()
		}
	}
}

// failure returns the reply for a call that has failed.
func failure(id uint64, err *connect.Error) *v1.StreamResponse_Reply {
	out := &v1.StreamResponse_Error{Code: uint32(err.Code()), Message: strings.ToValidUTF8(err.Message(), "\uFFFD")}
	for _, d := range err.Details() {
		out.Details = append(out.Details, &anypb.Any{TypeUrl: "type.googleapis.com/" + d.Type(), Value: d.Bytes()})
	}
	return &v1.StreamResponse_Reply{Id: id, Error: out}
}
