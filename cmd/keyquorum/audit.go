package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type auditCommand struct {
	Show   recordsCommand     `cmd:"" name:" " default:"withargs" hidden:""`
	Verify auditVerifyCommand `cmd:"" example:"audit verify cluster/n1/data/audit" help:"Check a node's audit files. Their records must be one chain of hashes, and a majority of the nodes must have the last one too. The exit code is 0 if all is good, 1 if not, and 3 if no majority answers."`
}

type recordsCommand struct {
	From   uint64 `percall:"" placeholder:"1" help:"The first record to show. Default: the last ten."`
	Follow bool   `percall:"" help:"Also show new records as they come."`

	cli.Cluster
}

func (c *recordsCommand) Run(ctx context.Context, s *cli.Session) error {
	if c.From == 0 {
		s.Ignored("with 0: the first record is 1", "from")
		head, err := c.Client.AuditHead(ctx)
		if err != nil {
			return err
		}
		c.From = max(10, head.GetStoredSequence()) - 9
	}
	for req := (&v1.AuditServiceListRequest{From: c.From}); ; {
		page, err := c.Client.AuditList(ctx, req)
		for _, r := range page.GetRecords() {
			if err := s.Answer(r, nil, func(out *cli.Printer) { out.Printf("%s\n", auditLine(r)) }); err != nil {
				return err
			}
			req.From = r.GetSequence() + 1
		}
		if err != nil || s.Out.Err() != nil || len(page.GetRecords()) == 0 && !c.Follow {
			return err
		}
		if len(page.GetRecords()) == 0 && sleep(ctx, time.Second) != nil {
			return nil // the user has ended it
		}
	}
}

// auditLine returns a record as a line of text.
func auditLine(r *v1.AuditRecord) string {
	words := []string{fmt.Sprintf("%6d", r.GetSequence()), cli.Stamp(r.GetTime()), r.GetKind()}
	add := func(name, value string) {
		if value != "" {
			words = append(words, name+value)
		}
	}
	add("", r.GetSubject())
	add("session ", r.GetSession())
	add("key ", r.GetKeyId())
	add("was ", r.GetPreviousKeyId())
	add("for ", r.GetReason())
	if n := r.GetKeys(); n > 0 {
		add("keys ended: ", strconv.FormatUint(n, 10))
	}
	add("jti ", r.GetTokenId())
	if r.GetExpiresAt() != nil {
		add("until ", cli.Stamp(r.GetExpiresAt()))
	}
	for _, change := range r.GetChanges() {
		add("", fmt.Sprintf("%s: %q to %q", change.GetName(), change.GetFrom(), change.GetTo()))
	}
	add("by ", r.GetActor())
	add("from ", r.GetSource())
	add("at ", r.GetNode())
	return strings.Join(words, "  ")
}
