package provision

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/gcpolicy"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Start combines setup, serve and init for one node. Each step can be repeated after a crash.
type Start struct {
	Dir string `arg:"" help:"The folder for keys, settings and data. On the first run it must be new or empty."`
	admin.SettingsArgs

	Host     []string `percall:"" placeholder:"HOST" help:"The names and addresses at which other machines reach this one; the node then listens on all interfaces. Default: as in the last run, or else 127.0.0.1."`
	Port     string   `percall:"" nonempty:"" placeholder:"7400" help:"The port for requests. Raft, gossip and probes use the next three. Default: as in the last run, or else 7400."`
	LogLevel string   `oneof:"debug,info,warn,error" placeholder:"info" help:"What to log: debug (all), info, warn or error."`
	AppFlags
	cli.Format

	port int // 0 without --port
	log  *slog.Logger
}

// startActor is the actor in the audit records of what start does.
const startActor = "start"

// CreatesSettings is part of cli.SettingsCreator.
func (*Start) CreatesSettings() {}

func (c *Start) Check() []string {
	faults := append(c.SettingsArgs.Check(), c.AppFlags.check()...)
	if c.Dir == "" {
		faults = append(faults, "DIR: must not be empty")
	}
	for i, host := range c.Host {
		c.Host[i] = cli.BareHost(host)
		if err := certs.CheckHost(c.Host[i]); err != nil {
			faults = append(faults, "--host: "+err.Error())
		}
	}
	if c.Port != "" {
		var err error
		if c.port, err = parseFirstPort(c.Port); err != nil {
			faults = append(faults, "--port: "+err.Error())
		}
	}
	return faults
}

