package admin

import (
	"context"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Remove removes a node from the cluster.
type Remove struct {
	Node string `arg:"" help:"The node's name or id."`

	cli.Cluster
}

func (c *Remove) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Remove(ctx, &v1.RemoveRequest{Node: c.id(ctx)})
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("%s is removed, and no longer serves.\n", c.Node)
		out.Paragraph("Stop that node. To use its machine again, empty its data directory and start it: it joins as a new member.")
		out.Paragraph(`Otherwise, delete its folder in the cluster's folder, or "keyquorum push" still sends that machine each new master key.`)
	})
}

// id returns the id of the only member with the name, or else the name. A request that is held up then cannot remove the
// node that has replaced this one.
func (c *Remove) id(ctx context.Context) string {
	res, _ := c.Client.Members(ctx) // Remove reports what is wrong
	named := slices.DeleteFunc(res.GetMembers(), func(m *v1.Member) bool { return m.GetName() != c.Node })
	if len(named) != 1 {
		return c.Node
	}
	return named[0].GetNodeId()
}
