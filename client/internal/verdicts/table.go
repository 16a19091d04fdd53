// Package verdicts is the table in which a client caches valid tokens. The first tokens are stored whole, and later
// ones as a digest. Reading takes no lock. The client decides when a verdict may be stored or used.
package verdicts

import (
	"hash/maphash"
	"math"
	"math/bits"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"
)

const (
	// A table has a shard for about every perShard verdicts that it may hold. Shards grow one at a time, so that no
	// Put takes long.
	perShard, shardBits = 4096, 10
	// Up to maxWhole tokens of up to longToken bytes are stored whole: comparing one is faster than its digest.
	maxWhole, longToken = 8192, 1024
	// Each longNames bytes of a user and a session count as one more verdict.
	longNames = 128
	// An eviction looks at this many verdicts, and removes the least recently used.
	candidates = 8
	// ticks is how many times Table.clock advances while an empty table fills.
	ticks = 64
)

// Verdict describes a valid token.
type Verdict struct {
	User, Session       string
	IssuedAt, ExpiresAt time.Time
	LoggedInAt          time.Time // zero if unknown
	Bound               bool
}

// entry is a stored verdict. Its 80 bytes are a size class of the allocator.
type entry struct {
	// Readers use these fields. Only used changes.
	digest          digest // of the token and the audience; of the audience alone if text has the token
	first           *byte  // of text; a string would take 8 bytes for its length
	hash            uint32 // of the token; it only says where to look
	issued, expires uint32 // Unix time
	until           uint32 // Unix time
	loggedIn        uint32 // Unix time; 0 if unknown
	used            atomic.Uint32
	untilMilli      uint16
	// The user and the session end at these offsets of text.
	userEnd, sessionEnd uint16
	tokenLength         uint16 // 0 unless text has the token
	era                 uint16
	bound               bool

	// Table.mu guards the others.
	key        uint32 // a hash of the key's id
	prev, next *entry // in a chain of keyIndex
}

func (e *entry) weight() int   { return 1 + int(e.sessionEnd)/longNames }
func (e *entry) isWhole() bool { return e.tokenLength > 0 }

// text returns the user, the session, and perhaps the token.
func (e *entry) text() string {
	return unsafe.String(e.first, int(e.sessionEnd)+int(e.tokenLength)) //nolint:gosec // see setText
}

// setText sets the text, which begins with the names whose ends e has.
func (e *entry) setText(text string) {
	e.first, e.tokenLength = unsafe.StringData(text), uint16(len(text)-int(e.sessionEnd)) //nolint:gosec // it is only read
}

func (e *entry) holdsAt(now time.Time) bool {
	return now.UnixMilli() < int64(e.until)*1000+int64(e.untilMilli)
}

// read sets v to the verdict.
func (e *entry) read(v *Verdict) {
	text := e.text()
	v.User, v.Session = text[:e.userEnd], text[e.userEnd:e.sessionEnd]
	v.IssuedAt, v.ExpiresAt = time.Unix(int64(e.issued), 0).UTC(), time.Unix(int64(e.expires), 0).UTC()
	if v.LoggedInAt, v.Bound = (time.Time{}), e.bound; e.loggedIn != 0 {
		v.LoggedInAt = time.Unix(int64(e.loggedIn), 0).UTC()
	}
}

func (e *entry) isOf(token string, a Audience, d digest) bool {
	if e.isWhole() {
		return e.digest.equal(a.mask) && e.text()[e.sessionEnd:] == token
	}
	return e.digest.equal(d.of(a))
}

// Table has a limited number of verdicts. It is safe for concurrent use.
type Table struct {
	capacity, wholeCapacity int

	digester digester
	seed     maphash.Seed
	byToken  []tokenIndex
	// clock dates the uses of entries. It advances rarely, so most hits write nothing that other processors read.
	clock atomic.Uint32
	// digests is set before an entry with a digest is added, and until the table is cleared.
	digests atomic.Bool
	// sharedEra is era, for readers.
	sharedEra atomic.Uint32
	hits      counter

	mu    sync.Mutex
	byKey []keyIndex
	// count is the number of entries, weight their sum, and unticked the weight added since the clock advanced.
	count, weight, unticked int
	// whole is the number of entries that have their token.
	whole int
	// era advances whenever caller changes. others counts the entries from earlier eras.
	caller Caller
	era    uint16
	others int
}

// Caller is the id with which a verdict was requested.
type Caller [16]byte

