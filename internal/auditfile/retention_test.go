package auditfile_test

import (
	"os"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/auditfile"
)

func (f *folder) size() (total int64) {
	for _, path := range f.files() {
		info, err := os.Stat(path)
		must(f.t, err)
		total += info.Size()
	}
	return total
}

func (f *folder) appendEach(all []audit.Entry) {
	for i := range all {
		must(f.t, f.Append(before(all, i), all[i:i+1]))
		if f.o.KeepSize > 0 && f.size() > f.o.KeepSize {
			f.t.Fatalf("%d bytes after record %d", f.size(), i+1)
		}
	}
}

func TestRetentionBySize(t *testing.T) {
	f := newFolder(t, auditfile.Options{KeepSize: 10_000})
	f.appendEach(chain(60))
	for _, limit := range []int64{10_000, 5000} {
		f.o.KeepSize = limit
		f.reopen()
		if f.size() > limit || f.size() < limit-2000 || len(f.Gaps()) != 0 {
			t.Fatalf("limit %d: %d bytes, gaps %v", limit, f.size(), f.Gaps())
		}
	}
}

func TestRetentionByAge(t *testing.T) {
	f := newFolder(t, auditfile.Options{KeepAge: 16 * time.Millisecond})
	all := chain(31) // one a millisecond
	f.appendEach(all[:30])
	f.reopen()
	now := time.UnixMilli(all[30].Time)
	f.Expire(now)
	if head, _, err := f.Read(1, 1); err != nil || head != before(all, 14) {
		t.Fatalf("the records begin after %v, %v", head, err)
	}
	f.Expire(now.Add(time.Hour))
	f.reopen()
	f.appendEach(all[:30]) // as the log is replayed
	if len(f.files()) != 0 || f.Head() != all[29].Head() {
		t.Fatalf("files %v, head %v", f.files(), f.Head())
	}
	f.appendEach(all)
	if len(f.files()) != 1 || len(f.Gaps()) != 0 {
		t.Fatalf("files %v, gaps %v", f.files(), f.Gaps())
	}
}

func TestNoRetentionUnlessAsked(t *testing.T) {
	f, all := newFolder(t, auditfile.Options{MaxSize: 1000}), chain(10)
	f.appendEach(all)
	f.Expire(time.UnixMilli(all[9].Time).AddDate(100, 0, 0))
	f.wantRead(all)
}

func TestRetentionByAgeAfterWrongClocks(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		ages []time.Duration
		kept int
	}{
		"dated back":  {[]time.Duration{40 * day, 2 * day, 400 * day, day}, 3},
		"dated ahead": {[]time.Duration{-400 * day, 40 * day, day}, 1},
	} {
		f, all := newFolder(t, auditfile.Options{KeepAge: 30 * day}), chain(len(c.ages))
		now := time.UnixMilli(all[0].Time)
		for i, age := range c.ages {
			all[i].Time = now.Add(-age).UnixMilli()
			head, _ := before(all, i).Next(&all[i].Record, nil)
			all[i].Hash = head.Hash
		}
		f.appendEach(all)
		f.Expire(now)
		if len(f.files()) != c.kept {
			t.Errorf("%s: files %v, want %d", name, f.files(), c.kept)
		}
	}
}
