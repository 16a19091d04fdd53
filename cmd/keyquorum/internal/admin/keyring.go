package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/seal"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Keyring has the commands for the master keyring.
type Keyring struct {
	Show   MasterKeys           `cmd:"" name:" " default:"withargs" hidden:""`
	Init   keyringInitCommand   `cmd:"" example:"keyring init keyring" help:"Create the master keyring of a new cluster. Each node needs a copy. If it is lost, all keys are lost."`
	Rotate keyringRotateCommand `cmd:"" example:"keyring rotate cluster/root/keyring" help:"Add a new master key. If the file is root/keyring in a folder of setup or start, the nodes' copies there get it too. Then deliver it with \"keyquorum push\". Once all nodes have the new key, the cluster encrypts all signing keys again with it."`
	Drop   keyringDropCommand   `cmd:"" example:"keyring drop cluster/root/keyring --unused" help:"Stop using a master key. It is removed from the cluster, the file, and the nodes' copies in a folder of setup or start; then deliver it with \"keyquorum push\". This is refused while a signing key is still encrypted with it. Backups from before the rotation need this key: first create a new backup, or keep a copy of the file."`
}

type keyringInitCommand struct {
	File      string `arg:"" help:"The file to create."`
	IfMissing bool   `percall:"" help:"If the file already has a keyring, keep it and succeed."`

	cli.Format
}

func (c *keyringInitCommand) Run(ctx context.Context, s *cli.Session) error {
	store, err := cli.OpenKeyring("FILE", c.File)
	if err != nil {
		return err
	}
	err = store.Init(ctx)
	made := err == nil
	if errors.Is(err, fs.ErrExist) {
		if !c.IfMissing {
			return fmt.Errorf("%s already exists and was not changed: a cluster may need it", c.File)
		}
		_, err = store.Load(ctx) // it has to be a keyring that a node would accept
	}
	return s.Answer(map[string]any{"keyring": c.File, "made": made}, err, func(out *cli.Printer) {
		if !made {
			out.Printf("There is a keyring at %s already. It was not changed.\n", c.File)
			return
		}
		out.Printf("Wrote the master keyring to %s, readable by its owner only.\n\n%s\n", c.File, out.Paint(cli.Bold, "Back this file up now."))
		out.Paragraph("It encrypts all users' keys: if it is lost, every key is lost, and no token can be verified. Whoever has it can read every key. Each node needs a copy.")
	})
}

type keyringDropCommand struct {
	Keyring   string  `arg:"" help:"The keyring's file."`
	MasterKey *uint32 `percall:"" placeholder:"ID" help:"The master key's id, as \"keyquorum keyring\" shows it."`
	Unused    bool    `percall:"" help:"Drop all master keys that are older than the primary one. This is refused until the rotation is complete."`

	cli.Cluster
}

func (c *keyringDropCommand) Check() []string {
	switch {
	case c.MasterKey == nil && !c.Unused:
		return []string{"missing flags: --master-key or --unused"}
	case c.MasterKey != nil && c.Unused:
		return []string{"--unused: cannot be used together with --master-key"}
	}
	return nil
}

func (c *keyringDropCommand) Run(ctx context.Context, s *cli.Session) error {
	store, err := cli.OpenKeyring("KEYRING", c.Keyring)
	if err != nil {
		return err
	}
	ring, err := store.Load(ctx)
	if err != nil {
		return err
	} else if !c.Unused && !ring.Has(*c.MasterKey) {
		return fmt.Errorf("%s: %w", c.Keyring, seal.ErrNoSuchKey)
	}
	status, err := c.Client.KeyringStatus(ctx)
	if err != nil {
		return err
	}
	var primary uint32
	for _, k := range status.GetMasterKeys() {
		if k.GetState() == v1.MasterKey_PRIMARY {
			primary = k.GetId()
		}
	}
	if primary == 0 {
		return fmt.Errorf("%w: there is no primary master key", cli.ErrBadAnswer)
	}
	ids := slices.DeleteFunc(ring.IDs(), func(id uint32) bool { return id == primary })
	if !c.Unused {
		ids = []uint32{*c.MasterKey}
	} else if newestOf(ring) != primary || status.GetKeysToRewrap() > 0 {
		return fmt.Errorf(`the rotation to master key %d is not complete, and nothing was dropped: see "keyquorum keyring %s", or add --wait to that`, newestOf(ring), c.Keyring)
	}
	for _, id := range ids {
		if err := c.drop(ctx, s, store, id, primary); err != nil {
			return err
		}
	}
	switch {
	case s.JSON:
	case len(ids) == 0:
		s.Out.Printf("%s has only the primary master key.\n", c.Keyring)
	default:
		s.Out.Printf("Next, %s.\n", howToDeliver(store.Path()))
	}
	return nil
}

func (c *keyringDropCommand) drop(ctx context.Context, s *cli.Session, store *seal.Store, id, primary uint32) error {
	res, err := c.Client.RetireMasterKey(ctx, &v1.RetireMasterKeyRequest{MasterKey: id})
	if err == nil {
		err = store.Drop(ctx, id, primary)
	}
	if err != nil {
		return err
	}
	copies := UpdateKeyringCopies(ctx, s, store.Path(), id)
	s.Warnf(`backups that were created with master key %d cannot be restored with this keyring: keep a copy of the `+
		`keyring from before for as long as you keep them, or run "keyquorum backup create" now`, id)
	return s.Answer(res, nil, func(out *cli.Printer) {
		out.Printf("Dropped master key %d from %s.\n", id, c.Keyring)
		copies.Print(out)
	})
}

func newestOf(ring *seal.Keyring) uint32 { return ring.IDs()[len(ring.IDs())-1] }

// howToDeliver says how a changed keyring gets to the nodes.
func howToDeliver(path string) string {
	if root := filepath.Dir(path); filepath.Base(root) == "root" {
		return fmt.Sprintf(`deliver it to the nodes: "%s push %s"`, cli.Program, filepath.Dir(root))
	}
	return "copy it to each node that does not read it from here"
}