// New returns a table for up to capacity verdicts. Its memory grows with use.
func New(capacity int) *Table {
	shards := min(1<<bits.Len(uint(capacity/perShard)), 1<<shardBits)
	return &Table{
		capacity: capacity, wholeCapacity: maxWhole, digester: newDigester(), seed: maphash.MakeSeed(),
		byToken: make([]tokenIndex, shards), byKey: make([]keyIndex, shards),
	}
}

// Capacity returns how many verdicts the table may hold.
func (t *Table) Capacity() int { return t.capacity }

// Hits returns how often Get has found a verdict.
func (t *Table) Hits() uint64 { return t.hits.sum() }

// Get sets v to the verdict on a token for an audience, if one is stored that holds at now. It finds none that was
// dropped before the call. In rare cases it overlooks one while another is being removed.
func (t *Table) Get(token string, audience Audience, now time.Time, v *Verdict) bool {
	var d digest // the zero digest is that of no token
	if t.digests.Load() {
		d = t.digester.sum(token) // in a large table, this is faster before the search than after it
	}
	hash := t.hash(token)
	e := t.tokens(hash).find(hash, token, audience, d)
	if e == nil || !e.holdsAt(now) {
		return false
	}
	if clock := t.clock.Load(); e.used.Load() != clock {
		e.used.Store(clock)
	}
	t.hits.add()
	e.read(v)
	return true
}

// Presence says whether a table has a verdict.
type Presence int

// A verdict is Earlier if it was stored before the caller last changed.
const (
	Missing Presence = iota
	Earlier
	Current
)

// Peek is like Get, but counts as neither a hit nor a use.
func (t *Table) Peek(token string, audience Audience, now time.Time, v *Verdict) Presence {
	hash := t.hash(token)
	e := t.tokens(hash).find(hash, token, audience, t.digester.sum(token))
	if e == nil || !e.holdsAt(now) {
		return Missing
	}
	if e.read(v); uint32(e.era) != t.sharedEra.Load() {
		return Earlier
	}
	return Current
}

// Put stores a verdict that holds until a time, unless the key with the given id is dropped. It stores none that Get
// could not return exactly, such as one that expires after the year 2105.
func (t *Table) Put(token string, audience Audience, v *Verdict, keyID string, until time.Time, caller Caller) {
	d := t.digester.sum(token)
	e := t.newEntry(token, v, until)
	if e == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setCaller(caller)
	if old := t.tokens(e.hash).find(e.hash, token, audience, d); old != nil {
		t.remove(old)
	}
	e.key, e.era = t.hash(keyID), t.era
	t.insert(e, token, audience, v, d)
}

// Inherit stores a verdict on a valid token that has the same key as the token from. It holds no longer than the verdict
// on from, and is dropped with it. Inherit does nothing if from has no verdict, or the token has one.
func (t *Table) Inherit(token string, audience Audience, v *Verdict, from string) {
	d, fromDigest, fromHash := t.digester.sum(token), t.digester.sum(from), t.hash(from)
	e := t.newEntry(token, v, v.ExpiresAt)
	t.mu.Lock()
	defer t.mu.Unlock()
	parent := t.tokens(fromHash).find(fromHash, from, audience, fromDigest)
	if e == nil || parent == nil || t.tokens(e.hash).find(e.hash, token, audience, d) != nil {
		return
	}
	if !parent.holdsAt(v.ExpiresAt) {
		e.until, e.untilMilli = parent.until, parent.untilMilli
	}
	e.key, e.era = parent.key, parent.era
	t.insert(e, token, audience, v, d)
}

// newEntry returns an entry that lacks its key, era, digest and text; nil if the table cannot store the verdict.
func (t *Table) newEntry(token string, v *Verdict, until time.Time) *entry {
	issued, issuedFits := seconds(v.IssuedAt)
	expires, expiresFits := seconds(v.ExpiresAt)
	last, lastFits := seconds(until.Truncate(time.Second))
	loggedIn, loggedInFits := optionalSeconds(v.LoggedInAt)
	names := len(v.User) + len(v.Session)
	if t.capacity == 0 || !issuedFits || !expiresFits || !lastFits || !loggedInFits || names > math.MaxUint16 {
		return nil
	}
	return &entry{
		hash: t.hash(token), userEnd: uint16(len(v.User)), sessionEnd: uint16(names),
		issued: issued, expires: expires, until: last, untilMilli: uint16(until.Nanosecond() / 1e6),
		loggedIn: loggedIn, bound: v.Bound,
	}
}

func seconds(t time.Time) (unix uint32, exact bool) {
	unix = uint32(t.Unix())
	return unix, t.Equal(time.Unix(int64(unix), 0))
}

