package provision

import (
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Restore brings back a cluster's folder from an archive, and recovers a cluster of one node.
type Restore struct {
	File string `arg:"" help:"The archive from \"keyquorum backup create DIR\", or - for standard input."`
	Dir  string `arg:"" help:"The cluster's folder. It must be new or empty, or be this cluster's without a node's data. Files that it has are kept."`

	admin.Recovery
	RevokeAllAPITokens bool `percall:"" name:"revoke-all-api-tokens" help:"Keep no API token, which locks their applications out."`
	Start              bool `percall:"" help:"Start the node's unit. After a recovery, wait until the node is ready."`
}

// recoveryTime is how long a recovery may take. It waits for the old cluster's leases to expire.
const recoveryTime = 5 * time.Minute

// CreatesSettings is part of cli.SettingsCreator. KEYQUORUM_CONFIG usually names one of the lost files.
func (*Restore) CreatesSettings() {}

func (c *Restore) recovers() bool { return c.Chosen() || c.RevokeAllAPITokens }

func (c *Restore) Check() (faults []string) {
	if c.Dir == "" {
		faults = append(faults, "DIR: must not be empty")
	}
	if c.RevokeAllAPITokens && (c.KeepAllAPITokens || len(c.KeepAPIToken) > 0) {
		faults = append(faults, "--revoke-all-api-tokens: cannot be used with a flag that keeps API tokens: leave one out")
	}
	if c.recovers() {
		faults = append(faults, c.Faults()...)
	}
	return faults
}

func (c *Restore) Run(ctx context.Context, s *cli.Session) (err error) {
	if c.Dir, err = filepath.Abs(c.Dir); err != nil {
		return err
	}
	b, err := admin.OpenBackup(ctx, s, c.File)
	if err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	defer b.Close()
	if b.Files[path.Join(operatorFolder, clientFile)] == nil {
		return fmt.Errorf(`%s has no cluster's folder: recover from it with "keyquorum init --from", `+
			"as docs/runbooks/recover-cluster.md shows", c.File)
	}
	d := &startDir{Setup: Setup{Dir: c.Dir, IfMissing: true}}
	files, err := d.checkRestorable(b.Files)
	if err != nil {
		return err
	}
	maps.Copy(files, b.Files)
	nodes, started := 0, files[startFile] != nil
	for name := range files {
		if path.Base(name) == serveSettings {
			nodes++
		}
	}
	plan, err := c.plan(s, b, nodes, started)
	if err != nil {
		return err
	}
	if err := d.restore(ctx, b, plan, started); err != nil {
		return err
	}
	s.Out.Printf("Restored the folder %s.\n", c.Dir)
	if nodes == 1 {
		s.Out.Paragraph("It has a single node. If nodes were added after this backup, a recovery founds a second cluster " +
			"beside them: in that case stop this node, and follow docs/runbooks/disk-lost.md.")
	}
	if c.Start && started && isSingleUnitFolder(c.Dir) {
		err = startUnit(ctx, singleUnit)
	} else if c.Start && started {
		s.Warnf("--start: has no effect, as the unit %s runs the folder %s", singleUnit, nodeData)
		c.Start = false
	}
	if err != nil {
		return err
	}
	if plan == nil {
		s.Out.Paragraph("Nothing was recovered. %s", c.nextStep(nodes))
		return nil
	}
	return c.finish(ctx, s, d, b, plan)
}

// nextStep is for a restore of only the folder.
func (c *Restore) nextStep(nodes int) string {
	if nodes == 1 {
		return "To recover a single node, continue with docs/runbooks/restore-single-node.md."
	}
	return fmt.Sprintf(`If the cluster still runs, start a lost node with "%s push %s NAME --empty --start" `+
		"(docs/runbooks/disk-lost.md). If it is lost, continue with docs/runbooks/recover-cluster.md.", cli.Program, c.Dir)
}

// checkNotGrown refuses to recover a single node in the unit's folder, if that has had more nodes.
func (c *Restore) checkNotGrown() error {
	mark, _ := plainfile.Read(unitMark(), cli.MaxInput, nil) // a new machine has none
	if addr := variable(mark, grownMark); addr != "" && (c.Dir == packaged(nodeData) || isSingleUnitFolder(c.Dir)) {
		return fmt.Errorf("the archive has one node, but this machine's cluster has grown to %s, and a recovery would found a second one: "+
			"leave out the flags, and follow docs/runbooks/disk-lost.md. If all those nodes are gone for good, delete %s", cli.Clean(addr), unitMark())
	}
	return nil
}

// plan returns the recovery that the flags ask for; nil if they ask only for the folder.
func (c *Restore) plan(s *cli.Session, b *admin.CheckedBackup, nodes int, started bool) (*v1.RecoveryPlan, error) {
	switch {
	case nodes > 1 && (c.recovers() || c.Start && !started):
		return nil, cli.Usagef("the cluster has %d nodes, so restore can only bring back its folder: leave out the flags, "+
			"and then follow docs/runbooks/recover-cluster.md", nodes)
	case !started && c.recovers() != c.Start:
		return nil, cli.Usagef("the node runs on its own machine: to recover it, give both --old-cluster-is-off and --start")
	case !c.recovers() && c.Start && nodes == 1:
		return nil, cli.Usagef("--old-cluster-is-off: is required with --start, as the node cannot start without a recovery")
	case !c.recovers():
		return nil, nil
	}
	if err := c.checkNotGrown(); err != nil {
		return nil, err
	}
	plan, err := c.Plan(b)
	if err != nil {
		return nil, err
	}
	if lost := c.Revoked(); len(lost) > 0 && len(c.KeepAPIToken) == 0 && !c.RevokeAllAPITokens {
		return nil, cli.Usagef("a recovery would lock out the applications with these API tokens: %s. "+
			"Choose with --keep-all-api-tokens, --keep-api-token NAME or --revoke-all-api-tokens", cli.Both(lost))
	}
	c.WarnOfLockout(s)
	return plan, nil
}

// finish says the next step, or with --start sees the recovery through.
func (c *Restore) finish(ctx context.Context, s *cli.Session, d *startDir, b *admin.CheckedBackup, plan *v1.RecoveryPlan) error {
	if !c.Start {
		start := cli.Invoked() + " start " + c.Dir
		if isSingleUnitFolder(c.Dir) {
			start = "systemctl enable --now " + singleUnit
		}
		s.Out.Printf("The node's next start recovers the cluster. Start it now:\n  %s\n", start)
		c.PrintConsequences(s)
		return nil
	}
	waiting, stop := context.WithTimeout(ctx, recoveryTime)
	defer stop()
	var err error
	if exists(d.in(startFile)) {
		err = d.awaitRecovery(waiting, s)
	} else {
		err = d.pushAndStart(ctx, s)
	}
	if err != nil {
		return err
	}
	// Only now, as the node may have renewed the operator's certificate.
	command, err := s.ParseAnother(admin.NoEnv, "status", "--config", d.in(operatorFolder, clientFile))
	if err != nil {
		return err
	}
	cluster := &command.(*admin.Status).Cluster
	defer cluster.Client.Close()
	// If start has recovered the cluster, the node only confirms that it was from this plan.
	p := cli.StartProgress(s, "Waiting for the node")
	res, err := admin.Recover(ctx, p, cluster.Client, b.Content, plan, time.Minute)
	p.Stop()
	if err != nil {
		return err
	}
	admin.PrintRecovered(s.Out, res)
	defer c.PrintConsequences(s)
	return admin.AwaitNodes(ctx, waiting, cluster)
}

func (d *startDir) pushAndStart(ctx context.Context, s *cli.Session) error {
	push, err := s.ParseAnother(admin.NoEnv, "push", d.Dir, "--start")
	if err != nil {
		return err
	}
	return push.Run(ctx, s)
}
