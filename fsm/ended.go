package fsm

import (
	"slices"
	"sync"
)

// keptEnded is how many keys that ended early a node remembers. A single answer to a caller can list all of them.
const keptEnded = 1024

// endedKeys are the keys that ended while they had live tokens. They are not replicated: each node keeps its own list.
type endedKeys struct {
	mu   sync.Mutex
	keys []EndedKey // in the order of the log
	// since is the position after which keys is complete.
	since uint64
}

// EndedKey is a key or a lasting id that ended early, by the entry at Position.
type EndedKey struct {
	Position uint64
	ID       KeyID
	User     string
}

// add adds the keys of a batch of entries. If all is not 0, any key can have ended up to that position.
func (e *endedKeys) add(all uint64, keys []EndedKey) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if all != 0 {
		e.keys, e.since = nil, all
	}
	e.keys = append(e.keys, keys...)
	if over := len(e.keys) - keptEnded; over > 0 {
		e.since = e.keys[over-1].Position
		e.keys = slices.Delete(e.keys, 0, over)
	}
}

// EndedAfter returns the keys that entries after a position have revoked, or have ended earlier than Session.Until said.
// They are in the order of the log. If it cannot list them, all is true: any key may have ended.
//
// Read a View first: EndedAfter then returns at least what ended up to its position.
func (f *FSM) EndedAfter(position uint64) (keys []EndedKey, all bool) {
	f.ended.mu.Lock()
	defer f.ended.mu.Unlock()
	if position < f.ended.since {
		return nil, true
	}
	first := len(f.ended.keys)
	for first > 0 && f.ended.keys[first-1].Position > position {
		first--
	}
	return slices.Clone(f.ended.keys[first:]), false
}

// Until returns by when the tokens of a key of the session have all ended, in seconds since the Unix epoch, if nothing ends the key
// early. In strict mode, a key's tokens end with its rotation.
func (s *Session) Until(k *Key, mode Mode) int64 {
	if mode == Strict && k.ID == s.Active.ID && k.Latest != 0 {
		return s.rotateAt()
	}
	return k.Latest
}

// revoked notes that the keys and the lasting id of a session are revoked. It does not matter whether they have
// expired: by another clock, they may not have. Call it before the session is dropped.
func (d *draft) revoked(s *Session) {
	for _, k := range s.signingKeys() {
		d.ended = append(d.ended, EndedKey{d.position, k.ID, s.User()})
	}
	if t := refreshable(d.details, s.name); t != nil {
		d.ended = append(d.ended, EndedKey{d.position, t.LastingID(), s.User()})
	}
}

// endEarly notes the keys that end early when the session old is replaced by now. now is nil if the session ends.
func (d *draft) endEarly(old, now *Session) {
	for _, k := range []*Key{&old.Active, old.Old} {
		if !k.live(d.now) {
			continue
		}
		until := old.Until(k, d.settings.Mode)
		if now != nil {
			if kept := now.Key(k.ID); kept != nil && now.Until(kept, d.settings.Mode) >= until {
				continue
			}
		}
		if until*1000 > d.now {
			d.ended = append(d.ended, EndedKey{d.position, k.ID, old.User()})
		}
	}
}
