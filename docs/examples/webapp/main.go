// Command example is a web service whose log-ins are Keyquorum's sessions: users log in, see on which devices they are logged in, and log
// out one device or all. It is a template to start from. README.md says what a real application has to add.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "`HOST:PORT` to listen at")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := run(ctx, *listen, client.FromEnv(), os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// run serves until ctx ends. The first line that it prints is its URL.
func run(ctx context.Context, listen string, cluster client.Config, out, logs io.Writer) error {
	ada, bob := rand.Text()[:12], rand.Text()[:12]
	app, err := newApp(cluster, newUsers(map[string]string{"ada": ada, "bob": bob}), slog.New(slog.NewTextHandler(logs, nil)))
	if err != nil {
		return fmt.Errorf("the client's settings, which are in KEYQUORUM_…: %w", err)
	}
	defer app.kq.Close()
	app.stopping = ctx.Done()
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	fmt.Fprintf(out, "http://%s\nLog in as ada with the password %s, or as bob with %s.\n", listener.Addr(), ada, bob)
	return serve(ctx, listener, app.handler())
}

// serve answers requests until ctx ends, and then those that have been received.
func serve(ctx context.Context, listener net.Listener, handler http.Handler) error {
	server := &http.Server{
		Handler:     handler,
		ReadTimeout: 10 * time.Second,
		// The client's timeouts are shorter. Verifying the token and revoking sessions takes at most 40 s.
		WriteTimeout: time.Minute,
	}
	stopped := make(chan error, 1)
	context.AfterFunc(ctx, func() { stopped <- server.Shutdown(context.WithoutCancel(ctx)) })
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve: %w", err)
	}
	return <-stopped
}
