// Command adopting is a golang-jwt application before, during and after the steps of docs/guides/adopting.md. It checks no
// passwords.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

func main() {
	stage := flag.String("stage", "before", "before, during or after")
	listen := flag.String("listen", "127.0.0.1:8000", "the address to listen at")
	flag.Parse()
	if err := run(*stage, *listen); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(stage, listen string) error {
	old := &static{secret: []byte(os.Getenv("JWT_SECRET"))}
	cfg := client.FromEnv()
	cfg.Logger = slog.Default()
	handler, closeClient, err := application(stage, old, cfg)
	if err != nil {
		return err
	}
	defer closeClient()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	server := &http.Server{Addr: listen, Handler: handler, ReadHeaderTimeout: 10 * time.Second}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	if err := server.ListenAndServe(); ctx.Err() == nil {
		return err
	}
	return nil
}

func application(stage string, old *static, cfg client.Config) (_ http.Handler, closeClient func(), _ error) {
	switch {
	case stage == "after":
	case stage != "before" && stage != "during":
		return nil, nil, fmt.Errorf("-stage: %q is not before, during or after", stage)
	case len(old.secret) == 0:
		return nil, nil, errors.New("JWT_SECRET: set it to the static secret")
	case stage == "before":
		return old.routes(), func() {}, nil
	default:
		cfg.Legacy = old
		cfg.LegacyCookie = client.LegacyCookie{Name: "jwt", Path: "/"}
	}
	kq, err := client.New(cfg)
	if err != nil {
		return nil, nil, err
	}
	return converted{kq}.routes(), kq.Close, nil
}
