package lifecycle

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/keyring"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// BenchmarkRecoverAMillionSessions compares a node's peak memory in a recovery with that after a plain restart.
func BenchmarkRecoverAMillionSessions(b *testing.B) {
	d := newDisaster(b, 1)
	n := d.Nodes[0]
	if err := d.writeMillionBackup(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		n.Kill()
		n.Empty()
		n.Start()
		begun := time.Now()
		b.Log(d.sh("keyquorum init --from million.backup --old-cluster-is-off --wait 1m " +
			"--keep-sessions --accept-loss-after 1970-01-01T00:00:00Z"))
		b.ReportMetric(time.Since(begun).Seconds(), "recover-s")
		recovering := peakMiB(b, n)
		n.Terminate()
		begun = time.Now()
		d.sh("keyquorum backup create --with-sessions --data-dir " + n.Dir + " --keyring " + d.Keyring() + " >again")
		b.ReportMetric(time.Since(begun).Seconds(), "backup-s")
		n.Start()
		n.AwaitReady()
		b.ReportMetric(recovering, "recover-MiB")
		b.ReportMetric(recovering/peakMiB(b, n), "x-node-memory")
	}
}

func peakMiB(b *testing.B, n *e2e.Node) float64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	_, line, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	if _, err := fmt.Sscan(line, &kib); err != nil {
		b.Fatal(err)
	}
	return kib / 1024
}

func (d *disaster) writeMillionBackup() error {
	ring, err := seal.File(d.Keyring()).Load(d.t.Context())
	if err != nil {
		return err
	}
	check, err := ring.Prove(keyring.ProofCluster, "lost")
	if err != nil {
		return err
	}
	state := fsm.New(fsm.Config{})
	commands := []fsm.Command{{Op: fsm.Found{ClusterID: "lost", Settings: fsm.DefaultSettings(), KeyringCheck: check}}}
	for i := uint64(1); i <= 1_000_000; i++ {
		user, key := fmt.Sprintf("%08d@example.org", i), new(fsm.Candidate)
		if key.Random, key.Sealed, err = ring.NewKeyUnder(ring.Primary(), user); err != nil {
			return err
		}
		commands = append(commands, fsm.Command{Op: fsm.Issue{User: user, TTL: time.Hour, Candidate: key}})
		if i%250 == 0 {
			entry := fsm.Entry{Time: time.Now().Truncate(time.Millisecond), Commands: commands}
			data, err := fsm.EncodeEntry(entry)
			if err != nil {
				return err
			}
			state.Apply(&raft.Log{Index: i, Data: data})
			commands = nil
		}
	}
	if n := state.View().SessionCount(); n != 1_000_000 {
		return fmt.Errorf("only %d sessions", n)
	}
	file, err := os.Create(filepath.Join(d.dir, "million.backup"))
	if err != nil {
		return err
	}
	meta := backup.Meta{WithSessions: true, CompleteBefore: backup.Cutoff(time.Now())}
	return errors.Join(backup.Write(file, &backup.Backup{Meta: meta, State: state.View()}, ring), file.Close())
}
