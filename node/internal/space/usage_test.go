package space

import "testing"

func TestThresholds(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for name, c := range map[string]struct {
		size, free, keys uint64
		details          uint64
		snapshots        []uint64
		low, below       bool
	}{
		"small and empty":         {size: 64 * mib, free: 60 * mib},
		"small and filling":       {size: 64 * mib, free: 30 * mib, low: true},
		"small and full":          {size: 64 * mib, free: 15 * mib, low: true, below: true},
		"large, 99% used":         {size: 2000 * gib, free: 20 * gib},
		"large, little left":      {size: 2000 * gib, free: 200 * mib, low: true},
		"next snapshot too large": {size: 9 * gib, free: gib, snapshots: []uint64{gib, gib}, low: true, below: true},
		"next snapshot half done": {size: 9 * gib, free: gib, snapshots: []uint64{gib, gib, gib / 2}, low: true},
		"many keys, no snapshot":  {size: 9 * gib, free: gib / 2, keys: 1e6, low: true, below: true},
		"large claims":            {size: 9 * gib, free: gib / 2, keys: 1e5, details: 2e8, low: true, below: true},
	} {
		u := Usage{Size: c.size, Free: c.free, Reserve: reserve(c.size, c.snapshots, c.keys, c.details)}
		if u.Low() != c.low || u.Free < u.Reserve != c.below {
			t.Errorf("%s: %v, low: %v", name, u, u.Low())
		}
	}
}