// optionalSeconds is seconds with 0 for the zero time.
func optionalSeconds(t time.Time) (unix uint32, exact bool) {
	if t.IsZero() {
		return 0, true
	}
	unix, exact = seconds(t)
	return unix, exact && unix != 0
}

// Drop drops the verdicts on the tokens of a key, and returns their number. Its cost is independent of other keys.
func (t *Table) Drop(keyID string) (dropped uint64) {
	key := t.hash(keyID) // a collision would only drop more
	t.mu.Lock()
	defer t.mu.Unlock()
	for e := t.keys(key).chain(key); e != nil; {
		next := e.next
		if e.key == key {
			t.remove(e)
			dropped++
		}
		e = next
	}
	return dropped
}

// DropOthers drops the verdicts that were stored before the caller last changed. If there are more than limit, it drops
// none and returns false. It scans the entries only if it has some to drop.
func (t *Table) DropOthers(caller Caller, limit int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.setCaller(caller); t.others > limit {
		return false
	}
	if t.others > 0 && t.others == t.count {
		t.clear()
	}
	for i := 0; t.others > 0; i++ {
		for _, e := range t.byToken[i].matching(func(e *entry) bool { return e.era != t.era }) {
			t.remove(e)
		}
	}
	return true
}

// DropIf drops the verdicts that match. It scans all entries.
func (t *Table) DropIf(match func(*Verdict) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var v Verdict
	for i := range t.byToken {
		for _, e := range t.byToken[i].matching(func(e *entry) bool { e.read(&v); return match(&v) }) {
			t.remove(e)
		}
	}
}

// Clear drops all verdicts, and frees their memory.
func (t *Table) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clear()
}

// hash reads the end of s. That is all of a key's id, and random in a valid token: a part of its signature.
func (t *Table) hash(s string) uint32 { return uint32(maphash.String(t.seed, s[max(0, len(s)-32):])) }

// shard uses the high bits of a hash, and the indexes use the low ones.
func (t *Table) shard(hash uint32) int { return int(hash>>(32-shardBits)) & (len(t.byToken) - 1) }

func (t *Table) tokens(hash uint32) *tokenIndex { return &t.byToken[t.shard(hash)] }
func (t *Table) keys(key uint32) *keyIndex      { return &t.byKey[t.shard(key)] }

// The lock is held for the remaining methods.

func (t *Table) clear() {
	for i := range t.byToken {
		t.byToken[i].clear()
	}
	clear(t.byKey)
	t.digests.Store(false)
	t.count, t.weight, t.whole, t.others = 0, 0, 0, 0
}

func (t *Table) setCaller(caller Caller) {
	if caller == t.caller {
		return
	}
	t.caller, t.others = caller, t.count
	if t.era++; t.era == 0 { // no old entry may pass for a current one
		t.clear()
	}
	t.sharedEra.Store(uint32(t.era))
}

// insert makes room for a new entry, completes it, and adds it.
func (t *Table) insert(e *entry, token string, audience Audience, v *Verdict, d digest) {
	for t.count > 0 && e.weight() > t.capacity-t.weight {
		t.remove(t.victim(e.hash))
	}
	if t.whole < t.wholeCapacity && len(token) <= longToken {
		e.digest = audience.mask
		e.setText(strings.Join([]string{v.User, v.Session, token}, "")) // unlike +, it always copies
	} else {
		e.digest = d.of(audience)
		e.setText(v.User + v.Session)
		t.digests.Store(true)
	}
	t.add(e)
}

func (t *Table) add(e *entry) {
	if e.era != t.era {
		t.others++
	}
	e.used.Store(t.clock.Load())
	t.keys(e.key).add(e)
	t.tokens(e.hash).add(e)
	if t.count++; e.isWhole() {
		t.whole++
	}
	t.weight += e.weight()
	if t.unticked += e.weight(); t.unticked > t.capacity/ticks {
		t.unticked = 0
		t.clock.Add(1)
	}
}

func (t *Table) remove(e *entry) {
	t.tokens(e.hash).remove(e)
	t.keys(e.key).remove(e)
	if t.count--; e.isWhole() {
		t.whole--
	}
	t.weight -= e.weight()
	if e.era != t.era {
		t.others--
	}
}

// victim returns an entry to evict for a new one. It looks where that will go, which keeps the load even.
func (t *Table) victim(hash uint32) *entry {
	for i := t.shard(hash); ; i++ {
		if shard := &t.byToken[i&(len(t.byToken)-1)]; shard.count > 0 {
			return shard.stalest(hash, t.clock.Load())
		}
	}
}
