package cluster_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/members"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// restoration is a backup with sessions, and a plan that keeps them.
type restoration struct {
	file []byte
	plan *v1.RecoveryPlan
}

func restorationOf(t *testing.T, c *cluster.Cluster) *restoration {
	t.Helper()
	var file bytes.Buffer
	meta := backup.Meta{WithSessions: true, CompleteBefore: backup.Cutoff(time.Now())}
	if err := backup.Write(&file, &backup.Backup{Meta: meta, State: c.Leader().View()}, c.Keyring); err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(file.Bytes())
	return &restoration{file.Bytes(), &v1.RecoveryPlan{
		BackupSha256: sum[:], BackupSize: uint64(file.Len()), OldClusterIsOff: true,
		AcceptLossAfter: timestamppb.New(meta.CompleteBefore),
	}}
}

// send makes up to the given number of requests, and returns the new cluster's id if it was founded.
func (r *restoration) send(t *testing.T, m *cluster.Member, requests int) (string, error) {
	req := &v1.RecoverRequest{Plan: r.plan}
	for range requests {
		res, err := m.Node().Services.Recovery.Recover(cluster.As(t.Context()), req)
		if err != nil || res.GetClusterId() != "" {
			return res.GetClusterId(), err
		}
		req.Offset = res.GetOffset()
		req.Data = r.file[req.GetOffset():min(req.GetOffset()+256, r.plan.GetBackupSize())]
	}
	return "", nil
}

func (r *restoration) finish(t *testing.T, m *cluster.Member) string {
	t.Helper()
	id, err := r.send(t, m, 100)
	if id == "" {
		t.Fatalf("the recovery did not finish: %v", err)
	}
	return id
}

func restartAllEmpty(c *cluster.Cluster) {
	for _, m := range c.Members() {
		c.Kill(m)
		c.Empty(m)
	}
	for _, m := range c.Members() {
		c.Start(m)
	}
}

func TestAnInterruptedRecoveryIsFinished(t *testing.T) {
	for _, requests := range []int{2, 10, 100} {
		for _, lost := range []string{"command", "command for long", "node"} {
			t.Run(fmt.Sprint(lost, " after ", requests), func(t *testing.T) {
				in(t, func(t *testing.T) {
					c := cluster.New(t, 1, cluster.Options{})
					m := c.Leader()
					token := m.MustIssue(t, "alice", time.Hour)
					r := restorationOf(t, c)
					restartAllEmpty(c)
					first, _ := r.send(t, m, requests)
					switch lost {
					case "command for long":
						time.Sleep(time.Minute)
					case "node":
						c.Kill(m)
						c.EmptyAudit(m) // the records were still queued
						c.Start(m)
					}
					if id := r.finish(t, m); first != "" && id != first {
						t.Errorf("founded both %s and %s", first, id)
					}
					joined := c.Add()
					c.AwaitSettled()
					if reason := joined.MustVerify(t, token); reason != v1.VerifyResponse_NONE {
						t.Errorf("a kept token is %v", reason)
					}
					if kind := c.AwaitAudited()[0].Kind; kind != audit.ClusterRecovered {
						t.Errorf("the first record is %s", kind)
					}
				})
			})
		}
	}
}

