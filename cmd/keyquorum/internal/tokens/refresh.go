package tokens

import (
	"context"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Refresh exchanges a refresh token for an access token.
type Refresh struct {
	Token string `arg:"" default:"-" help:"The token. Leave it out to read it from stdin, which is safer: other users of this machine can see arguments."`

	cli.Cluster
}

func (c *Refresh) Run(ctx context.Context, s *cli.Session) error {
	raw, err := readSessionToken(ctx, s, "TOKEN", c.Token)
	if err != nil {
		return err
	}
	if !token.IsRefresh(raw) {
		return cli.Usagef(`TOKEN: is not a refresh token: give the newest kqr_… from "issue --refresh" or "refresh"`)
	}
	res, err := c.Client.Refresh(ctx, &v1.RefreshRequest{RefreshToken: raw})
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("%s\n", res.GetToken())
		if res.GetRefreshToken() == "" {
			s.Err.Printf("There is no new refresh token this time: keep the one you have.\n")
			return
		}
		out.Printf("%s\n", res.GetRefreshToken())
		s.Err.Printf("The second line replaces your refresh token: using the old one later ends the session.\n")
	})
}
