package admin

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// This file has the format of an archive: a cluster's folder and a backup. See docs/internals/formats.md.

const (
	archiveTop, archivedBackup = "cluster", "keyquorum.backup"
	gzipMagic                  = "\x1f\x8b"

	maxArchivedFile, maxArchivedFiles = 1 << 20, 64 << 20 // bytes, without the backup
	maxArchivedBackup                 = 4 << 30
	maxArchiveEntries                 = 100_000
)

// RecoveryPrefix begins the names of the files in which restore leaves a recovery for start.
const RecoveryPrefix = ".recovery"

// Files has the content of a cluster's folder, by names such as "start.json" and "n1/keyring".
type Files map[string][]byte

// isArchived reports whether an archive can have a file of this name. All of n1/data is too deep for that.
func isArchived(name string) bool {
	base := path.Base(name)
	return strings.Count(name, "/") <= 1 && base != "start.lock" &&
		!strings.HasPrefix(base, RecoveryPrefix) && !strings.HasPrefix(base, plainfile.TempPrefix)
}

// isData reports whether a file shows that its folder is a data directory.
func isData(name string) bool { return path.Base(name) == "node.json" || path.Base(name) == "raft.db" }

// isBackup reports whether a file begins like a backup or an archive.
func isBackup(start []byte) bool {
	_, err := backup.Check(bytes.NewReader(start))
	return bytes.HasPrefix(start, []byte(gzipMagic)) || len(start) >= 8 && !errors.Is(err, backup.ErrNotBackup)
}

func writeArchive(w io.Writer, files Files, saved []byte) error {
	zipped, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	out := tar.NewWriter(zipped)
	files[archivedBackup] = saved
	for _, name := range slices.Sorted(maps.Keys(files)) {
		header := &tar.Header{Name: archiveTop + "/" + name, Size: int64(len(files[name])), Mode: 0o600, ModTime: time.Now()}
		if err := out.WriteHeader(header); err != nil {
			return err
		}
		if _, err := out.Write(files[name]); err != nil {
			return err
		}
	}
	return errors.Join(out.Close(), zipped.Close())
}

// unwrap returns the backup that source is or contains. files is nil unless source is an archive.
func unwrap(source io.Reader) (saved io.Reader, files Files, err error) {
	buffered := bufio.NewReader(source)
	if start, _ := buffered.Peek(len(gzipMagic)); string(start) != gzipMagic { // the next read reports an error
		return buffered, nil, nil
	}
	a := archiveReader{files: Files{}, withData: map[string]bool{}}
	if err := a.read(buffered); err != nil {
		return nil, nil, fmt.Errorf("the archive cannot be used: %w: copy it again, or use another", err)
	}
	maps.DeleteFunc(a.files, func(name string, _ []byte) bool { return a.withData[path.Dir(name)] })
	return &a.backup, a.files, nil
}

// archiveReader treats an archive as outside input. It skips all but regular files, and so never yields a link.
type archiveReader struct {
	top      string
	files    Files
	size     int64
	withData map[string]bool // folders
	backup   bytes.Buffer
}

func (a *archiveReader) read(r io.Reader) error {
	zipped, err := gzip.NewReader(r)
	if err != nil {
		return err
	}
	in := tar.NewReader(zipped)
	for range maxArchiveEntries {
		header, err := in.Next()
		switch {
		case errors.Is(err, io.EOF) && a.backup.Len() == 0:
			return fmt.Errorf("it has no FOLDER/%s", archivedBackup)
		case errors.Is(err, io.EOF):
			_, err = io.Copy(io.Discard, io.LimitReader(zipped, maxArchivedFile)) // up to gzip's checksum
			return err
		case err == nil && header.Typeflag == tar.TypeReg:
			err = a.add(header, in)
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("it has more than %d entries", maxArchiveEntries)
}

func (a *archiveReader) add(header *tar.Header, content io.Reader) (err error) {
	top, name, inFolder := strings.Cut(path.Clean(header.Name), "/")
	if !inFolder || !filepath.IsLocal(header.Name) || !filepath.IsLocal(name) || a.top != "" && top != a.top {
		return fmt.Errorf("%.100q is not in its one folder", header.Name)
	}
	a.top = top
	_, seen := a.files[name]
	switch {
	case seen || name == archivedBackup && a.backup.Len() > 0:
		return fmt.Errorf("it has %.100q twice", name)
	case name == archivedBackup && header.Size > maxArchivedBackup:
		return fmt.Errorf("its backup has more than %d bytes", int64(maxArchivedBackup))
	case name == archivedBackup:
		_, err = backup.Check(io.TeeReader(content, &a.backup))
	case !isArchived(name) || header.Size > maxArchivedFile && !isData(name):
	case isData(name):
		a.withData[path.Dir(name)] = true
	default:
		if a.size += header.Size + int64(len(name)); a.size > maxArchivedFiles {
			return fmt.Errorf("its files have more than %d bytes", maxArchivedFiles)
		}
		a.files[name], err = io.ReadAll(content)
	}
	return err
}
