package oldcli

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/compat/migrate"
)

// Migrate converts a data directory of release 0.0.1.
type Migrate struct {
	DataDir string `placeholder:"DIR" help:"The stopped node's data directory. Required."`
	Keyring string `placeholder:"KEYRING" help:"The cluster's master keyring, as for serve. Required."`
	DryRun  bool   `percall:"" help:"Change nothing: show where the node's log ends, and whether it can be converted."`

	MostUpToDate bool `percall:"" help:"Confirm that you convert only this node, and that it has the most up-to-date log among a majority of the voters. Required if the cluster has several voters."`

	cli.Format
}

func (c *Migrate) Check() (faults []string) {
	if c.DataDir == "" {
		faults = append(faults, "--data-dir: is required: name the stopped node's data directory")
	}
	if c.Keyring == "" {
		faults = append(faults, "--keyring: is required: name the keyring that the node ran with")
	}
	return faults
}

func (c *Migrate) Run(ctx context.Context, s *cli.Session) error {
	keyring, err := cli.LoadKeyring(ctx, "--keyring", c.Keyring)
	if err != nil {
		return err
	}
	var warnings bytes.Buffer
	p := cli.StartProgress(s, "Converting the data directory")
	r, err := migrate.Migration{
		Dir: c.DataDir, Keyring: keyring, Now: time.Now(), DryRun: c.DryRun, MostUpToDate: c.MostUpToDate,
		Logger: slog.New(slog.NewTextHandler(&warnings, nil)),
	}.Run(ctx)
	p.Stop()
	_, _ = warnings.WriteTo(s.Err)
	if r.Summary != nil && !c.JSON && (err == nil || c.DryRun) {
		s.Out.Fields(cli.Fields{
			{"node", r.Node},
			{"old cluster", r.Cluster},
			{"voters", strings.Join(r.Voters, ", ")},
			{"last entry", fmt.Sprintf("term %d, index %d", r.LastTerm, r.LastIndex)},
			{"users", strconv.Itoa(r.Users)},
			{"API tokens", strconv.Itoa(r.APITokens)},
		})
		s.Out.Printf("\n")
	}
	return s.Answer(r, err, func(out *cli.Printer) { c.advise(out, r) })
}

func (c *Migrate) advise(out *cli.Printer, r migrate.Result) {
	switch {
	case r.Migrated:
		out.Printf("Migrated %s.\nThe original files are in %s.\n", c.DataDir, r.Original)
		out.Paragraph(`Start this node with "keyquorum serve", and any others with empty data directories. ` +
			`Client certificates with the role issuer now need the role revoker to revoke or rotate.`)
	case r.Summary != nil:
		out.Printf("%s can be migrated. Nothing was changed.\n", c.DataDir)
	case r.Original != "":
		out.Printf("%s is already migrated. The original files are in %s.\n", c.DataDir, r.Original)
	default:
		out.Printf("%s needs no migration. Nothing was changed.\n", c.DataDir)
	}
	if r.Summary != nil && !r.SoleVoter() {
		out.Paragraph("Migrate only one node: among at least %d of the voters, all stopped, the one whose last entry "+
			"has the highest term, and then the highest index. Any other node may lack revocations. "+
			"See docs/operating/migrating.md.", len(r.Voters)/2+1)
	}
}