func TestARefusedRecoveryChangesNothing(t *testing.T) {
	in(t, func(t *testing.T) {
		foreign := restorationOf(t, cluster.New(t, 1, cluster.Options{}))
		c := cluster.New(t, 1, cluster.Options{})
		m, good := c.Leader(), restorationOf(t, c)
		refused := func(r *restoration, want string) {
			t.Helper()
			if _, err := r.send(t, m, 100); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		refused(good, "is in cluster")
		bad := map[string]*restoration{"needs master key": foreign}
		for want, spoil := range map[string]func(*restoration){
			"truncated":        func(r *restoration) { r.plan.BackupSize-- },
			"changed":          func(r *restoration) { r.file[len(r.file)/2] ^= 1 },
			"backupSha256":     func(r *restoration) { r.plan.BackupSha256[0] ^= 1 },
			"oldClusterIsOff":  func(r *restoration) { r.plan.OldClusterIsOff = false },
			"can lack logouts": func(r *restoration) { r.plan.AcceptLossAfter.Seconds++ },
			"is unknown":       func(r *restoration) { r.plan.KeepApiTokens = []string{"typo"} },
		} {
			bad[want] = restorationOf(t, c)
			spoil(bad[want])
		}
		restartAllEmpty(c)
		for want, r := range bad {
			refused(r, want)
			if used, _ := raft.HasExistingState(m.Logs, m.Logs, m.Snapshots); used || len(m.Audit.Records()) > 0 {
				t.Fatalf("%s: the node is no longer empty", want)
			}
		}
		begun := time.Now()
		good.finish(t, m)
		if took := time.Since(begun); took < m.View().Settings().MaxStaleness {
			t.Errorf("founded after %v, while old leases can be in use", took)
		}
		good.plan.AcceptLossAfter = nil
		refused(good, "with these options")
	})
}

// hiding is a discovery that sees no peers until shown is closed.
type hiding struct {
	members.Discovery
	shown chan struct{}
}

func (h hiding) Peers() []string {
	select {
	case <-h.shown:
		return h.Discovery.Peers()
	default:
		return nil
	}
}

func TestAnOldClusterThatReturnsIsIgnoredAndEnds(t *testing.T) {
	in(t, func(t *testing.T) {
		shown := make(chan struct{})
		c := cluster.New(t, 1, cluster.Options{Config: func(cfg *node.Config) {
			cfg.Discovery = hiding{cfg.Discovery, shown}
		}})
		old, next := c.Leader(), c.Prepare()
		token := old.MustIssue(t, "alice", time.Hour)
		app := application(t, c)
		verifies(t, app, token, time.Second)
		r := restorationOf(t, c)
		r.plan.AcceptLossAfter = nil
		c.Kill(old)
		c.Start(next)
		id := r.finish(t, next)
		c.AwaitSettled()
		verifies(t, app, next.MustIssue(t, "bob", time.Hour), time.Second)

		c.Kill(next)
		c.Start(old)
		c.AwaitSettled()
		if res, err := app.Verify(t.Context(), &v1.VerifyRequest{Token: token}); !errors.Is(err, rpcclient.ErrUnavailable) {
			t.Errorf("the client went back to the old cluster: %v, %v", res, err)
		}

		c.Start(next)
		close(shown)
		if err := old.Ended(); err == nil || !strings.Contains(err.Error(), "replaced by cluster "+id) {
			t.Errorf("the old leader ended with %v", err)
		}
	})
}

// The old node has no snapshot, so after its restart only its log says which cluster it is from.
func TestAnOldNodeThatTheBackupDoesNotKnowIsRefused(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		first, r := c.Leader(), restorationOf(t, c)
		late := c.Add()
		c.AwaitSettled()
		c.Kill(late)
		c.Kill(first)
		c.Empty(first)
		c.Start(first)
		c.Start(late)
		if _, err := r.send(t, first, 100); err == nil || !strings.Contains(err.Error(), "stop all nodes") {
			t.Fatalf("beside a running old node: %v", err)
		}
		uuid, logs := late.UUID, late.Logs
		restartAllEmpty(c)
		id := r.finish(t, first)
		c.AwaitSettled()
		c.Kill(late)
		before := first.View().Members()
		c.Empty(late)
		late.UUID, late.Logs = uuid, logs
		c.Start(late)
		if err := late.Ended(); err == nil || !strings.Contains(err.Error(), "replaced by cluster "+id) {
			t.Errorf("the old node ended with %v", err)
		}
		if after := first.View().Members(); !slices.Equal(before, after) {
			t.Errorf("the members changed from %v to %v", before, after)
		}
	})
}
