package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// gatewayCommand answers proxies and frameworks on the same machine.
type gatewayCommand struct {
	Listen     string `default:"127.0.0.1:7480" placeholder:"ADDRESS" help:"A loopback address, or unix:PATH for a socket."`
	Audience   string `placeholder:"NAME" help:"Who the application is. Required if its tokens are for an audience (aud)."`
	CookieName string `default:"__Host-session" placeholder:"NAME" help:"The cookie that can have the token. It can also be in the header \"Authorization: Bearer\"."`
	Rules      string `placeholder:"FILE" help:"What single hosts and paths need, and what the application gets to know: see docs/GATEWAYS.md."`
	SecretFile string `placeholder:"FILE" help:"A password for the callers of /introspect and /revoke, which are off without it."`
	Region     string `placeholder:"NAME" help:"Where this machine is. Nodes there are asked first."`

	cli.Cluster

	rules  []gateway.Rule
	secret []byte
}

// Check is part of cli.Checker.
func (c *gatewayCommand) Check() (faults []string) {
	if c.Rules != "" {
		text, err := plainfile.Read(c.Rules, cli.MaxInput, nil)
		if err == nil {
			c.rules, err = gateway.ParseRules(text)
		}
		if err != nil {
			faults = append(faults, "--rules: "+c.Rules+": "+err.Error())
		}
	}
	if c.SecretFile != "" {
		text, err := plainfile.Read(c.SecretFile, cli.MaxInput, plainfile.PrivateToGroup)
		if c.secret = bytes.TrimSpace(text); err == nil && len(c.secret) < 16 {
			err = errors.New("needs at least 16 characters")
		}
		if err != nil {
			faults = append(faults, "--secret-file: "+err.Error())
		}
	}
	return faults
}

func (c *gatewayCommand) Run(ctx context.Context, s *cli.Session) error {
	// The proxy needs the others, and with fewer processors each request takes less time.
	if _, isSet := s.Env("GOMAXPROCS"); !isSet {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/4))
	}
	log := slog.New(slog.NewTextHandler(s.Err, nil))
	cfg := c.Config()
	cfg.Region, cfg.Audience, cfg.CookieName = c.Region, c.Audience, c.CookieName
	g, err := gateway.New(gateway.Config{Client: cfg, Nodes: c.Client, Rules: c.rules, Secret: c.secret, Log: log})
	if err != nil {
		return cli.Usagef("%s", err)
	}
	defer g.Close()
	listener, err := listenNearby(ctx, c.Listen)
	if err != nil {
		return err
	}
	server := &http.Server{
		Handler: g, MaxHeaderBytes: 64 << 10, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
		ReadTimeout: 10 * time.Second, IdleTimeout: 10 * time.Minute, // longer than proxies keep a connection that they do not use
	}
	stopped := make(chan error, 1)
	context.AfterFunc(ctx, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		if server.Shutdown(ctx) != nil { // a node does not answer, or a proxy holds a connection
			stopped <- server.Close()
		}
		close(stopped)
	})
	log.Info("the gateway answers", "at", listener.Addr())
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-stopped
}

// listenNearby listens where only this machine can connect. It replaces a socket that an earlier run has left.
func listenNearby(ctx context.Context, address string) (net.Listener, error) {
	path, isSocket := strings.CutPrefix(address, "unix:")
	if !isSocket {
		return listenLoopback(address)
	}
	listener, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		conn, dialErr := new(net.Dialer).DialContext(ctx, "unix", path)
		if dialErr == nil {
			_ = conn.Close()
		}
		if info, statErr := os.Lstat(path); statErr != nil || info.Mode().Type() != fs.ModeSocket || !errors.Is(dialErr, syscall.ECONNREFUSED) {
			return nil, fmt.Errorf("%w: another program answers there, or it is not a socket", err)
		}
		if err := os.Remove(path); err != nil {
			return nil, err
		}
		listener, err = net.Listen("unix", path)
	}
	if err != nil {
		return nil, err
	}
	return listener, os.Chmod(path, 0o666) //nolint:gosec // G302: as with a port of this machine, all its users can connect
}
