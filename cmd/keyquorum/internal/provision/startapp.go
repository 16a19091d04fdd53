package provision

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

const (
	appSocketFile = "app.sock"
	// maxSocketPath is the length in bytes that every system allows.
	maxSocketPath = 100
	// appPort follows the node's ports.
	appPort = probePort + 1
)

// AppFlags choose whether start serves the application API. start.json remembers the choice.
type AppFlags struct {
	AppAPI    bool   `name:"app-api" percall:"" help:"Also serve the application API, which the packages for Python and JavaScript use, and add its variables to app.env. Default: as in the last run, or else off."`
	AppListen string `percall:"" nonempty:"" placeholder:"ADDRESS" help:"Turn on --app-api, at this loopback address or unix:PATH. Default: as in the last run, or else unix:DIR/app.sock."`
	NoAppAPI  bool   `name:"no-app-api" percall:"" help:"Stop serving the application API, and remove its variables from app.env."`
	// These are not remembered, so that they never apply unless the command or its environment says so.
	gateway.BindFlag
	gateway.GraceFlag
}

func (f *AppFlags) check() []string {
	faults := append(gateway.CheckAppListen(f.AppListen), f.CheckGrace()...)
	if f.AppAPI = f.AppAPI || f.AppListen != ""; f.AppAPI && f.NoAppAPI {
		faults = append(faults, "--no-app-api: cannot be used together with --app-api or --app-listen")
	}
	if path, isSocket := strings.CutPrefix(f.AppListen, "unix:"); isSocket {
		path, err := filepath.Abs(path) // a later run can have another working directory
		if f.AppListen = "unix:" + path; err != nil {
			faults = append(faults, "--app-listen: "+err.Error())
		}
	}
	return faults
}

// openApp listens for the application API if it is chosen, and brings start.json and app.env up to date. A choice that
// fails is not remembered.
func (d *startDir) openApp(ctx context.Context, f AppFlags) (err error) {
	next := d.state
	next.AppAPI, next.AppListen = next.AppAPI || f.AppAPI, cmp.Or(f.AppListen, next.AppListen)
	switch {
	case f.NoAppAPI:
		next.AppAPI, next.AppListen = false, ""
		err = editFile(d.in(appEnvFile), func(text []byte) ([]byte, error) { return appLines.ReplaceAll(text, nil), nil })
	case !next.AppAPI:
		return nil
	case gateway.CheckAppListen(next.AppListen) != nil:
		return fmt.Errorf("%s: appListen is neither unix:PATH nor a loopback address: set it with --app-listen", d.in(startFile))
	default:
		if d.app, err = gateway.Embed(ctx, cmp.Or(next.AppListen, d.defaultAppListen())); err == nil {
			err = editFile(d.in(appEnvFile), d.withAppVariables)
		}
	}
	if err != nil || next.AppAPI == d.state.AppAPI && next.AppListen == d.state.AppListen {
		return err
	}
	return d.save(next)
}

// defaultAppListen prefers a socket in the folder: while start is down, any local user could listen at a port in its
// place, and would be sent the secret.
func (d *startDir) defaultAppListen() string {
	if path := d.in(appSocketFile); len(path) <= maxSocketPath && runtime.GOOS != "windows" {
		return "unix:" + path
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(d.state.Port+appPort))
}

var appLines = regexp.MustCompile(`(?m)^(` + gateway.AppURLVariable + `|` + gateway.AppSecretVariable + `)=.*\n?`)

// withAppVariables returns the text of app.env with the API's URL, and with a new secret unless it has one.
func (d *startDir) withAppVariables(text []byte) ([]byte, error) {
	if d.app == nil {
		return text, nil
	}
	url, err := quoteVariable(d.app.URL)
	if err != nil {
		return nil, fmt.Errorf("--app-listen: %w", err)
	}
	text = withVariable(text, gateway.AppURLVariable, url)
	if variable(text, gateway.AppSecretVariable) == "" {
		text = withVariable(text, gateway.AppSecretVariable, rand.Text())
	}
	return text, nil
}

// serveApp serves the application API, if it is chosen, as a client with the credential in app.env.
func (d *startDir) serveApp(ctx context.Context, f AppFlags, log *slog.Logger) error {
	if d.app == nil {
		return nil
	}
	text, secret, err := d.readAppSecret()
	if err != nil {
		return err
	}
	token := variable(text, credentialVariable)
	d.appToken.Store(&token)
	return d.app.Serve(ctx, client.Config{
		Addrs: []string{variable(text, addrVariable)}, CAFile: variable(text, caVariable), APIToken: token,
		Grace: f.Grace, BindSessions: f.BindSessions,
	}, secret, log)
}

// reloadApp reads the secret again.
func (d *startDir) reloadApp(results cli.Reloaded) {
	if d.app == nil {
		return
	}
	text, secret, err := d.readAppSecret()
	if results[gateway.AppSecretReload] = err; err != nil {
		return
	}
	d.app.UseSecret(secret)
	if token := d.appToken.Load(); token != nil && *token != variable(text, credentialVariable) {
		results["credentials"] = fmt.Errorf("%s has another API token: restart before you revoke the old one", d.in(appEnvFile))
	}
}

// readAppSecret returns the text of app.env, and the secret in it.
func (d *startDir) readAppSecret() (text, secret []byte, err error) {
	path := d.in(appEnvFile)
	if text, err = plainfile.Read(path, cli.MaxInput, nil); err != nil {
		return nil, nil, err
	}
	secret = []byte(variable(text, gateway.AppSecretVariable))
	if err := gateway.CheckAppSecret(secret); err != nil {
		return nil, nil, fmt.Errorf("%s: %s %w: for a new one, delete the line and restart", path, gateway.AppSecretVariable, err)
	}
	return text, secret, nil
}
