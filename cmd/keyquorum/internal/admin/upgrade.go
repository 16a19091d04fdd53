package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Upgrade switches the cluster to the newest format.
type Upgrade struct{ cli.Cluster }

func (c *Upgrade) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Upgrade(ctx)
	if errors.Is(err, rpcclient.ErrUnimplemented) {
		err = c.explainUnimplemented(ctx, err)
	}
	return s.Answer(res, err, func(out *cli.Printer) {
		if res.GetPreviousFormat() == res.GetFormat() {
			out.Printf("The cluster already has format %d. Nothing was changed.\n", res.GetFormat())
			return
		}
		out.Printf("The cluster is upgraded from format %d to format %d.\n", res.GetPreviousFormat(), res.GetFormat())
	})
}

// explainUnimplemented names the members that are too old to know the request. If it finds none, it returns cause.
func (c *Upgrade) explainUnimplemented(ctx context.Context, cause error) error {
	status, err := c.Client.Status(ctx)
	if err != nil {
		return cause
	}
	old, _ := upgradeObstacles(requestStatuses(ctx, &c.Cluster, status), fsm.NewestFormat)
	if len(old) == 0 {
		return cause
	}
	return fmt.Errorf("cannot upgrade to format %d: restart %s with the new version", fsm.NewestFormat, cli.Both(old))
}

// upgradeObstacles returns the names of the members that cannot read a format, and of those that did not respond.
func upgradeObstacles(rows []MemberStatus, format uint32) (old, silent []string) {
	for _, r := range rows {
		if r.Status == nil {
			silent = append(silent, r.name())
		} else if r.Status.GetNewestFormat() < format {
			old = append(old, r.name())
		}
	}
	return old, silent
}

// formatsOf returns the cluster's format, and the newest one that any member reads.
func formatsOf(rows []MemberStatus) (format, newest uint32) {
	format, newest = fsm.Format, fsm.Format // older versions report neither
	for _, r := range rows {
		format, newest = max(format, r.Status.GetFormat()), max(newest, r.Status.GetNewestFormat())
	}
	return format, newest
}

// upgradeAdvice returns the next step of a rolling upgrade; empty if none is in progress.
func upgradeAdvice(rows []MemberStatus) string {
	format, newest := formatsOf(rows)
	switch old, silent := upgradeObstacles(rows, newest); {
	case newest <= format:
		return ""
	case len(silent) > 0: // first, because restarting another member could cost the quorum
		return fmt.Sprintf("bring back or remove %s before you continue the upgrade to format %d", cli.Both(silent), newest)
	case len(old) > 0:
		return fmt.Sprintf(`restart %s with the new version%s, then run "keyquorum upgrade"`,
			cli.Both(old), cli.Plural(len(old), "", ", one at a time"))
	}
	return fmt.Sprintf(`all members read format %d: run "keyquorum upgrade". `+
		"After that, nodes cannot go back to the old version", newest)
}
