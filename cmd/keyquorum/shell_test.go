package main

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// shell runs commands as a user would, with its own environment and stdin.
type shell struct {
	t     *testing.T
	env   map[string]string
	stdin string
}

// result is the result of one command.
type result struct {
	code        int
	out, errors string
}

// at returns a shell whose KEYQUORUM_ADDR is addr.
func at(t *testing.T, addr string) *shell {
	return &shell{t: t, env: map[string]string{"KEYQUORUM_ADDR": addr}}
}

func (s *shell) run(args ...string) result {
	s.t.Helper()
	return s.runContext(s.t.Context(), args...)
}

func (s *shell) runContext(ctx context.Context, args ...string) result {
	s.t.Helper()
	var out, errors bytes.Buffer
	code := s.session(&out, &errors).Run(ctx, &commands{}, args)
	return result{code, out.String(), errors.String()}
}

func (s *shell) session(stdout, stderr io.Writer) *cli.Session {
	env := func(name string) (string, bool) { v, ok := s.env[name]; return v, ok }
	session := cli.NewSession(strings.NewReader(s.stdin), stdout, stderr, env)
	for name, value := range s.env {
		session.Environ = append(session.Environ, name+"="+value)
	}
	return session
}

// must runs a command, checks its exit code, and returns its output.
func (s *shell) must(code int, args ...string) result {
	s.t.Helper()
	return s.exited(code, s.run(args...), args)
}

func (s *shell) exited(code int, r result, args []string) result {
	s.t.Helper()
	if r.code != code {
		s.t.Fatalf("keyquorum %s: exit %d, want %d\nstdout: %s\nstderr: %s", strings.Join(args, " "), r.code, code, r.out, r.errors)
	}
	return r
}

func runWith(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer, env func(string) (string, bool)) int {
	session := cli.NewSession(stdin, stdout, stderr, env)
	session.Version = thisBuild().Version
	return session.Run(ctx, &commands{}, args)
}

var wants = testkit.Contains

// pipe runs a command line with a text on stdin, and checks its exit code.
func (s *shell) pipe(code int, stdin, line string) result {
	s.t.Helper()
	s.stdin = stdin
	return s.must(code, strings.Fields(line)...)
}

// parse reads a command line into all without running it. It returns the warnings and errors.
func (s *shell) parse(all *commands, args ...string) string {
	var messages strings.Builder
	if _, _, err := s.session(io.Discard, &messages).Parse(all, args); err != nil {
		messages.WriteString(err.Error())
	}
	return messages.String()
}

// answered is must for a cluster of several nodes, in which a busy machine causes elections: it repeats a command that
// got no answer.
func (s *shell) answered(code int, args ...string) (r result) {
	s.t.Helper()
	testkit.Within(testkit.Timeout, func() bool { r = s.run(args...); return r.code != 3 })
	return s.exited(code, r, args)
}

func noEnv(string) (string, bool) { return "", false }
