package auditing_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/auditfile"
	"github.com/keyquorum/keyquorum/node/auditing"
)

func TestRecordsThatAllPeersDeletedAreMissingOnlyWithoutRetention(t *testing.T) {
	for limit, missing := range map[int64]uint64{0: 40, 1 << 20: 0} {
		synctest.Test(t, func(t *testing.T) {
			store, err := auditfile.Open(t.TempDir(), auditfile.Options{KeepSize: limit})
			if err != nil {
				t.Fatal(err)
			}
			r, all := run(t, func(cfg *auditing.Config) { cfg.Store = store }), chain(50)
			r.peer("n2", before(all, 40), all[40:])
			r.Restored(all[49].Head())
			time.Sleep(time.Minute)
			if h := r.Health(); h.Missing != missing || h.Filled != 10 {
				t.Errorf("limit %d: %+v", limit, h)
			}
		})
	}
}

// clock is the cluster's time, which is known if it is true.
type clock bool

func (c clock) Now() (time.Time, bool) { return time.Now(), bool(c) }

func TestIdleRecordsExpireOnlyWhileTheTimeIsKnown(t *testing.T) {
	for known, left := range map[clock]int{false: 1, true: 0} {
		synctest.Test(t, func(t *testing.T) {
			store, err := auditfile.Open(t.TempDir(), auditfile.Options{KeepAge: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			r, all := run(t, func(cfg *auditing.Config) { cfg.Store = store }), chain(1)
			all[0].Time = time.Now().UnixMilli()
			r.Append(before(all, 0), all)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			_ = r.Expire(ctx, known)
			if _, got, err := store.Read(1, 1); err != nil || len(got) != left {
				t.Errorf("time known: %v: %d records, %v", known, len(got), err)
			}
		})
	}
}
