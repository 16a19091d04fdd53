// Package space keeps a reserve of disk space for Raft, snapshots and revocations.
//
// All nodes store the same records, so their disks tend to fill together. The leader issues tokens only while it and a
// majority of the voters are above their reserves. A minority below its reserve does not stop the cluster: it leaves
// leadership and the audit records to the others until it has space again.
package space

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/pace"
)

const (
	measureInterval = 200 * time.Millisecond
	pollInterval    = 500 * time.Millisecond
	pollTimeout     = time.Second

	advice = "free some space, or limit the audit files with serve --audit-keep-size"
)

// Disk measures the file system of a node's stores, in bytes.
type Disk interface {
	Space() (size, free uint64, err error)
	// SnapshotSizes includes unfinished snapshots.
	SnapshotSizes() []uint64
}

// Cluster is a node's view of its cluster.
type Cluster interface {
	Leading() bool
	KeyCount() int
	// DetailBytes is the size of stored claims, labels and refresh state.
	DetailBytes() int
	// Poll asks all voters about their disks.
	Poll(ctx context.Context) Voters
}

// Voters is the result of a poll. Those that did not respond count only in Total.
type Voters struct {
	Total, AboveReserve int
	// BelowReserve has their names.
	BelowReserve []string
}

func (v Voters) majorityHasSpace() bool { return v.AboveReserve > v.Total/2 }

// Monitor watches a node's disk. Its methods are safe for concurrent use.
type Monitor struct {
	// Disk is nil for a node without one, which always has space.
	Disk    Disk
	Cluster Cluster
	// Reserve replaces the computed reserve, unless it is zero.
	Reserve uint64
	Logger  *slog.Logger

	mu      sync.Mutex
	usage   Usage
	failure error  // of the last measurement
	voters  Voters // zero unless this node leads or is below its reserve
}

// Run measures and polls until ctx ends. It returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	if m.Disk == nil {
		return nil
	}
	var all sync.WaitGroup
	all.Go(func() { repeat(ctx, measureInterval, m.measure) })
	all.Go(func() { repeat(ctx, pollInterval, func() { m.poll(ctx) }) })
	all.Wait()
	return nil
}

func repeat(ctx context.Context, interval time.Duration, do func()) {
	for range pace.NowAndEvery(ctx, interval) {
		do()
	}
}

func (m *Monitor) measure() {
	was, u := m.Usage(), Usage{}
	size, free, err := m.Disk.Space()
	if err == nil && size > 0 { // some virtual file systems report no size
		u = Usage{Size: size, Free: free}
		keys, details := uint64(m.Cluster.KeyCount()), uint64(m.Cluster.DetailBytes())
		u.Reserve = cmp.Or(m.Reserve, reserve(size, m.Disk.SnapshotSizes(), keys, details))
		u.BelowReserve = free < u.Reserve || was.BelowReserve && free < u.Reserve+u.Reserve/8
	}
	switch {
	case u.BelowReserve && !was.BelowReserve:
		m.Logger.Error("the disk has reached its reserve: "+advice, "disk", u)
	case was.BelowReserve && !u.BelowReserve:
		m.Logger.Info("the disk is above its reserve again", "disk", u)
	case u.Low() && !was.Low():
		m.Logger.Warn("the disk is filling up: "+advice, "disk", u)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.usage, m.failure = u, err
}

func (m *Monitor) poll(ctx context.Context) {
	var voters Voters
	if m.Cluster.Leading() || m.Usage().BelowReserve {
		ctx, cancel := context.WithTimeout(ctx, pollTimeout)
		defer cancel()
		voters = m.Cluster.Poll(ctx)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.voters = voters
}

// Usage returns the last measurement.
func (m *Monitor) Usage() Usage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.usage
}

// CheckIssue returns an error that wraps fault.ErrDiskSpace if this node knows that no token may be issued.
func (m *Monitor) CheckIssue() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case len(m.voters.BelowReserve) > 0 && !m.voters.majorityHasSpace():
		return fmt.Errorf("%w on %s: %s", fault.ErrDiskSpace, strings.Join(m.voters.BelowReserve, ", "), advice)
	case m.usage.BelowReserve && m.Cluster.Leading():
		return fmt.Errorf("%w on the leader: %s", fault.ErrDiskSpace, advice)
	}
	return nil
}

// Yields reports whether this node is below its reserve while a majority of the voters is not, so that it should not
// lead. If the majority is short too, another leader would not help.
func (m *Monitor) Yields() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.usage.BelowReserve && m.voters.majorityHasSpace()
}

// SkipRecords implements auditing.Space. The leader always writes its records.
func (m *Monitor) SkipRecords() bool { return m.Yields() && !m.Cluster.Leading() }

// MayFetch implements auditing.Space. The margin keeps old records from pushing a node below its reserve.
func (m *Monitor) MayFetch() bool {
	u := m.Usage()
	return u.Free >= u.Reserve+u.Reserve/2
}

// Warnings returns what an operator should know about the disk.
func (m *Monitor) Warnings() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.failure != nil && !errors.Is(m.failure, errors.ErrUnsupported):
		return []string{fmt.Sprintf("no disk space is reserved (%v): check the data directory", m.failure)}
	case m.usage.BelowReserve:
		return []string{fmt.Sprintf("the disk has reached its reserve (%v): %s", m.usage, advice)}
	case m.usage.Low():
		return []string{fmt.Sprintf("the disk is filling up (%v): %s", m.usage, advice)}
	}
	return nil
}
