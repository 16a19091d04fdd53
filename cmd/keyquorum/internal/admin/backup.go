package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/backup/stopped"
	"github.com/keyquorum/keyquorum/internal/compat/migrate"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

// Backup has the commands for backups.
type Backup struct {
	Create backupCreateCommand `cmd:"" example:"backup create cluster --output cluster.tar.gz" help:"Back up a running cluster or a stopped node. The backup has the settings, the hashes of the API tokens, and the hash of the last audit record. With DIR, it is a secret archive that also has the keys and certificates, ready for \"keyquorum restore\". Without DIR, keep a copy of the keyring too, because a recovery needs both."`
	Show   backupShowCommand   `cmd:"" example:"backup show keyquorum.backup" help:"Check a backup and show what it contains."`
}

type backupCreateCommand struct {
	Dir string `arg:"" optional:"" nonempty:"" help:"The cluster's folder. The archive gets its files, but no data directory. The cluster is asked with DIR/operator/client.yaml."`

	Output       string `percall:"" nonempty:"" placeholder:"FILE" help:"The file to write. Default: standard output."`
	DataDir      string `percall:"" nonempty:"" placeholder:"DIR" help:"Read the data directory of a stopped node, instead of asking the cluster. Nothing in it is changed."`
	ThisNode     bool   `percall:"" help:"Like --data-dir and --keyring, for the stopped node of this machine's unit keyquorum or keyquorum-single."`
	Keyring      string `placeholder:"KEYRING" help:"The node's keyring. Required with --data-dir."`
	WithSessions bool   `percall:"" help:"Include the sessions. Needs a stopped node: --this-node, --data-dir, or n1 in DIR."`

	cli.Cluster
}

func (c *backupCreateCommand) Check() (faults []string) {
	if c.Dir != "" && c.DataDir != "" || c.ThisNode && c.Dir+c.DataDir != "" {
		faults = append(faults, "DIR, --this-node and --data-dir: cannot be used together: choose one")
	}
	if c.WithSessions && c.Dir+c.DataDir == "" && !c.ThisNode {
		faults = append(faults, "--with-sessions: needs --data-dir, --this-node or DIR, as running nodes never send keys: "+
			"stop one node, and back it up")
	}
	if c.DataDir != "" && c.Keyring == "" {
		faults = append(faults, "--keyring: is required with --data-dir, to authenticate the backup: "+
			"name the node's keyring, or its settings file with --config")
	}
	return faults
}

func (c *backupCreateCommand) Run(ctx context.Context, s *cli.Session) error {
	toStdout := c.Output == "" || c.Output == "-"
	if toStdout && s.Out.Terminal() {
		return cli.Usagef("--output: a backup is binary: name a file, or redirect standard output")
	}
	if toStdout && c.Dir != "" {
		if err := s.Out.MakePrivate(); err != nil {
			s.Warnf("other users may be able to read the archive: %v: use --output", err)
		}
	}
	var b *backup.Backup
	write := func(w io.Writer) (err error) {
		p := cli.StartProgress(s, "Creating the backup")
		defer p.Stop()
		b, err = c.create(ctx, s, w, p)
		return err
	}
	var err error
	report := s.Out
	if toStdout {
		report, err = s.Err, write(s.Out)
	} else {
		err = writeOutput(ctx, c.Output, c.Dir, write)
	}
	switch {
	case err != nil:
		return err
	case s.JSON:
		return report.JSON(summarizeBackup(b))
	}
	if c.Dir == "" {
		report.Printf("Created a backup.\n")
	} else {
		report.Printf("Created an archive. Keep it secret, and on another disk: it has the keyring and all credentials.\n")
	}
	summarizeBackup(b).print(report)
	return nil
}

func (c *backupCreateCommand) create(ctx context.Context, s *cli.Session, w io.Writer, p *cli.Progress) (*backup.Backup, error) {
	switch {
	case c.Dir != "":
		s.Ignored("with DIR", "addr", "tls-ca", "tls-cert", "tls-key", "api-token-file")
		return c.fromFolder(ctx, s, w, p)
	case c.ThisNode:
		return c.fromNodeIn(ctx, w, p, packagedSettings...)
	case c.DataDir != "":
		return c.fromDataDir(ctx, w, p)
	}
	s.Ignored("without --data-dir", "keyring")
	return c.fromCluster(ctx, w)
}

func (c *backupCreateCommand) fromCluster(ctx context.Context, w io.Writer) (*backup.Backup, error) {
	res, err := c.Client.CreateBackup(ctx)
	if cli.IsAny(err, rpcclient.ErrUnimplemented, rpcclient.ErrUnavailable, rpcclient.ErrDeadlineExceeded) {
		if e, ok := errors.AsType[*rpcclient.Error](err); ok {
			e.Message += "; if the cluster has lost its quorum or runs an older version, stop a node and use --data-dir or --this-node"
		}
	}
	if err != nil {
		return nil, err
	}
	b, err := backup.Inspect(bytes.NewReader(res.GetBackup()))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", cli.ErrBadAnswer, err)
	}
	_, err = w.Write(res.GetBackup())
	return b, err
}

func (c *backupCreateCommand) fromDataDir(ctx context.Context, w io.Writer, p *cli.Progress) (*backup.Backup, error) {
	ring, err := cli.LoadKeyring(ctx, "--keyring", c.Keyring)
	if err != nil {
		return nil, err
	}
	if err := migrate.Check(c.DataDir); err != nil {
		return nil, err
	}
	b, err := stopped.Read(ctx, c.DataDir, stopped.Options{
		Keyring: ring, WithSessions: c.WithSessions, Now: time.Now(), Progress: p,
	})
	if err != nil {
		return nil, err
	}
	p.Step("Writing the backup")
	return b, backup.Write(io.MultiWriter(w, p), b, ring)
}

// writeOutput writes a backup to path, for its owner only. An earlier backup stays until the new one is on the disk.
// dir is the cluster's folder, if the backup is an archive.
func writeOutput(ctx context.Context, path, dir string, write func(io.Writer) error) error {
	if err := checkReplaceable(ctx, path, dir); err != nil {
		return fmt.Errorf("--output: %w: name another file", err)
	}
	return plainfile.Write(path, write)
}

// checkReplaceable keeps a mistyped path from destroying another file, such as the keyring. Only an archive
// of the same cluster replaces an archive, which has the keyring too.
func checkReplaceable(ctx context.Context, path, dir string) error {
	f, err := plainfile.OpenFile(path, os.O_RDONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	var saved io.Reader = f
	if dir != "" {
		var files Files
		if saved, files, err = unwrap(f); err != nil {
			return fmt.Errorf("%s exists and is not a complete archive", path)
		} else if isOfAnotherCluster(ctx, files, dir) {
			return fmt.Errorf("%s has the keyring of another cluster than %s, and may be its only copy", path, dir)
		}
	}
	if _, err := backup.Check(io.LimitReader(saved, 1<<10)); errors.Is(err, backup.ErrNotBackup) {
		return fmt.Errorf("%s exists and is not a backup", path)
	}
	return nil
}
