package tokens

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Revoke ends sessions.
type Revoke struct {
	User      string   `arg:"" optional:"" help:"The user."`
	Session   []string `percall:"" sep:"none" placeholder:"ID" help:"End only this session. Can be repeated. Default: all of the user's sessions."`
	Everybody bool     `percall:"" help:"End all sessions of all users, as after a break-in. API tokens stay valid."`

	Except        []string `percall:"" sep:"none" placeholder:"ID" help:"End all of the user's sessions but this one."`
	ExceptUnnamed bool     `percall:"" help:"End all of the user's sessions but the unnamed one, whose tokens were issued without --session."`
	Stdin         bool     `percall:"" help:"End the session of the access token or refresh token on stdin."`

	cli.Cluster
}

func (c *Revoke) Check() []string {
	switch kept := c.kept(); {
	case c.Stdin && (c.Everybody || c.User != "" || len(c.Session)+len(kept) > 0):
		return []string{"--stdin: the token names the session: leave out USER, --session, --except and --everybody"}
	case c.Stdin:
		return nil
	case len(refreshTokensIn(c.User)) > 0:
		return []string{`USER: is a refresh token: to end its session, pipe it to "keyquorum revoke --stdin"`}
	case len(kept) > 0:
		return c.checkExcept()
	case c.Everybody && (c.User != "" || c.Session != nil):
		return []string{"--everybody: ends the sessions of all users: leave out USER and --session"}
	case !c.Everybody && c.User == "":
		return []string{"USER: name one, or use --everybody to log out all users"}
	case slices.Contains(c.Session, ""):
		return []string{"--session: must not be empty: leave it out to end all sessions of the user"}
	}
	return nil
}

func (c *Revoke) checkExcept() []string {
	switch {
	case c.User == "" || c.Everybody || c.Session != nil:
		return []string{"--except: keeps a session of one user: name USER, and leave out --session and --everybody"}
	case slices.Contains(c.Except, ""):
		return []string{"--except: must not be empty: to keep the unnamed session, use --except-unnamed"}
	case len(c.kept()) > 1:
		return []string{"--except: keeps only one session: to keep several, name those to end with --session instead"}
	}
	return nil
}

// kept returns the ids of the sessions that must not end.
func (c *Revoke) kept() []string {
	if c.ExceptUnnamed {
		return append([]string{""}, c.Except...)
	}
	return c.Except
}

func (c *Revoke) Run(ctx context.Context, s *cli.Session) error {
	if kept := c.kept(); len(kept) > 0 {
		res, err := c.revokeOthers(ctx, s, kept[0])
		return s.Answer(res, err, func(out *cli.Printer) {
			printEnded(out, cli.Exact(c.User), uint64(res.GetSessions()), res.GetFinality())
		})
	}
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

// revokeOthers first looks for the session to keep, as a mistyped id would end all sessions.
func (c *Revoke) revokeOthers(
	ctx context.Context, s *cli.Session, keep string,
) (*v1.RevokeOthersResponse, error) {
	list, err := c.Client.Sessions(ctx, &v1.SessionsRequest{User: c.User})
	isKept := func(one *v1.Session) bool { return one.GetSession() == keep }
	switch all := list.GetSessions(); {
	case errors.Is(err, rpcclient.ErrPermissionDenied):
		s.Warnf("cannot check that the session to keep exists: that needs the role viewer")
	case err != nil:
		return nil, err
	case len(all) > 0 && !slices.ContainsFunc(all, isKept):
		return nil, noSessionToKeep(keep)
	}
	return c.Client.RevokeOthers(ctx, &v1.RevokeOthersRequest{User: c.User, KeepSession: &keep})
}

func noSessionToKeep(id string) error {
	const next = `so nothing was ended: see "keyquorum sessions USER", or leave the flag out to end all sessions`
	switch id {
	case "":
		return errors.New("--except-unnamed: the user has no unnamed session, " + next)
	case "-": // how the table of sessions shows an empty id
		return errors.New(`--except: the user has no session "-": to keep the unnamed session, use --except-unnamed`)
	}
	return errors.New("--except: the user has no session with this id, " + next)
}

// revoke sends a request for each session, and returns the sum of the responses.
func (c *Revoke) revoke(ctx context.Context, s *cli.Session) (*v1.RevokeResponse, error) {
	if c.Stdin {
		raw, err := readSessionToken(ctx, s, "token", "-")
		if err != nil {
			return nil, err
		}
		if c.User = token.ClaimedSubject(raw); c.User == "" {
			return nil, cli.Usagef("--stdin: needs one whole access token or refresh token; for a legacy token, name USER")
		}
		return c.Client.Revoke(ctx, &v1.RevokeRequest{Token: &raw})
	}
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

func printEnded(out *cli.Printer, whose string, sessions uint64, f *v1.Finality) {
	out.Printf("%s: %s ended", whose, sessionCount(sessions))
	printFinality(out, f)
}

func sessionCount(n uint64) string { return fmt.Sprint(n, cli.Plural(int(n), " session", " sessions")) }

// printFinality ends a line with how many nodes have applied a change, and how many cannot verify until they have.
func printFinality(out *cli.Printer, f *v1.Finality) {
	others := ""
	if f.GetExpiredNodes() > 0 {
		others = "; the others do not verify until they have it"
	}
	out.Printf("; applied by %d of %d nodes in %s%s\n",
		f.GetAppliedNodes(), f.GetAppliedNodes()+f.GetExpiredNodes(), cli.Milliseconds(f.GetTook()), others)
	if f.GetWaitedFor() != "" {
		out.Printf("waited for %s\n", f.GetWaitedFor())
	}
}
