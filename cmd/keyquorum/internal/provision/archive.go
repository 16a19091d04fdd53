package provision

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"time"
)

// maxArchiveEntries is far more than a cluster's folder has.
const maxArchiveEntries = 100_000

// addToArchive writes a file of size bytes that only its owner can read. Its name has slashes on all systems.
func addToArchive(w *tar.Writer, name string, size int64, content io.Reader) error {
	err := w.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: time.Now().Truncate(time.Second)})
	if err == nil {
		_, err = io.CopyN(w, content, size)
	}
	return err
}

// walkArchive calls each for the files of a tar archive, which may be compressed with gzip. Folders are skipped. Each
// name is clean, stays inside the archive, and comes once; a link or a device is an error. The caller limits the sizes.
func walkArchive(r io.Reader, each func(name string, size int64, content io.Reader) error) (err error) {
	buffered := bufio.NewReader(r)
	r = buffered
	if magic, _ := buffered.Peek(2); string(magic) == "\x1f\x8b" { // after an error, the next read fails too
		if r, err = gzip.NewReader(buffered); err != nil {
			return damagedArchive(err)
		}
	}
	archive, seen := tar.NewReader(r), map[string]bool{}
	for range maxArchiveEntries {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) { // gzip's checksum follows tar's padding
			_, err = io.Copy(io.Discard, io.LimitReader(r, 1<<20))
			return damagedArchive(err)
		} else if err != nil {
			return damagedArchive(err)
		}
		switch name := path.Clean(header.Name); {
		case header.Typeflag == tar.TypeDir:
		case header.Typeflag != tar.TypeReg:
			return fmt.Errorf("the archive's entry %q is not a regular file: create the archive without links and devices", header.Name)
		case !filepath.IsLocal(name) || name == "." || seen[name]:
			return fmt.Errorf("the archive's entry %q is outside its folder, or comes twice: create the archive again", header.Name)
		default:
			seen[name] = true
			if err := each(name, header.Size, archive); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("the archive has %d entries or more, so it is not of a cluster's folder", maxArchiveEntries)
}

func damagedArchive(err error) error {
	if err != nil {
		return fmt.Errorf("the input is not a complete tar archive: %w", err)
	}
	return nil
}
