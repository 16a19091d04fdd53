package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/pace"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type keyringRotateCommand struct {
	Keyring string `arg:"" help:"The keyring's file."`
	Wait    bool   `percall:"" help:"Wait, and show the progress, until all signing keys are encrypted with the new master key."`

	cli.Cluster
}

func (c *keyringRotateCommand) Run(ctx context.Context, s *cli.Session) error {
	store, err := cli.OpenKeyring("KEYRING", c.Keyring)
	if err != nil {
		return err
	}
	id, err := store.Rotate(ctx)
	if err != nil {
		return err
	}
	copies := UpdateKeyringCopies(ctx, s, store.Path())
	if !s.JSON {
		s.Out.Printf("Added master key %d to %s.\n", id, c.Keyring)
		copies.Print(s.Out)
		s.Out.Printf("\n%s\n", s.Out.Paint(cli.Bold, "Back this file up now."))
		s.Out.Printf("Then %s.\n", howToDeliver(store.Path()))
		s.Out.Printf("They use the key once all of them have it: \"%s keyring %s --wait\".\n", cli.Program, c.Keyring)
		if !c.Wait {
			s.Out.Printf("After that, remove the older ones: \"%s keyring drop %s --unused\".\n", cli.Program, c.Keyring)
		}
	}
	key := &v1.MasterKey{Id: id, State: v1.MasterKey_NEXT}
	if c.Wait {
		key, err = awaitRotation(ctx, s, c.Client, id)
	} else {
		s.Offline("without --wait: only the file is changed")
	}
	return s.Answer(key, err, func(out *cli.Printer) {
		if c.Wait {
			out.Printf("\nAll keys are sealed under master key %d.\n", id)
			out.Paragraph(`Remove the older ones with "keyquorum keyring drop %s --unused". %s`, c.Keyring, backUpFirst)
		}
	})
}

// awaitRotation waits until the master key is the primary one and nothing is sealed under another one. It prints the progress when it changes.
func awaitRotation(ctx context.Context, s *cli.Session, client *rpcclient.Client, id uint32) (*v1.MasterKey, error) {
	for printed := ""; ; {
		status, err := client.KeyringStatus(ctx)
		key := masterKeyOf(status, id)
		progress := "held by " + holders(status, key)
		switch {
		case cli.IsAny(err, rpcclient.ErrUnavailable, rpcclient.ErrDeadlineExceeded):
			progress = "no node answers"
		case err != nil:
			return nil, err
		case key.GetState() == v1.MasterKey_OLDER, key.GetState() == v1.MasterKey_RETIRED: // UNUSED: the leader lacks it
			return nil, fmt.Errorf("master key %d is already %s", id, stateName(key.GetState()))
		case key.GetState() == v1.MasterKey_PRIMARY && status.GetKeysToRewrap() == 0:
			return key, nil
		case key.GetState() == v1.MasterKey_PRIMARY:
			keys, left := status.GetKeys(), status.GetKeysToRewrap()
			progress = fmt.Sprintf("sealed again: %d of %d keys", keys-min(keys, left), keys)
		}
		if progress != printed {
			s.Err.Printf("%s\n", progress)
			printed = progress
		}
		if !pace.Sleep(ctx, time.Second) {
			return nil, ctx.Err()
		}
	}
}
