package space

import "fmt"

const (
	// workingSpace is for the Raft log, and for what is written until the leader learns that a disk is short. A small
	// disk reserves a quarter of its size instead.
	workingSpace = 64 << 20
	// snapshotsAtOnce counts the two snapshots that are kept and the one that is being written.
	snapshotsAtOnce = 3
	// snapshotPerKey estimates the next snapshot of a state that has grown since the last one.
	snapshotPerKey = 200
	// recordPerKey is for the audit record of a key's revocation or expiry.
	recordPerKey = 400
	// maxWarningMargin keeps a large, shared disk from warning while it has space for days.
	maxWarningMargin = 10 << 30
)

// reserve returns the bytes that a node needs to keep working without new tokens until all its keys have ended.
func reserve(diskSize uint64, snapshots []uint64, keys, detailBytes uint64) uint64 {
	next, stored := keys*snapshotPerKey+detailBytes, uint64(0)
	for _, size := range snapshots {
		next, stored = max(next, size), stored+size
	}
	return min(workingSpace, diskSize/4) + max(snapshotsAtOnce*next, stored) - stored + keys*recordPerKey
}

// Usage is a measurement of a disk, in bytes. It is zero if the disk cannot be measured.
type Usage struct {
	Size, Free, Reserve uint64
	// BelowReserve stays true until an eighth more than the reserve is free, so that it does not flap.
	BelowReserve bool
}

// Low reports whether it is time to warn.
func (u Usage) Low() bool { return u.Free < u.Reserve+max(u.Reserve, min(u.Size/10, maxWarningMargin)) }

func (u Usage) String() string {
	const mib = 1 << 20
	return fmt.Sprintf("%d of %d MiB free, reserve %d MiB", u.Free/mib, u.Size/mib, u.Reserve/mib)
}
