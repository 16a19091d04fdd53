package oldcli

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi/oldpb"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type oldKeys struct {
	Get  oldGetKeys  `cmd:"" example:"sessions ada"`
	List oldListKeys `cmd:"" example:"sessions"`
}

type oldGetKeys struct {
	Subject string `arg:"" help:"The user."`
	cli.Cluster
}

func (c *oldGetKeys) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Sessions(ctx, &v1.SessionsRequest{User: c.Subject})
	keys := oldapi.Keys(res.GetSessions()...)
	if err == nil && len(keys) == 0 {
		return fmt.Errorf("%w: %w", rpcclient.ErrNotFound, oldapi.ErrNoKeys)
	}
	return s.Answer(&oldpb.GetResponse{Keys: keys, Revision: res.GetRevision()}, err, func(out *cli.Printer) {
		var rows [][]string
		for _, k := range keys {
			rows = append(rows, []string{k.GetKeyId(), k.GetState().String(), cli.Stamp(k.GetLatestExpiry())})
		}
		out.Table([]string{"KEY", "STATE", "LAST EXPIRY"}, rows)
	})
}

type oldListKeys struct {
	Limit int `percall:"" placeholder:"N" help:"Stop after this many users. Default: all."`
	cli.Cluster
}

func (c *oldListKeys) Run(ctx context.Context, s *cli.Session) error {
	header := []string{"SUBJECT", "ACTIVE KEY", "LAST EXPIRY"}
	req := new(v1.SessionServiceListRequest)
	for left := cmp.Or(c.Limit, math.MaxInt); left > 0; {
		req.PageSize = int32(min(left, 1000))
		res, err := c.Client.ListSessions(ctx, req)
		page := oldapi.Subjects(res)
		err = s.Answer(page, err, func(out *cli.Printer) {
			var rows [][]string
			for _, user := range page.GetSubjects() {
				active := user.GetKeys()[0]
				rows = append(rows, []string{user.GetSubject(), active.GetKeyId(), cli.Stamp(active.GetLatestExpiry())})
			}
			out.Table(header, rows)
		})
		if err != nil || page.GetNextPageToken() == "" || s.Out.Err() != nil {
			return err
		}
		header, req.PageToken = nil, page.GetNextPageToken()
		left -= len(page.GetSubjects())
	}
	return nil
}
