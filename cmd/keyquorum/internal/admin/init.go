package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Init founds a cluster, empty or from a backup.
type Init struct {
	Wait time.Duration `percall:"" min:"0s" placeholder:"30s" help:"Wait up to this long for the nodes to start, join and become voters. Until they vote, losing the first node means losing the cluster."`

	IfAllEmpty bool `percall:"" help:"Found a cluster only if every node in --addr answers and has no data. Use it in scripts that may run more than once."`

	recoveryFlags
	SettingsArgs
	cli.Cluster
}

func (c *Init) Check() []string {
	faults := append(c.SettingsArgs.Check(), c.check()...)
	if c.From != "" && len(c.Settings) > 0 {
		faults = append(faults, `--from: restores the backup's settings: change them afterwards with "keyquorum settings"`)
	}
	if c.From != "" && c.IfAllEmpty {
		faults = append(faults, "--if-all-empty: cannot be used with --from: leave it out")
	}
	return faults
}

func (c *Init) Run(ctx context.Context, s *cli.Session) error {
	c.WarnOfReplaced(s)
	first, err := c.One(c.Addr[0], c.Cluster.Wait())
	if err != nil {
		return err
	}
	defer first.Close()
	if c.From != "" {
		if err := c.recoverAt(ctx, s, first, c.Wait); err != nil {
			return err
		}
		defer c.PrintConsequences(s) // after the verdict, which is about the nodes alone
	}
	waiting, stop := context.WithTimeout(ctx, c.Wait)
	defer stop()
	if c.From == "" {
		err = c.found(ctx, waiting, s, first)
	}
	if err != nil || c.Wait == 0 {
		return err
	}
	if err := AwaitNodes(ctx, waiting, &c.Cluster); err != nil {
		return err
	}
	state, err := first.Status(ctx)
	if err == nil && !s.JSON {
		rows := requestStatuses(ctx, &c.Cluster, state)
		verdict, _ := judge(state, rows)
		printSummary(s.Out, verdict, warningsOf(rows))
		printProblems(s.Out, rows)
	}
	return err
}

// found founds an empty cluster, and prints the result.
func (c *Init) found(ctx, waiting context.Context, s *cli.Session, first *rpcclient.Client) error {
	res, err := cli.Persist(waiting, func() (*v1.InitResponse, error) {
		if c.IfAllEmpty {
			if res, err := c.existingCluster(ctx); res != nil || err != nil {
				return res, err
			}
		}
		return first.Init(ctx, &v1.InitRequest{Settings: &c.Given})
	})
	if res.GetAlreadyFounded() && len(c.Settings) > 0 {
		s.Warnf(`%s: has no effect on an existing cluster: see "keyquorum settings"`, strings.Join(c.Settings, " "))
	}
	return s.Answer(res, err, func(out *cli.Printer) { PrintFounded(out, res) })
}

// PrintFounded says whether a node has founded a cluster, or was in one already.
func PrintFounded(out *cli.Printer, res *v1.InitResponse) {
	if res.GetAlreadyFounded() {
		out.Printf("The node is in cluster %s already.\n", res.GetClusterId())
	} else {
		out.Printf("Founded cluster %s.\n", res.GetClusterId())
	}
}

// existingCluster returns the cluster that one of the nodes is in, or nil if all are empty. The first node cannot tell
// that alone: it may have lost its disk, and not have discovered the others yet.
func (c *Init) existingCluster(ctx context.Context) (*v1.InitResponse, error) {
	var doubt error
	for i, address := range c.Addr {
		res, err := statusAt(ctx, &c.Cluster, address)
		switch {
		case res.GetClusterId() != "":
			return &v1.InitResponse{ClusterId: res.GetClusterId(), AlreadyFounded: true}, nil
		case err != nil:
			if e, ok := errors.AsType[*rpcclient.Error](err); ok {
				e.Message += "; nothing was founded, as this node may have a cluster: start it, or see its log"
			}
			doubt = err
		case i > 0 && (res.GetAwaitedVoters() > 0 || res.GetTerm() > 0): // Init judges the first node's data
			doubt = fmt.Errorf("%w: nothing was founded, as the node at %s has data of a cluster: "+
				"start its other members, or recover it from a backup", cli.ErrNotReady, address)
		}
	}
	return nil, doubt
}

func statusAt(ctx context.Context, c *cli.Cluster, address string) (*v1.StatusResponse, error) {
	node, err := c.One(address, c.Wait())
	if err != nil {
		return nil, err
	}
	defer node.Close()
	return node.Status(ctx)
}

// AwaitNodes waits until each node in --addr is ready, and all nodes that it knows have joined, and vote if they should.
func AwaitNodes(ctx, waiting context.Context, c *cli.Cluster) error {
	for _, address := range c.Addr {
		if _, err := cli.Persist(waiting, func() (*v1.StatusResponse, error) {
			res, err := statusAt(ctx, c, address)
			if missing := Unfinished(res); err == nil && len(missing) > 0 {
				err = fmt.Errorf("%w: %s must still join and vote", cli.ErrNotReady, cli.Both(missing))
			} else if err == nil && !res.GetReady() {
				err = fmt.Errorf("%w: %s", cli.ErrNotReady, res.GetNotReadyBecause())
			}
			return res, err
		}); err != nil {
			return fmt.Errorf("the cluster is founded, but the node at %s is not ready: start it, or see its log: %w", address, err)
		}
	}
	return nil
}

// Unfinished returns the nodes that have not yet joined or do not yet vote.
func Unfinished(res *v1.StatusResponse) (missing []string) {
	for _, m := range res.GetMembers() {
		if m.GetJoining() {
			missing = append(missing, m.GetName())
		}
	}
	return append(missing, res.GetNewcomers()...)
}
