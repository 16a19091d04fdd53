package memnet

import (
	"sync"
	"time"
)

const defaultWindow = 64 << 10

// SetWindow sets how many bytes in one direction of a connection can be in transit or unread before writes block.
// Raise it for bursts of HTTP/2 requests on slow links: they wait for a blocked write on a mutex, which stops virtual
// time for good.
func (n *Net) SetWindow(bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.window = bytes
}

// pipe is one direction of a connection. The Net's mutex guards it.
type pipe struct {
	net      *Net
	from, to string
	port     string     // the port that was dialled, in that direction; empty in the other direction
	changed  *sync.Cond // signals changes to the reader and the writer

	queue []segment
	size  int // bytes in queue
	last  time.Time
	torn  bool // data was lost, and will never arrive
	ended bool // the end of the stream was read
	deaf  bool // the reader is closed
}

// segment is the data of one write, or the end of the stream.
type segment struct {
	data []byte
	end  bool
	due  time.Time
	held bool
}

func newPipe(n *Net, from, to, port string) *pipe {
	return &pipe{net: n, from: from, to: to, port: port, changed: sync.NewCond(&n.mu)}
}

// reaches reports whether data sent now arrives, possibly late.
func (p *pipe) reaches() bool {
	return p.net.reaches(p.from, p.to) && p.net.blocked(p.from, p.to, p.port) == nil
}

// send puts s in transit, or drops it.
func (p *pipe) send(s segment) {
	size := uint64(len(s.data))
	if p.from != p.to && size > 0 {
		sent := p.net.sent[p.from]
		p.net.sent[p.from] = Sent{Writes: sent.Writes + 1, Bytes: sent.Bytes + size}
	}
	if p.torn || !p.reaches() {
		p.torn = true
		p.net.traffic.Dropped += size
		return
	}
	if p.deaf {
		return
	}
	s.held = !p.net.open(p.from, p.to)
	if s.held {
		p.net.traffic.Held += size
	} else {
		s.due = p.schedule()
	}
	p.queue = append(p.queue, s)
	p.size += len(s.data)
	p.changed.Broadcast()
}

// schedule returns when data sent now arrives. That is never before earlier data.
func (p *pipe) schedule() time.Time {
	now := time.Now()
	due := now.Add(p.net.delay(p.from, p.to))
	if due.Before(p.last) {
		due = p.last
	}
	p.last = due
	if wait := due.Sub(now); wait > 0 {
		p.net.traffic.Slowed++
		time.AfterFunc(wait, p.wake)
	}
	return due
}

func (p *pipe) wake() {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.changed.Broadcast()
}

func (s *segment) arrived() bool { return !s.held && !s.due.After(time.Now()) }

// receive moves data that has arrived into b. ok is false if there is none; n is 0 at the end of the stream.
func (p *pipe) receive(b []byte) (n int, ok bool) {
	for !p.ended && n < len(b) && len(p.queue) > 0 && p.queue[0].arrived() {
		first := &p.queue[0]
		if first.end {
			p.ended = n == 0
			break
		}
		moved := copy(b[n:], first.data)
		n += moved
		if first.data = first.data[moved:]; len(first.data) == 0 {
			p.queue = p.queue[1:]
		}
	}
	if n > 0 {
		p.size -= n
		p.changed.Broadcast()
	}
	return n, n > 0 || p.ended
}

// over reports whether the end of the stream has arrived, read or not.
func (p *pipe) over() bool {
	if p.ended {
		return true
	}
	last := len(p.queue) - 1
	return last >= 0 && p.queue[last].end && p.queue[last].arrived()
}

// settle applies a change of the link to the data in transit: it is dropped, held back or released.
func (p *pipe) settle() {
	cut, held := !p.reaches(), !p.net.open(p.from, p.to)
	kept := p.queue[:0:0]
	for _, s := range p.queue {
		switch {
		case s.arrived():
		case cut:
			p.torn = true
			p.size -= len(s.data)
			p.net.traffic.Dropped += uint64(len(s.data))
			continue
		case held:
			if !s.held {
				p.net.traffic.Held += uint64(len(s.data))
			}
			s.held = true
		case s.held:
			s.held, s.due = false, p.schedule()
		}
		kept = append(kept, s)
	}
	p.queue = kept
	p.changed.Broadcast()
}

// clear drops all data in transit.
func (p *pipe) clear() {
	p.queue, p.size = nil, 0
	p.changed.Broadcast()
}
