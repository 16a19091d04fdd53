package fsm

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
)

// FuzzDecodeEntry: any bytes are an entry or an error. An entry can be encoded again with the same length, and can be applied.
func FuzzDecodeEntry(f *testing.F) {
	r, _ := refreshHistory(f)
	for _, op := range append(everyOp(), r.refreshOf("ada", "phone", 4), r.loginOf("ada", "phone")) {
		for _, now := range []float64{1, 900} { // the time chooses the state
			b, err := EncodeEntry(Entry{Time: at(now), Commands: commands([]Op{op})})
			if err != nil {
				f.Fatal(err)
			}
			f.Add(b)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := DecodeEntry(b)
		if err != nil {
			return
		}
		again, err := EncodeEntry(e)
		if err != nil || len(again) != len(b) {
			t.Fatalf("%x\nis encoded again as\n%x (%v)", b, again, err)
		}
		if e2, err := DecodeEntry(again); err != nil || !reflect.DeepEqual(e, e2) {
			t.Fatalf("%+v\nbecame\n%+v (%v)", e, e2, err)
		}
		r := someState(t)
		if e.Time.After(at(800)) {
			r, _ = refreshHistory(t)
		}
		r.Apply(&raft.Log{Index: 1000, Type: raft.LogCommand, Data: b})
		if r.Err() != nil {
			t.Fatal(r.Err())
		}
		want := snapshotOf(t, r.FSM)
		if got := snapshotOf(t, restored(t, want)); !bytes.Equal(got, want) {
			t.Fatalf("%x leads to a state that changes when it is restored", b)
		}
	})
}

// FuzzRestore: any records with a valid frame are a state or an error. A snapshot of the state has the same records again.
func FuzzRestore(f *testing.F) {
	refreshing, _ := refreshHistory(f)
	for _, fsm := range []*FSM{refreshing.FSM, New(Config{}), someState(f).FSM, newRig(f, strict).FSM} {
		f.Add(recordsOf(f, snapshotOf(f, fsm)))
	}
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, records []byte) {
		if _, err := ReadSnapshot(bytes.NewReader(records)); err == nil {
			t.Fatal("records without a frame are accepted")
		}
		b := framed(records)
		v, err := ReadSnapshot(bytes.NewReader(b))
		if err != nil {
			return
		}
		var again bytes.Buffer
		if err := v.WriteSnapshot(&again); err != nil {
			t.Fatal(err)
		}
		if again.Len() != len(b) {
			t.Fatalf("%x\nis written again as\n%x", b, again.Bytes())
		}
		v.Due(at(1e9), 10)
		v.NextDue()
		v.Overdue(at(1e9), 10)
		if got := len(v.SessionsAfter("", "", len(b))); got != v.SessionCount() {
			t.Fatalf("%d of %d sessions are listed", got, v.SessionCount())
		}
	})
}

// recordsOf removes the frame of a snapshot, framed adds it.
func recordsOf(t tb, b []byte) []byte {
	t.Helper()
	return b[len(magic)+4 : len(b)-1-32]
}

func framed(records []byte) []byte {
	var b bytes.Buffer
	format := Format
	if _, n := binary.Uvarint(records); n > 0 && len(records) > n+1 {
		format = int(records[n+1]) // the header's first field
	}
	w := newRecordWriter(&b, format)
	w.emit(records)
	if err := w.finish(); err != nil {
		panic(err)
	}
	return b.Bytes()
}
