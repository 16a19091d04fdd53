package admin

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Remove removes a node from the cluster.
type Remove struct {
	Node string `arg:"" help:"The node's name or id."`

	cli.Cluster
}

// RemovedSuffix follows the name of a node's folder, for the file which keeps push from sending it keys.
const RemovedSuffix = ".removed"

func (c *Remove) Run(ctx context.Context, s *cli.Session) error {
	member := c.member(ctx)
	// With the id, a request that is held up cannot remove the node that has replaced this one.
	res, err := c.Client.Remove(ctx, &v1.RemoveRequest{Node: cmp.Or(member.GetNodeId(), c.Node)})
	dir := filepath.Dir(filepath.Dir(c.TLSKey)) // the cluster's folder, if the key is that of its operator
	folder := filepath.Join(dir, url.PathEscape(member.GetName()))
	_, missing := os.Stat(filepath.Join(folder, "serve.yaml"))
	marked := err == nil && member != nil && c.TLSKey != "" && missing == nil
	if marked {
		if err := plainfile.Replace(folder+RemovedSuffix, nil); err != nil {
			s.Warnf("the removal was not recorded: %v: delete %s", err, folder)
			marked = false
		}
	}
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("%s is removed, and no longer serves.\n", c.Node)
		if marked {
			out.Printf("Stop that node. It gets no more keys from %s. Take its address from the clients and gateways:\n  %s push %[1]s\n", dir, cli.Invoked())
			return
		}
		out.Paragraph("Stop that node. To use its machine again, empty its data directory and start it: it joins as a new member.")
		out.Paragraph(`Otherwise, delete its folder in the cluster's folder, or "keyquorum push" still sends that machine each new master key.`)
	})
}

// member returns the member that is meant; nil if there is none, or if another has its name.
func (c *Remove) member(ctx context.Context) *v1.Member {
	res, _ := c.Client.Members(ctx) // Remove reports what is wrong
	name := c.Node
	for _, m := range res.GetMembers() {
		if m.GetNodeId() == c.Node {
			name = m.GetName()
		}
	}
	named := slices.DeleteFunc(res.GetMembers(), func(m *v1.Member) bool { return m.GetName() != name })
	if len(named) != 1 {
		return nil
	}
	return named[0]
}
