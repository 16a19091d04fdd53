package admin

import (
	"context"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
)

// SetTime sets the log's time back.
type SetTime struct{ cli.Cluster }

func (c *SetTime) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.SetTime(ctx)
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("The time is set back from %s to %s.\n", cli.Stamp(res.GetFrom()), cli.Stamp(res.GetTo()))
		out.Printf("Tokens can be issued again in a few seconds: see \"keyquorum status\".\n")
	})
}
