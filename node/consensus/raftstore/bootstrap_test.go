package raftstore_test

import (
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

func TestOnlyTheTermOfAnInterruptedBootstrapIsForgotten(t *testing.T) {
	key := []byte("CurrentTerm")
	for _, c := range []struct {
		term, want uint64
		log        []*raft.Log
	}{{1, 0, nil}, {2, 2, nil}, {1, 1, []*raft.Log{{Index: 1, Term: 1}}}} {
		store := raft.NewInmemStore()
		if store.SetUint64(key, c.term) != nil || store.StoreLogs(c.log) != nil {
			t.Fatal("cannot fill the store")
		}
		stable, _, err := raftstore.Open(store, store, raftstore.NewMemory(), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := stable.GetUint64(key); got != c.want || err != nil {
			t.Errorf("term %d with %d entries: got %d, %v; want %d", c.term, len(c.log), got, err, c.want)
		}
	}
}
