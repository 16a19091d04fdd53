package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/auditfile"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type auditVerifyCommand struct {
	Files   []string `arg:"" name:"file" help:"The folder \"audit\" in a node's data directory, or all files in it."`
	Head    string   `percall:"" placeholder:"RECORD:HASH" help:"Do not ask the nodes. Compare the files with the head (last record and hash) that an earlier check printed."`
	Partial bool     `percall:"" help:"Accept that the oldest records are missing. Use it if the node deletes old audit files."`

	cli.Cluster

	kept audit.Head // of --head
}

func (c *auditVerifyCommand) Check() (faults []string) {
	for _, path := range c.Files {
		if _, err := os.Stat(path); err != nil {
			faults = append(faults, err.Error())
		}
	}
	if err := c.parseHead(); c.Head != "" && err != nil {
		faults = append(faults, "--head: "+err.Error())
	}
	return faults
}

func (c *auditVerifyCommand) parseHead() error {
	number, digits, _ := strings.Cut(c.Head, ":")
	sequence, err := strconv.ParseUint(number, 10, 64)
	if err != nil || sequence == 0 {
		return fmt.Errorf("%q does not begin with the number of a record and a colon", c.Head)
	}
	hash, err := audit.ParseHash(digits)
	c.kept = audit.Head{Sequence: sequence, Hash: hash}
	return err
}

func (c *auditVerifyCommand) Run(ctx context.Context, s *cli.Session) error {
	check := c.compareMembers
	if c.Head != "" {
		check = c.compareKept
		s.Offline("with --head: no node is asked")
	}
	chain, err := check(ctx)
	fault, found := errors.AsType[*auditFault](err)
	if err != nil && !found {
		return err
	}
	if first := chain.Before.Sequence + 1; first > 1 && !c.Partial {
		fault = &auditFault{1, fmt.Sprintf("audit record 1 is missing: the files begin with record %d. If the older ones were dropped for their age, add --partial", first)}
	}
	return c.print(s, chain, fault)
}

// compareKept checks the files against --head. If they are wrong, the error is an *auditFault.
func (c *auditVerifyCommand) compareKept(ctx context.Context) (*auditfile.Chain, error) {
	head := c.kept
	chain, err := c.read(ctx, head.Sequence)
	switch {
	case err != nil:
		return nil, err
	case head.Sequence < chain.Before.Sequence:
		return nil, cli.Usagef("--head: the files begin with record %d, which comes after the record in --head", chain.Before.Sequence+1)
	case head.Sequence <= chain.Last() && chain.Head(head.Sequence) != head:
		return chain, &auditFault{head.Sequence, fmt.Sprintf("audit record %d does not have the hash in --head: it or an earlier record was changed", head.Sequence)}
	}
	return chain, checkEnd(chain, head.Sequence)
}

// compareMembers checks the files against what a majority of the members has. If they are wrong, the error is an *auditFault.
func (c *auditVerifyCommand) compareMembers(ctx context.Context) (*auditfile.Chain, error) {
	head, err := c.Client.AuditHead(ctx)
	if err != nil {
		return nil, err
	}
	res, err := c.Client.Members(ctx)
	if err != nil {
		return nil, err
	}
	chain, err := c.read(ctx, head.GetSequence())
	if err != nil {
		return nil, err
	}
	wrong := chain.FirstWrong(func(h audit.Head) bool {
		if h.Sequence < chain.Last() {
			hash, dropped := c.majorityHash(ctx, res.GetMembers(), h.Sequence, 0)
			return dropped != nil || hash == h.Hash.String()
		}
		var hash string
		hash, err = c.majorityHash(ctx, res.GetMembers(), h.Sequence, writeDelay)
		return err != nil || hash == h.Hash.String()
	})
	switch {
	case err != nil:
		return nil, err
	case wrong > 0:
		return chain, &auditFault{wrong, fmt.Sprintf("audit record %d differs from the record that a majority of the members has", wrong)}
	}
	return chain, checkEnd(chain, head.GetSequence())
}

// checkEnd returns an *auditFault if the files do not contain all records up to upTo, or if what comes after the chain is damaged.
func checkEnd(chain *auditfile.Chain, upTo uint64) error {
	next := chain.Last() + 1
	switch {
	case chain.Fault != nil:
		return &auditFault{next, chain.Fault.Error()}
	case next <= upTo:
		return &auditFault{next, fmt.Sprintf("audit record %d and all after it are missing", next)}
	}
	return nil
}

// writeDelay is how long a node can take to write the record of a change that it has applied.
const writeDelay = 3 * time.Second

