package space

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Register adds the monitor's metrics to a registry.
func (m *Monitor) Register(registry prometheus.Registerer) {
	gauge := func(name, help string, value func() float64) {
		promauto.With(registry).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	flag := map[bool]float64{true: 1}
	gauge("keyquorum_disk_size_bytes", "Size of the data directory's file system; 0 if unknown.",
		func() float64 { return float64(m.Usage().Size) })
	gauge("keyquorum_disk_free_bytes", "Available space on the data directory's file system.",
		func() float64 { return float64(m.Usage().Free) })
	gauge("keyquorum_disk_reserve_bytes", "Free space that this node keeps for Raft, snapshots and revocations.",
		func() float64 { return float64(m.Usage().Reserve) })
	gauge("keyquorum_disk_low", "1 while the free space is near or below the reserve.",
		func() float64 { return flag[m.Usage().Low()] })
	gauge("keyquorum_disk_refusing", "1 while this node knows that no tokens are issued for lack of disk space.",
		func() float64 { return flag[m.CheckIssue() != nil] })
}
