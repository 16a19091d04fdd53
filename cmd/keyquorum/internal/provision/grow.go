package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/node/members"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Grow adds nodes to a running cluster. Each step can be repeated after a failure.
type Grow struct {
	Dir  string        `arg:"" help:"The cluster's folder, from start or setup."`
	Node []string      `sep:"none" percall:"" placeholder:"NAME=HOST,..." help:"A new node's name, and the host names and addresses at which it can be reached. Other nodes and ssh use the first of them. Repeat the flag for each node. Naming n1 gives the node of start a new host."`
	Wait time.Duration `percall:"" min:"1s" placeholder:"5m" help:"How long to wait for the restart of n1, and for the new nodes to join. Default: 5m."`
	Remote
	cli.Format

	folder Setup
}

func (c *Grow) Check() []string {
	c.folder = Setup{Dir: c.Dir, Node: c.Node, IfMissing: true}
	faults := c.folder.Check()
	if len(c.Node) == 0 {
		faults = append(faults, "--node: is required, as in --node n2=n2.internal")
	}
	c.Wait = cmp.Or(c.Wait, 5*time.Minute)
	return faults
}

func (c *Grow) Run(ctx context.Context, s *cli.Session) (err error) {
	if c.folder.Dir, err = filepath.Abs(c.Dir); err != nil {
		return err
	}
	c.Dir = c.folder.Dir
	return explainDenied(c.Dir, c.run(ctx, s))
}

