package recovery

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// idleTimeout is how long an upload waits for its next part.
const idleTimeout = 30 * time.Second

var errAbandoned = fmt.Errorf("%w: the recovery was interrupted: run it again", fault.ErrNotFounded)

// upload passes the parts of a backup from requests to the goroutine that reads it.
type upload struct {
	plan   plan
	origin fsm.Origin
	parts  chan []byte
	// offset counts the bytes that were accepted. Service.lock guards it.
	offset uint64
	// unread is the rest of the current part, and read counts the bytes before it. The reader owns both.
	unread []byte
	read   uint64

	once     sync.Once
	canceled chan struct{}
	// done is closed once err is the result.
	done chan struct{}
	err  error
}

func newUpload(p plan, origin fsm.Origin) *upload {
	return &upload{
		plan: p, origin: origin, parts: make(chan []byte), canceled: make(chan struct{}), done: make(chan struct{}),
	}
}

func (u *upload) cancel() { u.once.Do(func() { close(u.canceled) }) }

func (u *upload) finished() bool {
	select {
	case <-u.done:
		return true
	default:
		return false
	}
}

// offer waits up to maxHold for the reader to take the next part or, after the last one, to finish.
func (u *upload) offer(offset uint64, data []byte) {
	parts := u.parts
	switch {
	case u.offset >= u.plan.size:
		parts = nil
	case offset != u.offset || len(data) == 0:
		return
	}
	select {
	case parts <- data:
		u.offset += uint64(len(data))
	case <-u.done:
	case <-time.After(maxHold):
	}
}

// Read implements io.Reader.
func (u *upload) Read(b []byte) (int, error) {
	if len(u.unread) == 0 {
		if u.read >= u.plan.size {
			return 0, io.EOF
		}
		select {
		case u.unread = <-u.parts:
		case <-u.canceled:
			return 0, errAbandoned
		case <-time.After(idleTimeout):
			return 0, errAbandoned
		}
	}
	n := copy(b, u.unread)
	u.unread, u.read = u.unread[n:], u.read+uint64(n)
	return n, nil
}
