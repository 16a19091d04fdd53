package tokens

import (
	"context"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Sessions lists sessions.
type Sessions struct {
	User string `arg:"" optional:"" help:"The user. Default: all users."`
	cli.Cluster
}

func (c *Sessions) Run(ctx context.Context, s *cli.Session) error {
	var table sessionTable
	show := func(sessions []*v1.Session, err error) error {
		return cli.List(s, sessions, err, func(out *cli.Printer) { table.print(out, sessions) })
	}
	if c.User != "" {
		res, err := c.Client.Sessions(ctx, &v1.SessionsRequest{User: c.User})
		return show(res.GetSessions(), err)
	}
	for req := (&v1.SessionServiceListRequest{PageSize: 1000}); ; {
		page, err := c.Client.ListSessions(ctx, req)
		err = show(page.GetSessions(), err)
		req.PageToken = page.GetNextPageToken()
		if err != nil || req.GetPageToken() == "" || s.Out.Err() != nil {
			return err
		}
	}
}

// sessionTable prints pages of sessions. The columns after EXPIRES begin with the first page that needs them.
// New columns go last, since scripts count them.
type sessionTable struct{ columns int }

func (t *sessionTable) print(out *cli.Printer, sessions []*v1.Session) {
	header := []string{"USER", "SESSION", "STARTED", "RENEWED", "EXPIRES"}
	switch {
	case slices.ContainsFunc(sessions, func(s *v1.Session) bool { return cli.Binding(s) != "" }):
		header = append(header, "REFRESH-BY", "LABEL", "BINDING")
	case slices.ContainsFunc(sessions, func(s *v1.Session) bool {
		return s.GetRefreshExpiresAt() != nil || s.GetLabel() != ""
	}):
		header = append(header, "REFRESH-BY", "LABEL")
	}
	if len(header) <= t.columns {
		header = nil
	}
	t.columns = max(t.columns, len(header))
	var rows [][]string
	for _, s := range sessions {
		expires := cli.Stamp(s.GetExpiresAt())
		if s.GetRefreshExpiresAt() != nil && s.GetKeyId() == "" {
			expires = "dormant"
		}
		row := []string{
			s.GetUser(), s.GetSession(), cli.Stamp(s.GetStartedAt()), cli.Stamp(s.GetRenewedAt()), expires,
			cli.Stamp(s.GetRefreshExpiresAt()), s.GetLabel(), cli.Binding(s),
		}
		rows = append(rows, row[:t.columns])
	}
	out.Table(header, rows)
}
