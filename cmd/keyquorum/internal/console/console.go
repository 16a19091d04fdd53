// Package console is the web page of "keyquorum console". The command line serves it on loopback and calls the nodes
// with the operator's credential, so nodes serve no pages.
//
// It asks nodes one by one and with timeouts, so it works without a quorum. What a page reads has a fixed bound,
// however many sessions and audit records there are.
package console

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Config configures a Console.
type Config struct {
	// Addrs are the nodes to ask first. The console learns the other members from them.
	Addrs  []string
	Dialer Dialer
	Rules  Rules
	// Timeout limits a page's wait for one node. A poll waits half as long.
	Timeout time.Duration
	// Certificates are the console's own, for the list of what expires.
	Certificates []Expiry
}

// Dialer makes clients with the operator's credential.
type Dialer interface {
	// One returns a client of one node.
	One(address string, timeout time.Duration) (*rpcclient.Client, error)
}

// Rules are what the console shares with other commands, so that they cannot disagree.
type Rules interface {
	// Conclude judges the cluster, given its members and the status that lists them.
	Conclude(asked *v1.StatusResponse, nodes []Node) Health
	// Unanswered says what to do if no node has returned its status.
	Unanswered(err error) string
	// Role names a member's role, given the leader's id.
	Role(m *v1.Member, leader string) string
	// Filter parses a filter of audit records. Empty arguments match all records.
	Filter(user, kind, until string) (Filter, error)
}

// Level is how much attention something needs. It is also a class in the style sheet.
type Level string

// The levels.
const (
	Good    Level = "good"
	Warning Level = "warning"
	Bad     Level = "bad"
	Unknown Level = "unknown"
)

// Health is the state of the cluster.
type Health struct {
	Level Level
	// Verdict is one sentence, with what to do.
	Verdict  string
	Warnings []string
}

// Console serves the pages.
type Console struct {
	cfg      Config
	listener net.Listener
	guard    guard
	monitor  *monitor
	notices  notices
}

// New returns a console for a listener on loopback. Run must follow.
func New(listener net.Listener, cfg Config) *Console {
	return &Console{cfg: cfg, listener: listener, guard: newGuard(listener.Addr().String()), monitor: newMonitor(cfg)}
}

// Link returns the URL that lets a browser in. It is a secret.
func (c *Console) Link() string { return c.guard.link() }

// Run serves until ctx ends, and closes the listener.
func (c *Console) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	server := &http.Server{
		Handler: c.guard.protect(c.routes()), BaseContext: func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: time.Minute, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(slog.Default().Handler(), slog.LevelWarn),
	}
	var tasks sync.WaitGroup
	tasks.Go(func() { c.monitor.run(ctx) })
	tasks.Go(func() {
		<-ctx.Done()
		_ = server.Close() // Serve reports what matters
	})
	err := server.Serve(c.listener)
	stop()
	tasks.Wait()
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// routes has paths of one segment only, so that all links can be relative.
func (c *Console) routes() http.Handler {
	mux := http.NewServeMux()
	for pattern, handle := range map[string]func(*visit){
		"GET /{$}":       c.overview,
		"GET /sessions":  c.sessions,
		"POST /sessions": c.findUser,
		"GET /user":      c.user,
		"POST /logout":   c.logOut,
		"GET /token":     c.tokenForm,
		"POST /token":    c.explainToken,
		"GET /audit":     c.audit,
		"POST /audit":    c.filterAudit,
		"GET /expiry":    c.expiry,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := r.ParseForm(); err != nil {
				http.Error(w, "The form is damaged or too large. Go back, and send less.", http.StatusBadRequest)
			} else if cluster := c.monitor.latest(r.Context()); cluster != nil {
				handle(&visit{w: w, r: r, cluster: cluster})
			}
		})
	}
	for _, name := range []string{"console.css", "console.js", "icon.svg"} {
		mux.HandleFunc("GET /"+name, func(w http.ResponseWriter, r *http.Request) {
			http.ServeFileFS(w, r, web, "web/"+name)
		})
	}
	return mux
}
