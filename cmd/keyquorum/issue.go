package main

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type issueCommand struct {
	User     string         `arg:"" help:"Who has logged in."`
	Session  string         `percall:"" placeholder:"ID" help:"The session (sid), such as a device. It can be revoked alone. Default: the user's unnamed session."`
	TTL      *time.Duration `name:"ttl" placeholder:"15m" help:"How long the token is valid. Default: as in the cluster's settings."`
	Audience []string       `sep:"none" placeholder:"NAME" help:"The service that the token is for (aud). Can be repeated."`
	Claims   string         `percall:"" placeholder:"JSON" help:"Claims of your own: a JSON object, @FILE, or - for stdin."`

	cli.Cluster
}

func (c *issueCommand) Run(ctx context.Context, s *cli.Session) error {
	claims, err := c.claims(ctx, s)
	if err != nil {
		return err
	}
	res, err := c.Client.Issue(ctx, &v1.IssueRequest{User: c.User, Session: c.Session, Audience: c.Audience, Claims: claims, Ttl: wireDuration(c.TTL)})
	for _, warning := range res.GetWarnings() {
		s.Warnf("%s", warning)
	}
	return s.Answer(res, err, func(out *cli.Printer) { out.Printf("%s\n", res.GetToken()) })
}

// claims returns the claims of the flag; nil if it is not set.
func (c *issueCommand) claims(ctx context.Context, s *cli.Session) (claims *structpb.Struct, err error) {
	text := []byte(c.Claims)
	if path, named := strings.CutPrefix(c.Claims, "@"); named || c.Claims == "-" {
		text, err = s.Read(ctx, "--claims", path)
	}
	if err != nil || c.Claims == "" {
		return nil, err
	}
	if claims, err = rpcclient.ParseClaims(text); err != nil {
		return nil, cli.Usagef("--claims: %s", cli.Plain(err))
	}
	return claims, nil
}
