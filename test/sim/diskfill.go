package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

const (
	smallVolume = 64 << 10
	largeVolume = 1 << 40
	recordSize  = 400
)

var errNoSpace = errors.New("no space left on device")

// volume is the space for a member's audit records. It implements node.Disk.
type volume struct {
	small atomic.Bool
	used  atomic.Uint64 // while it is small
}

func (v *volume) Space() (size, free uint64, err error) {
	if !v.small.Load() {
		return largeVolume, largeVolume, nil
	}
	return smallVolume, smallVolume - min(smallVolume, v.used.Load()), nil
}

func (*volume) SnapshotSizes() []uint64 { return nil }

// allocate takes the space for some records, and reports whether there was enough.
func (v *volume) allocate(records int) bool {
	return !v.small.Load() || v.used.Add(uint64(records)*recordSize) <= smallVolume
}

// fillDisks makes the disks of some voters fill at the beginning: always, or for one seed in twelve.
func (p *Plan) fillDisks(seed uint64, always bool) {
	if r := source(seed, "space"); p.Before.Fault == "" && (always || r.IntN(12) == 0) {
		p.Before = Step{Fault: DiskFill, Side: r.Perm(p.Nodes)[:1+r.IntN(p.Nodes)], Who: none, Other: none}
	}
}

// diskFill asks for more tokens than some disks have space to record. No disk may run full, a logout must succeed, and
// tokens must be refused if and only if a majority is affected.
func (w *World) diskFill(s Step) string {
	for _, i := range s.Side {
		w.members[i].volume.small.Store(true)
	}
	issued := 0
	for range 2 * smallVolume / recordSize {
		if w.logIn("filler", time.Hour) != "" {
			issued++
		}
		w.sleep(60 * time.Millisecond)
	}
	w.checkShortOfSpace(len(s.Side) > w.plan.Nodes/2)
	for _, i := range s.Side {
		m := w.members[i]
		warnings := m.diskStatus().GetWarnings()
		warned := slices.ContainsFunc(warnings, func(text string) bool { return strings.Contains(text, "reserve") })
		if _, free, _ := m.volume.Space(); free == 0 || !warned {
			w.violation("%s has %d bytes free, and the warnings %q", m.host, free, warnings)
		}
		m.volume.small.Store(false)
	}
	if !w.await(2*time.Second, func() bool { return w.logIn("filler", time.Hour) != "" }) {
		w.violation("no token is issued although the disks have space again")
	}
	w.compareAudit()
	return fmt.Sprintf("%d tokens were issued", issued)
}

func (w *World) checkShortOfSpace(majority bool) {
	leader := w.member(leaderTarget)
	refused, because := w.logIn("filler", time.Hour) == "", leader.diskStatus().GetWritesRefusedBecause()
	if refused != majority || strings.Contains(because, "disk space") != majority {
		w.violation("a majority is short of space: %v; tokens are refused: %v; status: %q", majority, refused, because)
	}
	ctx, cancel := bounded(time.Second)
	defer cancel()
	if _, _, err := direct(ctx, leader, func(ctx context.Context, n *node.Node) (*v1.RevokeResponse, error) {
		return n.Services.Tokens.Revoke(as(ctx), &v1.RevokeRequest{User: "filler"})
	}); err != nil {
		w.violation("a logout failed while disks were short of space: %v", err)
	}
	if !w.await(time.Second, func() bool { return leader.audit.Head() == leader.view().AuditHead() }) {
		w.violation("the leader did not record a logout while disks were short of space")
	}
}

// diskStatus returns the member's status; nil if it does not respond.
func (m *member) diskStatus() *v1.StatusResponse {
	res, _, _ := direct(context.Background(), m, func(ctx context.Context, n *node.Node) (*v1.StatusResponse, error) {
		return n.Services.Cluster.Status(ctx, &v1.StatusRequest{})
	})
	return res
}
