package cli

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
	"github.com/keyquorum/keyquorum/internal/seal"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Exit codes, which scripts may rely on: see docs/reference/cli.md.
const (
	exitDone = 0
	// exitNo: the token is not valid, or the cluster or this machine refused the request.
	exitNo = 1
	// exitUsage: the command line or the settings are wrong. Nothing was sent.
	exitUsage = 2
	// exitUnsettled: there is no definite answer. No node could answer, or the outcome is unknown.
	exitUnsettled = 3
)

var (
	// ErrNo ends a command that has printed its answer, with exit code 1.
	ErrNo = errors.New("the answer is no")
	// ErrUnsettled is like ErrNo, with exit code 3.
	ErrUnsettled = errors.New("there is no definite answer")
	// ErrBadAnswer means that a node's answer cannot be right.
	ErrBadAnswer = errors.New("the node's answer is not valid")
	// errUnwritten means that the user has not seen the answer.
	errUnwritten = errors.New("the answer could not be written")
)

// UsageError has all that is wrong with a command line and its settings.
type UsageError struct{ faults []string }

// Error is part of error.
func (e *UsageError) Error() string { return strings.Join(e.faults, "\n") }

// Usagef formats a UsageError with one fault.
func Usagef(format string, args ...any) error {
	return &UsageError{[]string{fmt.Sprintf(format, args...)}}
}

// unsettled are the errors that leave the caller without a definite answer. A script that takes 1 for "not valid" must not get it from
// a node that is broken, or from an address that is not the cluster's.
var unsettled = []error{
	rpcclient.ErrUnavailable, rpcclient.ErrDeadlineExceeded, rpcclient.ErrOutcomeUnknown, rpcclient.ErrCanceled, rpcclient.ErrUnimplemented, rpcclient.ErrInternal,
	ErrUnsettled, ErrBadAnswer, errUnwritten, seal.ErrUnavailable, context.Canceled, context.DeadlineExceeded,
}

// ExitCode returns the program's exit code for an error, which may be nil.
func ExitCode(err error) int {
	_, usage := errors.AsType[*UsageError](err)
	switch {
	case err == nil:
		return exitDone
	case usage:
		return exitUsage
	case IsUnsettled(err):
		return exitUnsettled
	}
	return exitNo
}

// IsUnsettled reports whether err leaves the caller without a definite answer.
func IsUnsettled(err error) bool {
	e, ok := errors.AsType[*rpcclient.Error](err)
	postponed := ok && !e.RetryAt.IsZero() && e.Op != "Rotate" // whose limit of two keys is an answer
	return postponed || IsAny(err, unsettled...)
}

// IsAny reports whether err is one of the targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// Plain returns the error without the names of the call and the node, if it comes from the client package.
func Plain(err error) error {
	if e, ok := errors.AsType[*rpcclient.Error](err); ok {
		return errors.New(e.Message)
	}
	return err
}

// report prints what went wrong: what, where, and what to do.
func (s *Session) report(command string, err error) {
	var usage *UsageError
	var failed *rpcclient.Error
	switch {
	case err == nil || IsAny(err, ErrNo, ErrUnsettled):
	case errors.As(err, &usage):
		for _, fault := range usage.faults {
			s.Err.Printf("%s: %s\n", command, fault)
		}
		s.Err.Printf("Run \"%s --help\" to see its arguments and flags.\n", command)
	case errors.As(err, &failed):
		reportFailure(s.Err, command, failed)
	default:
		s.Err.Printf("%s: %s\n", command, err)
	}
}

func reportFailure(p *Printer, command string, e *rpcclient.Error) {
	p.Printf("%s: %s: %s\n", command, p.Paint(Red, e.Kind().Error()), e.Message)
	details := Fields{{"node", e.Node}, {"request", e.RequestID}}
	for _, other := range e.Others {
		details = append(details, [2]string{"also tried", other.Node + ": " + other.Message})
	}
	p.Fields(append(details, Fields{{"retry at", Time(e.RetryAt)}, {"next", advice(e)}}...))
}

// advice returns what the user can do about an error; empty if the message says it, or if nothing helps.
func advice(e *rpcclient.Error) string {
	switch e.Kind() {
	case rpcclient.ErrUnavailable:
		if e.RequestID == "" {
			return unreached(e)
		}
		return unavailable[e.Reason()]
	case rpcclient.ErrDeadlineExceeded:
		return "try again, or allow more time with --timeout"
	case rpcclient.ErrOutcomeUnknown:
		return rpcspec.Named(e.Op).Advice.Unknown
	case rpcclient.ErrUnauthenticated:
		return "authenticate with --tls-cert and --tls-key, or with --api-token-file"
	case rpcclient.ErrConflict:
		return rpcspec.Named(e.Op).Advice.Conflict
	case rpcclient.ErrNoProof:
		return `refresh on the device that has the key; the session goes on, and "keyquorum revoke --stdin" ends it`
	case rpcclient.ErrInternal:
		if e.RequestID == "" {
			return "check that --addr names a Keyquorum node, or try another node"
		}
		return "the node's log has details under this request id; or try another node with --addr"
	case rpcclient.ErrUnimplemented:
		return "check that --addr names a Keyquorum node, of this version or a later one"
	}
	return ""
}

// unavailable has what to do about each reason for which a node cannot answer now. For other reasons, the node's message says it.
var unavailable = map[v1.Unavailable_Reason]string{
	v1.Unavailable_TOKEN_AHEAD: "try again, or try another node with --addr",
	v1.Unavailable_NO_LEADER:   "try again in a few seconds: a leader is being elected",
	v1.Unavailable_CUT_OFF:     "start the members that are down, which \"keyquorum status\" shows, or try another node with --addr",
	v1.Unavailable_BUSY:        "try again in a moment, or try another node with --addr",
}

// unreached returns what to do if no node received the request.
func unreached(e *rpcclient.Error) string {
	if _, ok := errors.AsType[x509.HostnameError](e); ok {
		return "use a host name in --addr that the node's certificate has"
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](e); ok {
		return "set --tls-ca to the CA that signed the node's certificate"
	}
	remote, refused := errors.AsType[*net.OpError](e)
	if errors.Is(e, io.EOF) || errors.Is(e, io.ErrUnexpectedEOF) || refused && remote.Op == "remote error" {
		return "check that --addr has the node's port for requests (default 7400), not the one for Raft or gossip"
	}
	if _, ok := errors.AsType[*certs.HandshakeError](e); !ok {
		return "check that a node runs at that address, or try another node with --addr"
	}
	if strings.HasPrefix(e.Node, "http://") {
		return "set --tls-ca to that CA, or use --config with the operator's client.yaml"
	}
	return "" // the message says which side to correct
}