func (c *Grow) run(ctx context.Context, s *cli.Session) error {
	progress := s
	if s.JSON {
		progress = muted(s)
	}
	state, err := readStartState(c.folder.in(startFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	named := c.folder.nodes()
	others := slices.DeleteFunc(c.folder.currentNodes(), func(n setupNode) bool { return slices.ContainsFunc(named, n.sameName) })
	first := slices.IndexFunc(named, func(n setupNode) bool { return err == nil && n.name == firstNode })
	remote := slices.Clone(named)
	if first >= 0 {
		remote = slices.Delete(remote, first, first+1)
	}
	if err := errors.Join(c.checkReach(named, others), c.checkFolder(ctx, remote)); err != nil {
		return err
	}
	if first >= 0 {
		if err := c.readdress(ctx, s, progress.Out, state, named[first]); err != nil {
			return err
		}
	}
	if err := c.checkReady(ctx, s); err != nil {
		return fmt.Errorf(`no node was added, as the cluster must work first: %w: see "keyquorum status"`, err)
	}
	if err := c.deliver(ctx, progress, remote, others); err != nil {
		return err
	}
	return c.admit(ctx, s, progress.Out, named)
}

func (n setupNode) sameName(other setupNode) bool { return n.name == other.name }

// checkReach refuses hosts at which the nodes could not reach each other.
func (c *Grow) checkReach(named, others []setupNode) error {
	all := slices.Concat(named, others)
	for _, n := range named {
		for _, other := range all {
			switch {
			case n.sameName(other):
			case strings.EqualFold(n.hosts[0], other.hosts[0]):
				return cli.Usagef("--node: %s and %s both have the host %s: give each node its own machine", n.name, other.name, n.hosts[0])
			case isLoopbackHost(other.hosts[0]) == isLoopbackHost(n.hosts[0]):
			case other.name == firstNode && isLoopbackHost(other.hosts[0]) && exists(c.folder.in(startFile)):
				return cli.Usagef("--node: other machines cannot reach %s at %s: name this machine with --node %[1]s=HOST", firstNode, other.hosts[0])
			default:
				return cli.Usagef("--node: %s at %s and %s at %s cannot reach each other: a cluster on several machines has no loopback addresses",
					n.name, n.hosts[0], other.name, other.hosts[0])
			}
		}
	}
	return nil
}

// checkFolder finds what would keep the nodes' folders from being created, before a node is restarted for them.
func (c *Grow) checkFolder(ctx context.Context, nodes []setupNode) error {
	if _, err := readSettingsFile(c.folder.in(operatorFolder, clientFile)); err != nil {
		return fmt.Errorf(`%w: name the folder that "keyquorum start" or "keyquorum setup" has created`, err)
	}
	if _, err := certs.OpenCA(c.folder.in(rootFolder), nil); err != nil && exists(c.folder.in(rootFolder, certs.CAKeyFile)) {
		return fmt.Errorf("new nodes need certificates: %w", err)
	} else if err != nil {
		return fmt.Errorf("new nodes need certificates: %w: put the folder %s back", err, rootFolder)
	}
	if keyring := c.folder.in(rootFolder, keyringFile); !exists(keyring) { // setup would create another
		return fmt.Errorf("new nodes need the cluster's keyring: copy it to %s, from a node or the secret manager", keyring)
	}
	return c.folder.checkFolders(ctx, nodes)
}

// readdress gives the node of start other hosts, unless it has them. The node changes its files itself at its next
// start, also in release 0.1.0, so they never differ from those that it runs with.
func (c *Grow) readdress(ctx context.Context, s *cli.Session, out *cli.Printer, state startState, n setupNode) error {
	host := n.hosts[0]
	if state.Pending == nil && state.Hosts[0] == host && c.folder.checkHosts(n) == nil {
		return nil
	}
	if _, err := net.DefaultResolver.LookupHost(ctx, host); err != nil {
		return fmt.Errorf("--node %s: %w: name a host that this machine and the others can look up", firstNode, err)
	}
	state.Pending = &startAddress{Hosts: n.hosts, Port: state.Port}
	if err := (&startDir{Setup: c.folder}).save(state); err != nil {
		return err
	}
	if isSingleUnitFolder(c.Dir) && unitIsActive(ctx, singleUnit) {
		out.Printf("Restarting %s at %s.\n", firstNode, host)
		if err := systemctl(ctx, "restart", singleUnit); err != nil {
			return err
		}
	} else {
		s.Warnf(`%s needs a restart to move to %s: stop it, and run "%s start %s" without --host. Waiting for that`,
			firstNode, host, cli.Invoked(), c.Dir)
	}
	// The files prove nothing until the node answers, as a --host flag is applied after the pending change.
	if err := await(ctx, c.Wait, func() (err error) {
		if state, err = readStartState(c.folder.in(startFile)); err != nil {
			return err
		} else if state.Pending != nil {
			return errors.New("it has not been restarted")
		}
		return c.checkReady(ctx, s)
	}); err != nil {
		return fmt.Errorf("%s does not run at %s: %w. Check the host and the node's log, and run this again", firstNode, host, err)
	}
	state, err := readStartState(c.folder.in(startFile))
	if err == nil && !slices.Equal(state.Hosts, n.hosts) {
		err = fmt.Errorf("%s is back at %s, because it is started with --host: remove that flag (with the unit %s, "+
			"from /etc/default/keyquorum), and run this again", firstNode, state.Hosts[0], singleUnit)
	}
	return err
}

// deliver creates the new nodes' folders, and starts the nodes. All gateways learn their addresses.
func (c *Grow) deliver(ctx context.Context, s *cli.Session, nodes, others []setupNode) error {
	setup := c.folder
	setup.Node = slices.Clone(c.Node)
	for _, n := range others {
		setup.Node = append(setup.Node, n.name+"="+n.hosts[0])
	}
	if err := setup.Run(ctx, muted(s)); err != nil {
		return err
	}
	push := func(p Push, nodes []setupNode) error {
		for _, n := range nodes {
			p.Names = append(p.Names, n.name)
		}
		if len(p.Names) == 0 { // which would mean all nodes
			return nil
		}
		p.Dir, p.Remote = c.Dir, c.Remote
		_, err := p.deliver(ctx, s)
		return err
	}
	// A removed node cannot join with its data.
	returning := slices.DeleteFunc(slices.Clone(nodes), func(n setupNode) bool { return !c.folder.removed(n.name) })
	if err := push(Push{Start: true, Empty: true}, returning); err != nil {
		return err
	}
	if err := push(Push{Start: true}, nodes); err != nil {
		return err
	}
	// The earlier nodes' machines, and those with only a gateway, need not be up for the cluster to grow.
	earlier := slices.DeleteFunc(c.folder.currentNodes(), func(n setupNode) bool { return slices.ContainsFunc(nodes, n.sameName) })
	gateways, err := new(Push).gatewayHosts(&c.folder)
	if err == nil {
		err = push(Push{Gateway: gateways}, earlier)
	}
	if err != nil {
		s.Warnf("some gateways may not know the new nodes: %v", err)
	}
	return nil
}

// muted returns a session that prints only warnings.
func muted(s *cli.Session) *cli.Session {
	return &cli.Session{Out: cli.NewPrinter(io.Discard, s.Env), Err: s.Err, Env: s.Env}
}

// admit lets the nodes vote, waits until they do, and prints the cluster's status.
func (c *Grow) admit(ctx context.Context, s *cli.Session, out *cli.Printer, nodes []setupNode) error {
	status, err := c.status(s)
	if err != nil {
		return err
	}
	defer status.Client.Close()
	out.Printf("Waiting for the nodes to join.\n")
	if err := await(ctx, c.Wait, func() error {
		res, err := status.Client.Status(ctx)
		if err != nil {
			return err
		}
		if res.GetWantedVoters() == 1 && len(res.GetMembers()) > 1 {
			wanted := uint32(fsm.DefaultSettings().WantedVoters)
			if _, err := status.Client.UpdateSettings(ctx, &v1.UpdateSettingsRequest{Settings: &v1.Settings{WantedVoters: &wanted}}); err != nil {
				return fmt.Errorf("raise wanted-voters: %w", err)
			}
			out.Printf("Up to %d nodes may now vote: wanted-voters was 1.\n", wanted)
			res.WantedVoters = wanted
		}
		return checkJoined(res, nodes)
	}); err != nil {
		return fmt.Errorf("%w. Check the nodes' logs, and that they can reach each other's ports "+
			"(docs/operating/requirements.md#ports). If a log says that the node was removed, stop it, and run "+
			"\"%s push %s NAME --empty --start\". Then run this again", err, cli.Program, c.Dir)
	}
	// A new member needs a moment to learn the time. What is wrong after that is shown below.
	const settle = 10 * time.Second
	_ = await(ctx, min(c.Wait, settle), func() error { return status.Run(ctx, muted(s)) })
	out.Printf("\n")
	err = status.Run(ctx, s)
	out.Printf("\nWhat is left to do:\n")
	for _, path := range slices.Concat(c.folder.find(appEnvFile), c.folder.find("*/"+clientFile)) {
		if path != c.folder.in(operatorFolder, clientFile) {
			out.Printf("- Restart the applications that read %s, which now lists all nodes. Update its copies.\n", path)
		}
	}
	out.Printf("- Back up the folder: %s backup create %s --output cluster.tar.gz\n", cli.Invoked(), c.Dir)
	return err
}

// checkJoined returns an error until the nodes are members at their hosts, and as many members vote as may.
func checkJoined(res *v1.StatusResponse, nodes []setupNode) error {
	for _, n := range nodes {
		if !slices.ContainsFunc(res.GetMembers(), func(m *v1.Member) bool {
			host, _, _ := net.SplitHostPort(m.GetRpcAddress())
			return m.GetName() == n.name && strings.EqualFold(host, n.hosts[0]) && !m.GetJoining()
		}) {
			return fmt.Errorf("%s has not joined at %s", n.name, n.hosts[0])
		}
	}
	roles := map[string]int{}
	for _, m := range res.GetMembers() {
		roles[admin.RoleName(m, "")]++
	}
	if want := members.Target(roles["voter"], roles["standby"], int(res.GetWantedVoters())); roles["voter"] < want {
		return fmt.Errorf("only %d of %d nodes vote", roles["voter"], want)
	}
	return nil
}

// status returns that command, for the folder's operator. The caller closes its client.
func (c *Grow) status(s *cli.Session) (*admin.Status, error) {
	command, err := s.ParseAnother(admin.NoEnv, "status", "--config", c.folder.in(operatorFolder, clientFile))
	status, _ := command.(*admin.Status) // nil after an error
	return status, err
}

// checkReady asks the first node that answers at the addresses that the folder has now.
func (c *Grow) checkReady(ctx context.Context, s *cli.Session) error {
	status, err := c.status(s)
	if err != nil {
		return err
	}
	defer status.Client.Close()
	res, err := status.Client.Status(ctx)
	if err == nil && !res.GetReady() {
		err = fmt.Errorf("%s is not ready: %s", res.GetNode().GetName(), res.GetNotReadyBecause())
	}
	return err
}

// await repeats try until it succeeds, or returns its last error.
func await(ctx context.Context, limit time.Duration, try func() error) error {
	for end := time.Now().Add(limit); ; {
		if err := try(); err == nil || time.Now().After(end) || !pace.Sleep(ctx, 250*time.Millisecond) {
			return err
		}
	}
}
