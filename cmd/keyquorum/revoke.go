package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type revokeCommand struct {
	User      string   `arg:"" optional:"" help:"Whose sessions."`
	Session   []string `percall:"" sep:"none" placeholder:"ID" help:"End only this one. Can be repeated. Default: all of the user's sessions."`
	Everybody bool     `percall:"" help:"End all sessions of all users, as after a break-in. API tokens stay valid."`

	cli.Cluster
}

// Check is part of cli.Checker.
func (c *revokeCommand) Check() []string {
	switch {
	case c.Everybody && (c.User != "" || c.Session != nil):
		return []string{"--everybody: ends the sessions of all users: leave out USER and --session"}
	case !c.Everybody && c.User == "":
		return []string{"USER: name one, or use --everybody"}
	case slices.Contains(c.Session, ""):
		return []string{"--session: must not be empty: leave it out to end all sessions of the user"}
	}
	return nil
}

func (c *revokeCommand) Run(ctx context.Context, s *cli.Session) error {
	if c.Everybody {
		res, err := c.Client.RevokeEverybody(ctx)
		return s.Answer(res, err, func(out *cli.Printer) { printEnded(out, "all users", res.GetSessions(), res.GetFinality()) })
	}
	res, err := c.revoke(ctx, s)
	return s.Answer(res, err, func(out *cli.Printer) {
		printEnded(out, cli.Exact(c.User), uint64(res.GetSessions()), res.GetFinality())
		if res.GetNote() != "" {
			s.Warnf("%s", res.GetNote())
		}
	})
}

// revoke sends a request for each session, and returns the sum of the responses.
func (c *revokeCommand) revoke(ctx context.Context, s *cli.Session) (*v1.RevokeResponse, error) {
	if len(c.Session) == 0 {
		return c.Client.Revoke(ctx, &v1.RevokeRequest{User: c.User})
	}
	sum := new(v1.RevokeResponse)
	var notes, waited []string
	var took time.Duration
	err := eachSession(s, c.Session, func(session string) error {
		res, err := c.Client.Revoke(ctx, &v1.RevokeRequest{User: c.User, Session: &session})
		if res.GetNote() != "" {
			notes = append(notes, "session "+cli.Exact(session)+": "+res.GetNote())
			sum.Note = new(strings.Join(notes, "; "))
		}
		sum.Sessions += res.GetSessions()
		took += res.GetFinality().GetTook().AsDuration()
		if whom := res.GetFinality().GetWaitedFor(); whom != "" && !slices.Contains(waited, whom) {
			waited = append(waited, whom)
		}
		// A node that has applied the last revocation has applied all of them.
		if sum.Revision, sum.Finality = res.GetRevision(), res.GetFinality(); sum.GetFinality() != nil {
			sum.Finality.Took = durationpb.New(took)
			if waited != nil {
				sum.Finality.WaitedFor = new(strings.Join(waited, ", "))
			}
		}
		return err
	})
	return sum, err
}

// eachSession calls do once for each distinct session. It goes on after a refusal, which may concern only one session,
// but not when the cluster gives no definite answer.
func eachSession(s *cli.Session, sessions []string, do func(session string) error) (last error) {
	var done, left []string
	for i, session := range sessions {
		if slices.Contains(sessions[:i], session) {
			continue
		}
		err := last
		if !cli.IsUnsettled(last) {
			err = do(session)
		}
		if err == nil {
			done = append(done, session)
		} else {
			last, left = err, append(left, session)
		}
	}
	if last != nil && len(done) > 0 {
		s.Warnf("--session: done for %q, but not confirmed for %q", done, left)
	}
	return last
}

// printEnded prints how many sessions ended, how many nodes have applied that, and how many cannot verify until they have.
func printEnded(out *cli.Printer, whose string, sessions uint64, f *v1.Finality) {
	what, others := "sessions", ""
	if sessions == 1 {
		what = "session"
	}
	if f.GetExpiredNodes() > 0 {
		others = "; the others do not verify until they have it"
	}
	out.Printf("%s: %d %s ended; applied by %d of %d nodes in %s%s\n", whose, sessions, what,
		f.GetAppliedNodes(), f.GetAppliedNodes()+f.GetExpiredNodes(), staleness(f.GetTook()), others)
	if f.GetWaitedFor() != "" {
		out.Printf("waited for %s\n", f.GetWaitedFor())
	}
}
