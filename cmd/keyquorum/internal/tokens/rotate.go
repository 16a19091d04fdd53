package tokens

import (
	"context"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Rotate gives sessions new keys.
type Rotate struct {
	User    string   `arg:"" help:"The user."`
	Session []string `percall:"" sep:"none" placeholder:"ID" help:"The session. Can be repeated. Default: the unnamed session."`

	cli.Cluster
}

func (c *Rotate) Run(ctx context.Context, s *cli.Session) error {
	if len(c.Session) == 0 {
		c.Session = []string{""}
	}
	return eachSession(s, c.Session, func(session string) error {
		res, err := c.Client.Rotate(ctx, &v1.RotateRequest{User: c.User, Session: session})
		return s.Answer(res, err, func(out *cli.Printer) {
			out.Printf("%s: rotated; the new key is %s\n", cli.Exact(c.User), res.GetKeyId())
		})
	})
}