func (c *Start) Run(ctx context.Context, s *cli.Session) (err error) {
	c.WarnOfReplaced(s)
	if !c.AppAPI {
		s.Ignored("with the value false: use --no-app-api", "app-api")
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil {
		return err
	}
	if _, err := quoteVariable(c.Dir); err != nil {
		return cli.Usagef("DIR: %v: name another folder", err)
	}
	return explainDenied(c.Dir, c.run(ctx, s))
}

func (c *Start) run(ctx context.Context, s *cli.Session) error {
	dir, err := lockStartDir(c.Dir)
	if err != nil {
		return err
	}
	defer dir.lock.Close()
	for _, path := range dir.closeSecrets() {
		s.Warnf("%s was open to this process's group, as after Kubernetes' fsGroup: its mode was corrected", path)
	}
	if len(c.Host) > 0 && isLoopbackHost(c.Host[0]) && dir.spansMachines() {
		s.Warnf("--host %s: ignored, as the other nodes could not reach this one there: remove the flag", c.Host[0])
		c.Host = nil
	}
	if err := dir.prepare(ctx, c.Host, c.port); err != nil {
		return err
	}
	serve, err := c.readSettings(s, dir.in(firstNode, serveSettings))
	if err != nil {
		return err
	}
	c.log = serve.Logger(s.Err)
	defer gcpolicy.Start(c.log)()
	if dir.established() {
		dir.markMachine(c.log)
	}
	dir.renew(c.log) // also if the data is lost: the recovery needs valid certificates
	if err := dir.checkIntact(serve); err != nil {
		return err
	}
	err = dir.openApp(ctx, c.AppFlags)
	defer func() {
		if !errors.Is(err, node.ErrStuck) { // after which the process must end at once
			dir.app.Close()
		}
	}()
	if err != nil {
		return err
	}
	if dir.app == nil {
		s.Ignored("without --app-api", "grace")
	}
	m, err := serve.Open(ctx, s, c.log)
	if err != nil {
		return dir.explainListen(err)
	}
	return run.Beside(rpc.WithOrigin(ctx, fsm.Origin{Actor: startActor}),
		run.StopAfter(dir.app.Close, func(ctx context.Context) error { return run.Server(ctx, s, m, c.log, dir.reloadApp) }),
		func(ctx context.Context) error { return dir.keepRenewing(ctx, c.log) },
		func(ctx context.Context) error { return c.bootstrap(ctx, s, dir, m) })
}

// EndsWithTerminal is part of cli.Service.
func (*Start) EndsWithTerminal() bool { return false }

// readSettings reads the node's settings file. It ignores the environment, which often has a client's credentials.
func (c *Start) readSettings(s *cli.Session, path string) (*run.Serve, error) {
	args := []string{"serve", "--config", path}
	if c.JSON {
		args = append(args, "--json")
	}
	if c.LogLevel != "" {
		args = append(args, "--log-level", c.LogLevel)
	}
	quiet := []string{"TLS_CA", "TLS_CERT", "TLS_KEY"}
	command, err := s.ParseAnother(func(name string) (string, bool) {
		setting := strings.TrimPrefix(name, "KEYQUORUM_")
		if value, _ := s.Env(name); value != "" && setting != "JSON" && !slices.Contains(quiet, setting) {
			s.Warnf("%s: ignored: start reads the node's settings from %s", name, path)
			quiet = append(quiet, setting)
		}
		return "", false
	}, args...)
	serve, _ := command.(*run.Serve) // nil after an error
	return serve, err
}

// bootstrap founds the cluster on the first run, provides the application's credential, and reports readiness.
func (c *Start) bootstrap(ctx context.Context, s *cli.Session, dir *startDir, m *server.Server) error {
	lost := dir.checkAddress(ctx, m.RPCAddress, c.log) // first, as a node that the others cannot reach may never be ready
	if err := dir.carryOutRecovery(ctx, m, c.log); err != nil {
		return err
	}
	first, founded := !dir.established() && !dir.grown(), false
	if first {
		if c.Given.WantedVoters == nil {
			c.Given.WantedVoters = new(uint32(1))
		}
		res, err := m.Services.Cluster.Init(ctx, &v1.InitRequest{Settings: &c.Given})
		if err != nil {
			return fmt.Errorf("found the cluster: %w", err)
		}
		founded = !res.GetAlreadyFounded()
	}
	if !founded && len(c.Settings) > 0 {
		c.log.Warn(`settings have no effect on an existing cluster: use "keyquorum settings"`, "ignored", c.Settings)
	}
	if err := run.AwaitReady(ctx, m.Node); err != nil {
		return err
	}
	dir.markMachine(c.log)
	cluster := m.View().ClusterID()
	err := dir.provideCredential(ctx, m.Node)
	if err == nil {
		err = dir.recordCluster(cluster)
	}
	if appErr := dir.serveApp(ctx, c.AppFlags, c.log); appErr != nil {
		dir.app.Close() // so that its callers do not wait
		err = errors.Join(err, appErr)
	}
	if err != nil && first {
		return err
	} else if err != nil { // other callers still need the node
		c.log.Warn("the node is ready, but its folder needs attention", "error", err)
	}
	answer := startAnswer{
		ClusterID: cluster, Addr: m.RPCAddress, Dir: c.Dir, AddrLost: lost,
		Env: dir.in(appEnvFile), Config: dir.in(operatorFolder, clientFile),
	}
	return s.Answer(answer, nil, answer.print)
}

type startAnswer struct {
	ClusterID string `json:"clusterId"`
	Addr      string `json:"addr"`
	Dir       string `json:"dir"`
	Env       string `json:"env"`
	Config    string `json:"config"`
	// AddrLost means that Addr was one of this machine's addresses, and no longer is.
	AddrLost bool `json:"addrLost,omitempty"`
}

// print writes only once, so that a reader may close the pipe after the first line.
func (a startAnswer) print(out *cli.Printer) {
	if a.AddrLost {
		out.Printf("Keyquorum runs in cluster %s, but this machine no longer has the address %s.\n"+
			"Restart it with --host and a name or address that the machine has. That also updates %s.\n", a.ClusterID, a.Addr, a.Env)
		return
	}
	env, _ := quoteVariable(a.Env) // Run has checked the folder's name
	config, _ := quoteVariable(a.Config)
	out.Printf(`Keyquorum is ready at %[1]s, in cluster %[2]s.

Give your application the variables in %[3]s. To try them in a shell:
  (set -a; . %[3]s; %[4]s issue ada)
To manage the cluster:
  %[4]s status --config %[5]s

Keep %[6]s secret: it has the keyring and the CA's key.
To back it up, see docs/operating/backup.md.
`, a.Addr, a.ClusterID, env, cli.Invoked(), config, a.Dir)
}