// read reads the files. If they end before upTo, it waits up to writeDelay for the missing records.
func (c *auditVerifyCommand) read(ctx context.Context, upTo uint64) (*auditfile.Chain, error) {
	for until := time.Now().Add(writeDelay); ; {
		paths, err := auditPaths(c.Files)
		if err != nil {
			return nil, err
		}
		chain, err := auditfile.ReadChain(paths)
		if err != nil || chain.Fault != nil || chain.Last() >= upTo || time.Now().After(until) {
			return chain, err
		}
		if !pace.Sleep(ctx, cli.RetryPause) {
			return nil, ctx.Err()
		}
	}
}

// auditPaths returns the files in the order of their records.
func auditPaths(given []string) ([]string, error) {
	var paths []string
	for _, path := range given {
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		if !info.IsDir() {
			if info.Name() != auditfile.RetainedFile { // audit/* matches it
				paths = append(paths, path)
			}
			continue
		}
		found, err := auditfile.Files(path)
		if err != nil {
			return nil, err
		}
		paths = append(paths, found...)
	}
	if len(paths) == 0 {
		return nil, cli.Usagef("there are no audit files (*%s) in %q", auditfile.Suffix, given[0])
	}
	// The names are numbers with leading zeros.
	slices.SortFunc(paths, func(a, b string) int { return cmp.Compare(filepath.Base(a), filepath.Base(b)) })
	return slices.Compact(paths), nil
}

// majorityHash returns the hash that a majority of the members has for a record; empty if they do not have the record. It asks again
// until the timeout, as some members may not have written it yet.
func (c *auditVerifyCommand) majorityHash(ctx context.Context, members []*v1.Member, sequence uint64, timeout time.Duration) (string, error) {
	for until := time.Now().Add(timeout); ; {
		late := !time.Now().Before(until)
		votes := map[string]int{}
		var told strings.Builder
		hashes, errs := eachMember(&c.Cluster, members, func(_ *v1.Member, node *rpcclient.Client) (string, error) { return hashAt(ctx, node, sequence) })
		for i, hash := range hashes {
			if errs[i] != nil {
				fmt.Fprintf(&told, "; %s: %v", members[i].GetName(), cli.Plain(errs[i]))
				continue
			}
			fmt.Fprintf(&told, "; %s: %.16s", members[i].GetName(), cmp.Or(hash, "no such record"))
			if votes[hash]++; votes[hash] > len(members)/2 && (hash != "" || late) {
				return hash, nil
			}
		}
		if late {
			return "", fmt.Errorf("%w: no majority of the members agrees on audit record %d%s", rpcclient.ErrUnavailable, sequence, told.String())
		}
		if !pace.Sleep(ctx, cli.RetryPause) {
			return "", ctx.Err()
		}
	}
}

// hashAt returns the hash that a member has for a record; empty if it does not have the record.
func hashAt(ctx context.Context, node *rpcclient.Client, sequence uint64) (string, error) {
	page, err := node.AuditList(ctx, &v1.AuditServiceListRequest{From: sequence, PageSize: 1})
	if err != nil || len(page.GetRecords()) == 0 {
		return "", err
	}
	if first := page.GetRecords()[0]; first.GetSequence() == sequence {
		return first.GetHash(), nil
	}
	return "", errors.New("it has deleted this record, or never had it")
}

// auditAnswer is the result of a check, as --json prints it.
type auditAnswer struct {
	Good  bool   `json:"good"`
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Head is the last record and its hash, for --head; empty if something is wrong.
	Head string `json:"head,omitempty"`
	*auditFault
}

// auditFault says which record is the first wrong one, and what is wrong.
type auditFault struct {
	Record uint64 `json:"record"`
	Fault  string `json:"fault"`
}

func (f *auditFault) Error() string { return f.Fault }

func (c *auditVerifyCommand) print(s *cli.Session, chain *auditfile.Chain, fault *auditFault) error {
	a := auditAnswer{Good: fault == nil, First: chain.Before.Sequence + 1, Last: chain.Last(), auditFault: fault}
	if a.Good {
		a.Head = fmt.Sprintf("%d:%s", a.Last, chain.Head(a.Last).Hash)
	}
	return s.Verdict(a.Good, a, nil, func(out *cli.Printer) {
		if a.Good {
			out.Printf("%s: audit records %d to %d\n", out.Paint(cli.Green, "good"), a.First, a.Last)
			out.Fields(cli.Fields{{"head", a.Head}})
			return
		}
		out.Printf("%s: %s\n", out.Paint(cli.Red, "bad"), a.Fault)
		out.Fields(cli.Fields{{"next", "keep a copy of the files. Then stop the node, remove its audit folder and start it: it gets the records from other members"}})
	})
}
