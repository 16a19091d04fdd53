package datadir

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

func TestUsage(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d, err := Open(filepath.Join(t.TempDir(), "data"), Options{})
	check(err)
	defer d.Close()
	snapshots, err := d.Snapshots(nil)
	check(err)
	sink, err := snapshots.Create(1, 1, 1, raft.Configuration{}, 1, nil)
	check(err)
	_, err = sink.Write(make([]byte, 1<<16))
	check(err)
	unfinished := d.SnapshotSizes()
	check(sink.Close())
	if got := d.SnapshotSizes(); !slices.Equal(got, []uint64{1 << 16}) || !slices.Equal(unfinished, got) {
		t.Errorf("snapshot sizes %v, and %v while it was written", got, unfinished)
	}
	size, free, err := d.Space()
	if !errors.Is(err, errors.ErrUnsupported) && (err != nil || free == 0 || free > size) {
		t.Errorf("%d of %d bytes free, %v", free, size, err)
	}
}
