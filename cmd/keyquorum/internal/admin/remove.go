package admin

import (
	"context"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Remove removes a node from the cluster.
type Remove struct {
	Node string `arg:"" help:"The node's name or id."`

	cli.Cluster
}

func (c *Remove) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Remove(ctx, &v1.RemoveRequest{Node: c.Node})
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("%s is removed, and no longer serves.\n", c.Node)
		out.Paragraph("Stop that node. To use its machine again, empty its data directory and start it: it joins as a new member.")
	})
}
