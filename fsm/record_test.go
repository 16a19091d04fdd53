package fsm

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

func TestARecordKeepsAnySession(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		number := func() int64 { return rapid.Int64().Draw(t, "number") }
		key := func(random uint64) Key {
			sealed := rapid.SliceOfN(rapid.Byte(), 1, MaxSealed).Draw(t, "sealed")
			return Key{KeyID{uint64(number()), random}, sealed, number(), number(), number()}
		}
		name := nameOf(rapid.StringN(1, -1, 256).Draw(t, "user"), rapid.StringN(0, -1, 256).Draw(t, "id"))
		want := &Session{name: name, Active: key(1), Started: number(), Renewed: number(), LastExpiry: number()}
		if rapid.Bool().Draw(t, "old") {
			want.Old = new(key(1 << 63))
		}
		r := want.pack()
		if got := r.unpack(); !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, want %+v", got, want)
		}
		for _, k := range want.signingKeys() {
			if got, ok := r.key(k.ID); !ok || !reflect.DeepEqual(got, *k) {
				t.Fatalf("got %+v, want %+v", got, *k)
			}
		}
		if got, ok := r.key(KeyID{want.Active.ID.Revision, 2}); ok {
			t.Fatalf("another id finds %+v", got)
		}
	})
}

func TestNoFlippedBitGetsIntoASnapshot(t *testing.T) {
	r, _ := refreshHistory(t)
	v, name := r.View(), nameOf("ada", "phone")
	var want bytes.Buffer
	if err := v.WriteSnapshot(&want); err != nil {
		t.Fatal(err)
	}
	session, _ := v.sessions.Get(name)
	detail, _ := v.details.Get(name)
	for what, memory := range map[string][]byte{"session": sharedBytes(string(session)), "detail": sharedBytes(string(detail))} {
		if len(memory) == 0 {
			t.Fatalf("there is no %s", what)
		}
		for bit := range 8 * len(memory) {
			var got bytes.Buffer
			memory[bit/8] ^= 1 << (bit % 8)
			err := v.WriteSnapshot(&got)
			memory[bit/8] ^= 1 << (bit % 8)
			if !errors.Is(err, errDamaged) && !bytes.Equal(got.Bytes(), want.Bytes()) {
				t.Errorf("bit %d of the %s: got another snapshot, and the error %v", bit, what, err)
			}
		}
	}
}
