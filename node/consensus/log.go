package consensus

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
)

// Logger passes Raft's messages to another logger, one level lower: what Raft logs as information is only useful for
// debugging. The warnings that appear whenever a member starts, stops or catches up become debug messages too.
func Logger(to *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	l.RegisterSink(sink{to: to})
	return l
}

// ordinary has the messages of Raft that also occur in a healthy cluster.
var ordinary = map[string]bool{
	"failed to heartbeat to":                                     true, // again and again; node/reach tells of a member that is silent
	"failed to appendEntries to":                                 true,
	"failed to contact":                                          true,
	"failed to decode incoming command":                          true, // a member closed its connection
	"no known peers, aborting election":                          true, // in no cluster yet
	"failed to get previous log":                                 true, // a member is behind
	"previous log term mis-match":                                true,
	"appendEntries rejected, sending older logs":                 true,
	"peer has newer term, stopping replication":                  true, // leadership was handed over
	"rejecting pre-vote request since we have a leader":          true, // of a member that does not hear it, again and again
	"rejecting pre-vote request since our last index is greater": true,
	"rejecting pre-vote request since our last term is greater":  true,
	"Election timeout reached, restarting election":              true,
	"failed to make requestVote RPC":                             true, // by each candidate, of each member that is down
}

type sink struct{ to *slog.Logger }

// Accept implements hclog.SinkAdapter.
func (s sink) Accept(name string, level hclog.Level, msg string, args ...any) {
	at := slog.LevelDebug
	switch {
	case ordinary[msg]:
	case level == hclog.Warn:
		at = slog.LevelInfo
	case level == hclog.Error:
		at = slog.LevelWarn
	}
	ctx := context.Background()
	if !s.to.Enabled(ctx, at) {
		return
	}
	args = slices.Clone(args)
	for i, arg := range args {
		if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	s.to.With("from", name).Log(ctx, at, msg, args...)
}
