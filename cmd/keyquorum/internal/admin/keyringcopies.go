package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/seal"
)

// KeyringCopies is the result of UpdateKeyringCopies.
type KeyringCopies struct {
	updated []string
	failed  bool
}

// WereCurrent reports whether there was nothing to do.
func (c KeyringCopies) WereCurrent() bool { return len(c.updated) == 0 && !c.failed }

// Succeeded reports whether all copies are current now.
func (c KeyringCopies) Succeeded() bool { return !c.failed }

// Print lists the copies that were replaced.
func (c KeyringCopies) Print(out *cli.Printer) {
	for _, path := range c.updated {
		out.Printf("Updated the copy of the keyring in %s.\n", path)
	}
}

// UpdateKeyringCopies replaces the older copies in the nodes' folders, if path is root/keyring in a folder of setup.
// dropped has the master keys that were just removed from it. It warns of each copy that it leaves different.
func UpdateKeyringCopies(ctx context.Context, s *cli.Session, path string, dropped ...uint32) (c KeyringCopies) {
	root, err := filepath.Abs(path)
	if err != nil || filepath.Base(root) != "keyring" {
		return c
	}
	cluster := filepath.Dir(filepath.Dir(root))
	if filepath.Base(filepath.Dir(root)) != "root" {
		if first := filepath.Join(cluster, "root", "keyring"); isVersionOf(ctx, root, first) {
			s.Warnf("%s is a node's copy, and only it was changed: copy it to %s and to the other nodes' folders", path, first)
		}
		return c
	}
	nodes, _ := fs.Glob(os.DirFS(cluster), "*/serve.yaml") // only a malformed pattern is an error
	for _, settings := range nodes {
		copied := filepath.Join(cluster, filepath.Dir(settings), "keyring")
		switch updated, err := updateCopy(ctx, s, root, copied, dropped); {
		case errors.Is(err, fs.ErrNotExist): // the node gets its keyring elsewhere
		case err != nil:
			s.Warnf("%s was not updated: %v", copied, err)
			c.failed = true
		case updated:
			c.updated = append(c.updated, copied)
		}
	}
	return c
}

func isVersionOf(ctx context.Context, one, other string) bool {
	_, _, err := masterKeysOf(ctx, one, other)
	return err == nil
}

// masterKeysOf returns the ids in two versions of one keyring, the newest last.
func masterKeysOf(ctx context.Context, root, copied string) (current, held []uint32, err error) {
	first, err := seal.File(root).Load(ctx)
	if err != nil {
		return nil, nil, err
	}
	other, err := seal.File(copied).Load(ctx)
	if err != nil {
		return nil, nil, err
	}
	if _, err := first.Compare(other, func(uint32) bool { return false }); err != nil {
		return nil, nil, fmt.Errorf("it belongs to another cluster than %s: put the one that the nodes use in place of the other", root)
	}
	return first.IDs(), other.IDs(), nil
}

// updateCopy replaces a copy only if it is older than root. Somebody may have rotated the copy instead, which can
// then be the only file with the key that the cluster uses.
func updateCopy(ctx context.Context, s *cli.Session, root, copied string, dropped []uint32) (updated bool, err error) {
	current, held, err := masterKeysOf(ctx, root, copied)
	if err != nil || slices.Equal(current, held) {
		return false, err
	}
	held = slices.DeleteFunc(held, func(id uint32) bool { return slices.Contains(dropped, id) })
	related := slices.ContainsFunc(held, func(id uint32) bool { return slices.Contains(current, id) })
	switch {
	case len(held) == 0 || slices.Equal(current, held) || precedes(held, current):
	case !related && writtenBefore(copied, root) && !cli.HasNode(filepath.Join(filepath.Dir(copied), "data")):
		// It has missed a whole rotation, which the file of a running member cannot. Only the files' times say so,
		// which is too little to destroy a key.
		aside := fmt.Sprintf("%s.%d", root, held[len(held)-1])
		if err := copyKeyring(copied, aside); err != nil {
			return false, err
		}
		s.Warnf("%s was from before a rotation, and is kept as %s: delete that once no backup needs it", copied, aside)
	default:
		return false, fmt.Errorf(`it may be newer than %s: find the current one with "keyquorum keyring KEYRING", `+
			`and copy it over the other`, root)
	}
	return true, copyKeyring(root, copied)
}

// precedes reports whether the keyring with the ids next was made from the one with the ids old: it has the newest key
// of that one, and has since got a newer key or lost an older one.
func precedes(old, next []uint32) bool {
	at := slices.Index(next, old[len(old)-1])
	return at >= 0 && (at < len(next)-1 || slices.ContainsFunc(old, func(id uint32) bool { return !slices.Contains(next, id) }))
}

func writtenBefore(one, other string) bool {
	a, err := os.Stat(one)
	b, otherErr := os.Stat(other)
	return err == nil && otherErr == nil && a.ModTime().Before(b.ModTime())
}

func copyKeyring(from, to string) error {
	text, err := plainfile.Read(from, seal.MaxText, nil) // masterKeysOf has checked the permissions
	if err != nil {
		return err
	}
	defer clear(text)
	return plainfile.Replace(to, text)
}
