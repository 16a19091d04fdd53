package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type backupShowCommand struct {
	File    string `arg:"" help:"The backup or archive, or - for standard input."`
	Keyring string `placeholder:"KEYRING" help:"Also check with this keyring that nobody has changed the backup."`

	cli.Format

	files int // of an archive
}

func (c *backupShowCommand) Run(ctx context.Context, s *cli.Session) error {
	b, err := c.read(ctx, s)
	if err != nil {
		return err
	}
	answer := struct {
		backupSummary
		Authenticated bool              `json:"authenticated"`
		Files         int               `json:"files,omitempty"`
		APITokens     []json.RawMessage `json:"apiTokens"`
	}{summarizeBackup(b), c.Keyring != "", c.files, []json.RawMessage{}}
	var tokens []*v1.APIToken
	for _, t := range b.State.APITokens() {
		token := rpc.APITokenMessage(t)
		text, err := cli.JSON(token)
		if err != nil {
			return err
		}
		tokens, answer.APITokens = append(tokens, token), append(answer.APITokens, json.RawMessage(text))
	}
	return s.Answer(answer, nil, func(out *cli.Printer) {
		if answer.Authenticated {
			out.Printf("The backup is intact, and the keyring authenticates it.\n")
		} else {
			out.Printf("The backup's checksums match. To authenticate it, add --keyring.\n")
		}
		if c.files > 0 {
			out.Printf("It is in an archive, with %d files of the cluster's folder.\n", c.files)
		}
		answer.print(out)
		if len(tokens) == 0 {
			out.Printf("\nIt has no API tokens.\n")
			return
		}
		out.Printf("\nAPI tokens. A recovery revokes them, unless you pass --keep-all-api-tokens or --keep-api-token NAME:\n")
		PrintAPITokens(out, tokens)
	})
}

func (c *backupShowCommand) read(ctx context.Context, s *cli.Session) (*backup.Backup, error) {
	file := s.Stdin
	if c.File != "-" {
		f, err := os.Open(c.File)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		file = f
	}
	p := cli.StartProgress(s, "Reading the backup")
	defer p.Stop()
	file, files, err := unwrap(io.TeeReader(file, p))
	if err != nil {
		return nil, err
	}
	c.files = len(files)
	if c.Keyring == "" {
		return backup.Inspect(file)
	}
	ring, err := cli.LoadKeyring(ctx, "--keyring", c.Keyring)
	if err != nil {
		return nil, err
	}
	return backup.Read(file, ring)
}

// backupSummary is what both backup commands print.
type backupSummary struct {
	ClusterID string `json:"clusterId"`
	backup.Meta
	Sessions      int    `json:"sessions"`
	Revision      uint64 `json:"revision"`
	MasterKey     uint32 `json:"masterKey"`
	AuditSequence uint64 `json:"auditSequence"`
	AuditHash     string `json:"auditHash"`
}

func summarizeBackup(b *backup.Backup) backupSummary {
	head := b.State.AuditHead()
	return backupSummary{
		ClusterID: b.State.ClusterID(), Meta: b.Meta, Sessions: b.State.SessionCount(), Revision: b.State.Revision(),
		MasterKey: b.State.PrimaryMasterKey(), AuditSequence: head.Sequence, AuditHash: head.Hash.String(),
	}
}

func (b backupSummary) print(out *cli.Printer) {
	source, sessions, late := "running node ", "not included", ""
	if b.Stopped {
		source = "stopped node "
	}
	if b.WithSessions {
		sessions = strconv.Itoa(b.Sessions)
	}
	if b.LastIndex > b.CommitIndex {
		late = fmt.Sprintf("%d (keys ended: %d, API tokens revoked: %d)",
			b.LastIndex-b.CommitIndex, b.LateKeys, b.LateAPITokens)
	}
	out.Fields(cli.Fields{
		{"cluster", b.ClusterID},
		{"complete before", cli.Time(b.CompleteBefore)},
		{"created", cli.Time(b.Created)},
		{"source", source + b.Node},
		{"sessions", sessions},
		{"commit index", strconv.FormatUint(b.CommitIndex, 10)},
		{"later entries", late},
		{"master key", strconv.FormatUint(uint64(b.MasterKey), 10)},
		{"audit records", strconv.FormatUint(b.AuditSequence, 10)},
		{"audit head", b.AuditHash},
	})
	if b.CompleteBefore.Unix() == 0 {
		out.Paragraph("It is unknown which logouts the backup lacks, because the log has no time, or its time is ahead of a " +
			"later clock reading. Check the clock of the machine that created the backup, or use another node.")
		return
	}
	out.Paragraph("Every logout and revocation confirmed before %s is in the backup. Later ones may be missing.",
		cli.Time(b.CompleteBefore))
}
