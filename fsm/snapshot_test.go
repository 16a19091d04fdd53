package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

func someState(t tb) *rig {
	r := newRig(t, nil)
	r.ok(at(0), PutMember{Member{ID: "n1", Name: "one", RPCAddress: "h:1", Format: 1}})
	r.ok(at(0), PutMember{Member{ID: "n2", Format: 1, Replica: true}})
	for i := range 5 {
		r.issue(at(0), fmt.Sprint("user-", i), 60)
	}
	r.rotate(at(1), "user-1")
	r.issue(at(1.5), "user-1", 30)
	return r
}

func TestSnapshotBeforeTheFounding(t *testing.T) {
	f := restored(t, snapshotOf(t, New(Config{})))
	if f.View().Founded() || f.View().Position() != 0 {
		t.Fatal("an FSM without a founding has a non-empty state")
	}
}

// TestDamagedSnapshotIsRefused changes every byte.
func TestDamagedSnapshotIsRefused(t *testing.T) {
	good := snapshotOf(t, someState(t).FSM)
	for i := range good {
		for _, flip := range []byte{1, 0x80} {
			bad := bytes.Clone(good)
			bad[i] ^= flip
			if _, err := ReadSnapshot(bytes.NewReader(bad)); err == nil {
				t.Fatalf("a snapshot with byte %d changed by %#x is accepted", i, flip)
			}
		}
		if _, err := ReadSnapshot(bytes.NewReader(good[:i])); !errors.Is(err, errTruncated) {
			t.Fatalf("cut off after %d bytes: %v", i, err)
		}
	}
	if _, err := ReadSnapshot(bytes.NewReader(append(bytes.Clone(good), 0))); err == nil {
		t.Fatal("a snapshot with bytes after its end is accepted")
	}
}

func TestSnapshotOfANewerFormat(t *testing.T) {
	b := snapshotOf(t, New(Config{}))
	binary.BigEndian.PutUint32(b[len(magic):], NewestFormat+1)
	if _, err := ReadSnapshot(bytes.NewReader(b)); !errors.Is(err, ErrNewerFormat) {
		t.Fatal(err)
	}
}

// frame returns a snapshot of the records, with a valid checksum.
func frame(records ...[]byte) []byte {
	var b bytes.Buffer
	w := newRecordWriter(&b, Format)
	for _, r := range records {
		if err := w.record(r); err != nil {
			panic(err)
		}
	}
	if err := w.finish(); err != nil {
		panic(err)
	}
	return b.Bytes()
}

