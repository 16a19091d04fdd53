package fsm

// This file is compiled into the package fsm of release 0.0.1: see record.sh.

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// TestRecord writes random logs, and the snapshots that they lead to.
func TestRecord(t *testing.T) {
	n := 0
	rapid.Check(t, func(t *rapid.T) {
		p, f := newPair(t), New(Config{})
		var log []byte
		apply := func(at time.Time, op Op) {
			b, err := EncodeEntry(Entry{Time: at, Commands: commands([]Op{op})})
			if err != nil {
				t.Fatal(err)
			}
			log = append(binary.AppendUvarint(log, uint64(len(b))), b...)
			f.Apply(&raft.Log{Index: f.View().Position() + 1, Type: raft.LogCommand, Data: b})
		}
		apply(time.Time{}, Found{ClusterID: "c", Settings: DefaultSettings(), KeyringCheck: sealedUnder(1, 0)})
		for range 600 {
			at := p.tick(t)
			p.model.now = max(p.model.now, at.UnixMilli())
			op := p.draw(t)
			p.model.apply(op, !at.IsZero())
			apply(at, op)
		}
		apply(time.Time{}, UpdateSettings{MaxTTL: new(3 * time.Second)}) // refused: below the default
		var snapshot bytes.Buffer
		n++
		name := fmt.Sprintf("%s/random-%d", os.Getenv("OUT"), n)
		if f.View().WriteSnapshot(&snapshot) != nil || os.WriteFile(name+".golden", log, 0o644) != nil ||
			os.WriteFile(name+".snap", snapshot.Bytes(), 0o644) != nil {
			t.Fatal("cannot write ", name)
		}
	})
}
