package fsm

import (
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/audit"
)

var update = flag.Bool("update", false, "write the golden files that are missing")

// goldenFile returns the bytes of a file of a format. With -update, it first writes the file if it is missing. Released
// files are kept forever, and never change.
func goldenFile(t *testing.T, format int, name string, now []byte) []byte {
	t.Helper()
	path := filepath.Join("..", "test", "compat", "fsm", fmt.Sprint("format-", format), name)
	if _, err := os.Stat(path); *update && os.IsNotExist(err) {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, now, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestGoldenEntries: an entry of each operation is decoded to the original, and is still encoded in the same way.
func TestGoldenEntries(t *testing.T) {
	for i, op := range everyOp() {
		want := Entry{Time: at(float64(i) / 8), Commands: commands([]Op{op})}
		if i == 0 {
			want.Time = time.Time{}
		}
		now, err := EncodeEntry(want)
		if err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprintf("entry-%02d-%s.golden", i, strings.ToLower(reflect.TypeOf(op).Name()))
		b := goldenFile(t, EntryFormat(want.Commands[0]), name, now)
		got, err := DecodeEntry(b)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s is decoded to\n%+v\nwant\n%+v", name, got, want)
		}
		if !bytes.Equal(now, b) {
			t.Errorf("%s is encoded to\n%x\nwant\n%x", name, now, b)
		}
	}
}

// TestGoldenHistory: an old log still leads to the same state, byte for byte. It is not enough that a node can read the log: if
// it replays the log, it must reach the state of the nodes that applied the log earlier.
func TestGoldenHistory(t *testing.T) {
	log, snapshot := history(t)
	checkGoldenHistory(t, 1, "history", log, snapshot)
}

func checkGoldenHistory(t *testing.T, format int, name string, log, snapshot []byte) {
	t.Helper()
	var records kept
	f := New(Config{Audit: &records})
	for i, entry := range splitLog(t, goldenFile(t, format, name+".golden", log)) {
		f.Apply(&raft.Log{Index: uint64(i + 1), Type: raft.LogCommand, Data: entry})
	}
	if f.Err() != nil {
		t.Fatal(f.Err())
	}
	var lines []byte
	for i := range records.entries {
		lines, _ = audit.AppendLine(lines, &records.entries[i])
	}
	if want := goldenFile(t, format, name+".jsonl", lines); !bytes.Equal(lines, want) {
		t.Errorf("the log leads to the audit records\n%s\nwant\n%s", lines, want)
	}
	want := goldenFile(t, format, name+".snap", snapshot)
	if got := snapshotOf(t, f); !bytes.Equal(got, want) {
		t.Fatalf("the log leads to\n%x\nwant\n%x", got, want)
	}
	if got := snapshotOf(t, restored(t, want)); !bytes.Equal(got, want) {
		t.Fatalf("the snapshot is restored as\n%x", got)
	}
}

// history returns a log with every operation, including refused ones, and the snapshot that it leads to. The log is a sequence of
// entries, each with its length before it.
func history(t *testing.T) (log, snapshot []byte) {
	r := &rig{FSM: New(Config{}), t: t}
	send := func(now time.Time, ops ...Op) {
		l := r.log(now, ops...)
		log = binary.AppendUvarint(log, uint64(len(l.Data)))
		log = append(log, l.Data...)
		r.Apply(l)
	}
	sendDue := func(now time.Time) {
		op := Expire{Items: []ExpireItem{{User: "nobody"}}}
		for _, d := range r.View().Due(now, 1000) {
			op.Items = append(op.Items, ExpireItem{User: d.User, Session: d.Session, Candidate: r.cand()})
		}
		send(now, op)
	}
	issue := func(user string, ttl time.Duration) Issue {
		return Issue{User: user, TTL: ttl * time.Second, Candidate: r.cand(), TokenID: "jti-" + user}
	}
	login := func(session string, ttl time.Duration) Issue {
		op := issue("ada", ttl)
		op.Session = session
		return op
	}
	send(time.Time{}, Issue{User: "too early"})
	send(time.Time{}, Found{ClusterID: "9b2f2a5e-0000-4000-8000-000000000001", Settings: DefaultSettings(), KeyringCheck: []byte("check")})
	for i := range 3 {
		id := fmt.Sprintf("00000000-0000-4000-8000-00000000000%d", i)
		send(at(0), PutMember{Member{
			ID: id, Name: fmt.Sprint("node-", i), Region: "eu", RPCAddress: "10.0.0.1:7400",
			RaftAddress: "10.0.0.1:7401", Version: "0.1.0", Format: 1, Replica: i == 2,
		}})
	}
	send(at(0.25), RemoveMember{ID: "00000000-0000-4000-8000-000000000001"})
	send(at(0.25), RemoveMember{ID: "00000000-0000-4000-8000-000000000002"}, Tick{}, ForgetMembers{IDs: []string{"00000000-0000-4000-8000-000000000002", "nobody"}})
	send(at(0.5), issue("ada", 60), issue("ada", 90), issue("bob", 0), issue("ünï cødé", 5), Issue{User: "no candidate"})
	send(at(1), Rotate{User: "ada", Candidate: *r.cand()}, issue("ada", 120), issue("ada", 30))
	send(at(2), Rotate{User: "ada", Candidate: *r.cand()}, issue("ada", 20))
	send(at(3), issue("ada", 40), Rotate{User: "ada", Candidate: *r.cand()}) // refused: it would be a third key
	send(at(3), login("phone", 60), login("phone", 90), login("desk", 5), login("tv", 600))
	phone, _ := r.View().Session("ada", "phone")
	renewal := login("phone", 60)
	renewal.Renews = phone.Active.ID
	send(at(4), renewal, Revoke{User: "ada", Session: "phone", Key: phone.Active.ID}, renewal) // the second one is refused
	send(time.Time{}, Revoke{User: "bob"}, issue("bob", 10))
	send(at(2), issue("eve", 10), Revoke{User: "eve", Session: "none"}, Revoke{User: "eve"}, issue("eve", 10)) // the log's time stays
	sendDue(at(25))
	send(at(26), UpdateSettings{Mode: new(Strict), ForgetAfter: new(30 * time.Second)})
	send(at(27), issue("ada", 10), issue("ada", 50), issue("zoë", 3))
	sendDue(at(40))
	send(at(41), issue("ada", 600), issue("bob", 600), UpdateSettings{Issuer: new("")})
	// The master key is rotated: first to one that a member lacks, which is refused, then to one that all have. Then the first is
	// retired.
	node0 := "00000000-0000-4000-8000-000000000000"
	send(at(42), UseMasterKey{ID: 7, KeyringCheck: sealedUnder(7, 1)}, UseMasterKey{ID: 7, KeyringCheck: sealedUnder(7, 1), Holders: []string{node0}})
	send(at(43), Rotate{User: "ada", Candidate: Candidate{Random: 70, Sealed: sealedUnder(7, 70)}})
	send(at(44), UseMasterKey{ID: 8, KeyringCheck: sealedUnder(8, 1), Holders: []string{node0}}, RetireMasterKey{ID: 7})
	ada, _ := r.View().Session("ada", "")
	send(at(45), Rewrap{Items: []RewrapItem{{User: "ada", Key: ada.Active.ID, Sealed: sealedUnder(8, 71)}, {User: "eve", Key: ada.Active.ID, Sealed: sealedUnder(8, 1)}}})
	send(at(46), RetireMasterKey{ID: 7}, RetireMasterKey{ID: 9}, Rotate{User: "ada", Candidate: Candidate{Random: 72, Sealed: sealedUnder(7, 72)}})
	send(at(47), RevokeEverybody{}, issue("ada", 60))
	// The clocks are an hour ahead for a moment.
	send(at(3600), issue("bob", 60), issue("ada", 60))
	send(at(48), issue("eve", 60), SetTime{From: at(3600), To: at(48)}, issue("eve", 60)) // both tokens are refused
	send(at(49), EndAhead{Sessions: []SessionName{{User: "bob"}}}, EndAhead{Last: true}, issue("eve", 60))
	return log, snapshotOf(t, r.FSM)
}

func splitLog(t *testing.T, b []byte) (entries [][]byte) {
	t.Helper()
	for len(b) > 0 {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			t.Fatal("the golden log is no sequence of entries")
		}
		entries = append(entries, b[size:size+int(n)])
		b = b[size+int(n):]
	}
	return entries
}