// TestImpossibleSnapshotsAreRefused has complete snapshots with states that no log leads to.
func TestImpossibleSnapshotsAreRefused(t *testing.T) {
	const now = 1_800_000_000
	const settings = `settings {mode: MODE_OVERLAP issuer: "i" min_ttl_ms: 1000 default_ttl_ms: 1000 max_ttl_ms: 1000 wanted_voters: 1 max_staleness_ms: 1000}`
	const chain = `audit_sequence: 4 audit_hash: "0123456789abcdef0123456789abcdef"`
	const good = `format: 1 position: 9 revision: 5 time_ms: 1800000000000 cluster_id: "c" keyring_check: "k" sessions: 1 ` + settings + " " + chain
	head := func(from, to string) []byte {
		if !strings.Contains(good, from) {
			t.Errorf("there is no %s to replace", from)
		}
		return textproto("SnapshotHeader", strings.Replace(good, from, to, 1))
	}
	key := func(revision uint64, exp int64) Key {
		return Key{ID: KeyID{revision, 1}, Sealed: []byte("s"), Created: now * 1000, Earliest: exp, Latest: exp}
	}
	session := func(change func(*Session)) []byte {
		s := Session{name: "ada", Active: key(3, now+9), Old: new(key(2, now+4)), Started: now * 1000, Renewed: now * 1000, LastExpiry: (now + 9) * 1000}
		change(&s)
		b, _ := encode(nil, &s) // all fields are encoded, even if a value is refused
		return b
	}
	member := func(id string) []byte { return textproto("Member", fmt.Sprintf("id: %q format: 1", id)) }
	same, two, members := head("", ""), head("sessions: 1", "sessions: 2"), head("sessions: 1", "members: 2")
	sameSession := func(*Session) {}
	wire := func(from, to string) []byte {
		return []byte(strings.Replace(string(session(sameSession)), from, to, 1))
	}
	if _, err := ReadSnapshot(bytes.NewReader(frame(same, session(sameSession)))); err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{
		"nothing":                           frame(),
		"no header":                         frame(session(sameSession)),
		"no format":                         frame(head("format: 1", ""), session(sameSession)),
		"a newer header":                    frame(head("format: 1", "format: 2"), session(sameSession)),
		"a time out of range":               frame(head("1800000000000", "253402300800000"), session(sameSession)),
		"no cluster":                        frame(head(`cluster_id: "c"`, ""), session(sameSession)),
		"no settings":                       frame(head(settings, ""), session(sameSession)),
		"bad settings":                      frame(head("wanted_voters: 1", ""), session(sameSession)),
		"no audit head":                     frame(head(chain, ""), session(sameSession)),
		"half an audit hash":                frame(head("0123456789abcdef", ""), session(sameSession)),
		"an audit record without a cluster": frame(textproto("SnapshotHeader", "format: 1 "+chain)),
		"no keyring check":                  frame(head(`keyring_check: "k"`, ""), session(sameSession)),
		"fewer sessions":                    frame(two, session(sameSession)),
		"more sessions":                     frame(same, session(sameSession), session(func(s *Session) { s.name = "bob" })),
		"a session twice":                   frame(two, session(sameSession), session(sameSession)),
		"out of order":                      frame(two, session(func(s *Session) { s.name = "bob" }), session(sameSession)),
		"members out of order":              frame(members, member("b"), member("a")),
		"a member twice":                    frame(members, member("a"), member("a")),
		"a nameless member":                 frame(members, member(""), member("a")),
		"a removed member":                  frame(head("sessions: 1", `members: 2 removed: "b"`), member("a"), member("b")),
		"removals out of order":             frame(head("sessions: 1", `sessions: 1 removed: "b" removed: "a"`), session(sameSession)),
		"a nameless removal":                frame(head("sessions: 1", `sessions: 1 removed: ""`), session(sameSession)),
		"removals without a cluster":        frame(textproto("SnapshotHeader", `format: 1 removed: "a"`)),
		"a huge count":                      frame(head("sessions: 1", "sessions: 1152921504606846976"), session(sameSession)),
		"a bad name":                        frame(same, session(func(s *Session) { s.name = "a\nb" })),
		"no name":                           frame(same, session(func(s *Session) { s.name = "" })),
		"a key without bits":                frame(same, session(func(s *Session) { s.Active.ID.Random = 0 })),
		"a key without seal":                frame(same, session(func(s *Session) { s.Active.Sealed = nil })),
		"a key too new":                     frame(same, session(func(s *Session) { s.Active.ID.Revision = 6 })),
		"a key created too late":            frame(same, session(func(s *Session) { s.Active.Created = maxTime + 1 })),
		"expiries crossed":                  frame(same, session(func(s *Session) { s.Active.Earliest++ })),
		"half an expiry":                    frame(same, session(func(s *Session) { s.Active.Earliest = 0 })),
		"a negative expiry":                 frame(same, session(func(s *Session) { s.Active.Earliest = -1 })),
		"an old key without tokens":         frame(same, session(func(s *Session) { s.Old = new(key(2, 0)) })),
		"a bad session id":                  frame(same, session(func(s *Session) { s.name = "ada\x00a\nb" })),
		"renewed too late":                  frame(same, session(func(s *Session) { s.Renewed = maxTime + 1 })),
		"active not newest":                 frame(same, session(func(s *Session) { s.Active.ID.Revision = 2 })),
		"tokens after the last expiry":      frame(same, session(func(s *Session) { s.LastExpiry-- })),
		"a last expiry too late":            frame(same, session(func(s *Session) { s.LastExpiry = 1 << 62 })),
		"an unknown field":                  frame(same, append(session(sameSession), 0x50, 1)),
		"a field twice":                     frame(same, append(session(sameSession), 0x38, 5)),
		"a zero written out":                frame(same, append(session(func(s *Session) { s.LastExpiry = 0 }), 0x38, 0)),
		"a padded length":                   frame(same, wire("\x0a\x03ada", "\x0a\x83\x00ada")),
		"a padded number":                   frame(same, paddedExpiry(session)),
		"unknown header field":              frame(append(same, 0x78, 1), session(sameSession)),
	} {
		if _, err := ReadSnapshot(bytes.NewReader(b)); err == nil {
			t.Errorf("%s: the snapshot is accepted", name)
		}
	}
}

