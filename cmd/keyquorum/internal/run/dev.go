package run

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/console"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server/memnode"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Dev runs one node in memory.
type Dev struct {
	cli.Format

	Listen    string `form:"hostport" default:"127.0.0.1:7400" placeholder:"HOST:PORT" help:"The loopback address to listen at. Port 0 picks a free port."`
	AppListen string `percall:"" placeholder:"ADDRESS" help:"The loopback address of the application API, or unix:PATH. Default: port 7404 beside a node at 7400, or else a free port."`
	gateway.BindFlag
	gateway.GraceFlag
}

func (c *Dev) Check() []string { return append(gateway.CheckAppListen(c.AppListen), c.CheckGrace()...) }

// openApp listens for the application API. The default never fails because of a busy port.
func (c *Dev) openApp(ctx context.Context) (*gateway.Embedded, error) {
	if c.AppListen == "" && strings.HasSuffix(c.Listen, ":7400") {
		if app, err := gateway.Embed(ctx, "127.0.0.1:7404"); err == nil {
			return app, nil
		}
	}
	return gateway.Embed(ctx, cmp.Or(c.AppListen, "127.0.0.1:0"))
}

// devTiming is short, as there are no other voters to wait for.
var devTiming = timing.Timing{Heartbeat: 20 * time.Millisecond, Lease: 10 * time.Millisecond, Drain: 2 * time.Second}

func (c *Dev) Run(ctx context.Context, s *cli.Session) error {
	if !cli.IsLoopback(c.Listen) {
		return cli.Usagef("--listen: other machines can reach %s, and there is no access control: "+
			"use a loopback address such as 127.0.0.1:7400", c.Listen)
	}
	secret, _ := s.Env(gateway.AppSecretVariable) // so that an application's variables survive a restart
	secret = cmp.Or(secret, rand.Text())
	if err := gateway.CheckAppSecret([]byte(secret)); err != nil {
		return cli.Usagef("%s: %v", gateway.AppSecretVariable, err)
	}
	keyring, err := seal.NewKeyring()
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("listen: %w (for any free port: --listen 127.0.0.1:0)", err)
	}
	app, err := c.openApp(ctx)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer app.Close()
	n, err := memnode.New("dev").Open(node.Config{RPCListener: listener, Version: s.Version, Keyring: keyring, Timing: devTiming})
	if err != nil {
		return err
	}
	return Beside(ctx, StopAfter(app.Close, n.Run),
		func(ctx context.Context) error {
			return c.foundAndShow(ctx, s, n, "http://"+listener.Addr().String(), app, secret)
		},
		func(ctx context.Context) error {
			s.KeepReloading(ctx, s.Logger(), func(context.Context) cli.Reloaded { return nil }) // it has no files
			return nil
		})
}

// EndsWithTerminal is part of cli.Service.
func (*Dev) EndsWithTerminal() bool { return true }

// foundAndShow founds a cluster of one node, starts app, prints the greeting, and serves the console until ctx ends.
func (c *Dev) foundAndShow(ctx context.Context, s *cli.Session, n *node.Node, url string, app *gateway.Embedded, secret string) error {
	single := &v1.InitRequest{Settings: &v1.Settings{WantedVoters: new(uint32(1))}}
	if _, err := n.Services.Cluster.Init(rpc.WithOrigin(ctx, fsm.Origin{Actor: "dev"}), single); err != nil {
		return fmt.Errorf("found the cluster of one: %w", err)
	}
	if err := AwaitReady(ctx, n); err != nil {
		return err
	}
	cfg := client.Config{Addrs: []string{url}, Grace: c.Grace, BindSessions: c.BindSessions}
	if err := app.Serve(ctx, cfg, []byte(secret), s.Logger()); err != nil {
		return err
	}
	own := cli.Connection{Addr: []string{url}, Timeout: time.Minute} // there is no other node to ask instead
	page, err := console.Listen("127.0.0.1:0", &cli.Cluster{Connection: own})
	if err != nil {
		return fmt.Errorf("listen for the console: %w", err)
	}
	answer := map[string]string{"url": url, "console": page.Link(), "appUrl": app.URL, "appSecret": secret}
	_ = s.Answer(answer, nil, func(out *cli.Printer) { greet(out, url, page.Link(), app.URL, secret) }) // s.Out remembers the error
	return page.Run(ctx)
}

// greet prints the node's URL, alone on the first line for scripts, and what to try. It writes only once, so that nothing fails if the
// reader closes the pipe after the first line, as head does.
func greet(out *cli.Printer, url, link, appURL, secret string) {
	out.Printf(`%s

A Keyquorum node in memory, for trying things out. Every program on this machine can use it.
Issue a token:

  curl -s %[1]s/keyquorum.v1.TokenService/Issue -H 'Content-Type: application/json' -d '{"user": "ada"}'

or: keyquorum issue ada --addr %[1]s

For the Python and JavaScript packages:

  export KEYQUORUM_APP_URL=%[3]s KEYQUORUM_APP_SECRET=%[4]s

See it in the console: %[2]s
Stop it with Ctrl-C.
`, url, link, shellWord(appURL), shellWord(secret))
}

var plainWord = regexp.MustCompile(`^[\w/.:-]+$`)

func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
