package main

import (
	"context"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type sessionsCommand struct {
	User string `arg:"" optional:"" help:"Default: all users."`
	cli.Cluster
}

func (c *sessionsCommand) Run(ctx context.Context, s *cli.Session) error {
	header := []string{"USER", "SESSION", "STARTED", "RENEWED", "EXPIRES", "REFRESH-BY", "LABEL"}
	show := func(sessions []*v1.Session, err error) error {
		return cli.List(s, sessions, err, func(out *cli.Printer) {
			var rows [][]string
			for _, one := range sessions {
				expires := cli.Stamp(one.GetExpiresAt())
				if one.GetRefreshExpiresAt() != nil && one.GetKeyId() == "" {
					expires = "dormant"
				}
				rows = append(rows, []string{
					one.GetUser(), one.GetSession(), cli.Stamp(one.GetStartedAt()), cli.Stamp(one.GetRenewedAt()),
					expires, cli.Stamp(one.GetRefreshExpiresAt()), one.GetLabel(),
				})
			}
			out.Table(header, rows)
			header = nil
		})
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