// paddedExpiry encodes the last number of a session with one byte more than necessary.
func paddedExpiry(session func(func(*Session)) []byte) []byte {
	b := session(func(s *Session) { s.Active.Earliest, s.Active.Latest, s.Old, s.LastExpiry = 0, 0, nil, 5 })
	b[len(b)-1] |= 0x80
	return append(b, 0)
}

// TestPaddedRecordLength: a length that is encoded with too many bytes is refused.
func TestPaddedRecordLength(t *testing.T) {
	b := snapshotOf(t, New(Config{}))
	n, size := protowire.ConsumeVarint(b[12:])
	if size != 1 {
		t.Fatalf("a header of %d bytes", n)
	}
	body := append(append(bytes.Clone(b[:12]), byte(n)|0x80, 0), b[13:len(b)-sha256.Size]...)
	sum := sha256.Sum256(body)
	if _, err := ReadSnapshot(bytes.NewReader(append(body, sum[:]...))); err == nil {
		t.Fatal("the snapshot is accepted")
	}
}

func TestHugeRecordIsNotAllocated(t *testing.T) {
	b := append([]byte(magic), 0, 0, 0, 1)
	for _, n := range []uint64{maxRecord, maxRecord + 1, 1 << 63} {
		from := binary.AppendUvarint(bytes.Clone(b), n)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if _, err := ReadSnapshot(bytes.NewReader(from)); err == nil {
			t.Fatal("the snapshot is accepted")
		}
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if allocated > 1<<20 {
			t.Errorf("a record that claims %d bytes allocates %d", n, allocated)
		}
	}
}

type failingSink struct{ sink }

var errDisk = errors.New("disk full")

func (s *failingSink) Write([]byte) (int, error) { return 0, errDisk }

func TestFailedPersistCancels(t *testing.T) {
	snap, err := someState(t).Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	var s failingSink
	if err := snap.Persist(&s); !errors.Is(err, errDisk) || !s.cancelled || s.closed {
		t.Fatalf("%v, cancelled %v, closed %v", err, s.cancelled, s.closed)
	}
}

// TestSnapshotIsOfOneMoment: entries are applied while older snapshots are written and older views are read.
func TestSnapshotIsOfOneMoment(t *testing.T) {
	r := newRig(t, nil)
	for i := range 500 {
		r.issue(at(0), fmt.Sprint("user-", i), 60)
	}
	var wg sync.WaitGroup
	for round := range 20 {
		snap, err := r.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		view := r.View()
		want := snapshotOf(t, r.FSM)
		wg.Go(func() {
			var s sink
			if err := snap.Persist(&s); err != nil {
				t.Error(err)
			}
			if !bytes.Equal(s.Bytes(), want) {
				t.Errorf("snapshot %d has later changes", round)
			}
		})
		wg.Go(func() {
			for _, s := range view.SessionsAfter("", "", 1000) {
				if k, ok := view.Key(s.User(), "", s.Active.ID); !ok || k.ID != s.Active.ID {
					t.Errorf("view %d changed", round)
				}
			}
			view.Due(at(1000), 1000)
		})
		wg.Go(func() { r.View().Key("user-7", "", KeyID{1, 1}) })
		for i := range 100 {
			user := fmt.Sprint("user-", (round*37+i*7)%600)
			switch i % 4 {
			case 0:
				r.issue(at(float64(round)), user, float64(10+i))
			case 1:
				r.apply(at(float64(round)), Rotate{User: user, Candidate: *r.cand()})
			case 2:
				r.apply(at(float64(round)), Revoke{User: user})
			default:
				r.expire(at(float64(round)))
			}
		}
	}
	wg.Wait()
}
