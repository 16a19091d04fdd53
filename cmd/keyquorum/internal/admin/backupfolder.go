package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/seal"
)

// fromFolder writes an archive of the cluster's folder and a new backup.
func (c *backupCreateCommand) fromFolder(ctx context.Context, s *cli.Session, w io.Writer, p *cli.Progress) (*backup.Backup, error) {
	config := filepath.Join(c.Dir, "operator", "client.yaml")
	if _, err := os.Stat(config); err != nil {
		return nil, fmt.Errorf(`DIR: %w: name the folder of "keyquorum start" or "keyquorum setup"`, err)
	}
	var saved bytes.Buffer
	var b *backup.Backup
	var err error
	if c.WithSessions {
		b, err = c.fromNodeIn(ctx, &saved, p, filepath.Join(c.Dir, "n1", "serve.yaml"))
	} else {
		b, err = fromClusterOf(ctx, s, &saved, config, c.Wait().String())
	}
	if err != nil {
		return nil, err
	}
	files, skipped, err := ReadFolder(c.Dir)
	if err != nil {
		return nil, err
	}
	if len(skipped) > 0 {
		s.Warnf("the archive does not have these large files or deeper folders: %s", cli.Both(skipped))
	}
	if files["root/ca.key"] == nil {
		s.Warnf("%s has no root/ca.key, and so the archive lacks the CA's key: keep a copy of that too", c.Dir)
	}
	if err := checkKeyrings(ctx, s, c.Dir, files, saved.Bytes()); err != nil {
		return nil, err
	}
	return b, writeArchive(w, files, saved.Bytes())
}

// fromClusterOf asks the cluster with the settings in a file, whatever the environment says.
func fromClusterOf(ctx context.Context, s *cli.Session, w io.Writer, config, timeout string) (*backup.Backup, error) {
	command, err := s.ParseAnother(NoEnv, "backup", "create", "--config", config, "--timeout", timeout)
	if err != nil {
		return nil, err
	}
	other := command.(*backupCreateCommand)
	defer other.Client.Close()
	return other.fromCluster(ctx, w)
}

// NoEnv is an empty environment.
func NoEnv(string) (string, bool) { return "", false }

// checkKeyrings returns an error if the folder has keyrings, but none with which the backup can be restored.
func checkKeyrings(ctx context.Context, s *cli.Session, dir string, files Files, saved []byte) (err error) {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if path.Base(name) == "keyring" {
			if err = Authenticate(ctx, filepath.Join(dir, name), bytes.NewReader(saved)); err == nil {
				return nil
			}
		}
	}
	if err != nil {
		return fmt.Errorf("no keyring in %s could restore this backup, so put the nodes' keyring in its folder root: %w", dir, err)
	}
	s.Warnf("%s has no keyring, and a recovery needs it: keep a copy of that too", dir)
	return nil
}

// isOfAnotherCluster reports whether an archive and a folder both have a keyring, and these are unrelated.
func isOfAnotherCluster(ctx context.Context, archive Files, dir string) bool {
	theirs, err := seal.Parse(archive["root/keyring"])
	ours, ourErr := seal.File(filepath.Join(dir, "root", "keyring")).Load(ctx)
	if err != nil || ourErr != nil {
		return false
	}
	_, err = theirs.Compare(ours, func(uint32) bool { return false })
	return err != nil
}

// Authenticate checks a backup with the keyring in a file.
func Authenticate(ctx context.Context, file string, saved io.Reader) error {
	ring, err := cli.LoadKeyring(ctx, "the keyring", "file:"+file)
	if err == nil {
		_, err = backup.Read(saved, ring)
	}
	return err
}

// ReadFolder returns the files of a cluster's folder that belong in an archive. skipped has what else may matter to the
// operator, and so no data directories, backups or sockets.
func ReadFolder(dir string) (files Files, skipped []string, err error) {
	f := folderReader{dir: dir, files: Files{}}
	err = f.read(".")
	return f.files, f.skipped, err
}

type folderReader struct {
	dir     string
	files   Files
	skipped []string
}

func (f *folderReader) read(folder string) error {
	entries, err := os.ReadDir(filepath.Join(f.dir, folder))
	if err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return isData(e.Name()) }) {
		return err
	}
	for _, entry := range entries {
		name := path.Join(folder, entry.Name())
		if !isArchived(name) || name == "lost+found" || name == archivedBackup || folder != "." && entry.Name() == "data" {
			continue
		}
		info, err := os.Stat(filepath.Join(f.dir, name))
		switch {
		case errors.Is(err, os.ErrNotExist): // such as a link to a CA's key that is kept offline
			continue
		case err != nil:
		case info.IsDir() && folder == ".":
			err = f.read(name)
		case info.IsDir() && !cli.HasNode(filepath.Join(f.dir, name)):
			f.skipped = append(f.skipped, name)
		case info.Mode().IsRegular():
			err = f.add(name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *folderReader) add(name string) error {
	file, err := plainfile.Open(filepath.Join(f.dir, name))
	if err != nil {
		return err
	}
	content, err := io.ReadAll(io.LimitReader(file, maxArchivedFile+1))
	switch {
	case isBackup(content):
	case len(content) > maxArchivedFile:
		f.skipped = append(f.skipped, name)
	default:
		f.files[name] = content
	}
	return errors.Join(err, file.Close())
}
