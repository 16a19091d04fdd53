package cli

import (
	"fmt"
	"log/slog"
)

// Warnf prints a warning to stderr. With --json it is a JSON log record, so that a server's log stays JSON.
func (s *Session) Warnf(format string, args ...any) {
	text := Clean(fmt.Sprintf(format, args...))
	if s.JSON {
		slog.New(slog.NewJSONHandler(s.Err, nil)).Warn("check the input", "warning", text)
	} else {
		s.Err.Printf("%s: warning: %s\n", Program, text)
	}
}

// Ignored warns of those of the flags that are on the command line. when completes "has no effect". Variables and the
// settings file get no warning, as all commands share them.
func (s *Session) Ignored(when string, flags ...string) {
	for _, flag := range flags {
		if _, ok := s.typed[flag]; ok {
			s.Warnf("--%s: has no effect %s", flag, when)
		}
	}
}

// Offline is Ignored for the flags of Connection.
func (s *Session) Offline(when string) {
	s.Ignored(when, "addr", "timeout", "tls-ca", "tls-cert", "tls-key", "api-token-file")
}
