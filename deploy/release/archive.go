package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
)

// file is an entry of an archive. Nothing in it comes from the machine that builds the release.
type file struct {
	name    string
	mode    fs.FileMode
	owner   int
	content []byte
}

func (t target) writeArchive(w io.Writer) error {
	files, err := t.archiveFiles()
	if err != nil {
		return err
	}
	if t.os == "windows" {
		return t.writeZip(w, files)
	}
	compressed := gzip.NewWriter(w)
	return errors.Join(t.writeTar(compressed, files), compressed.Close())
}

// archiveFiles puts the manual beside the binary, so that a message's docs/… is a path in the archive.
func (t target) archiveFiles() ([]file, error) {
	files := []file{t.binary, t.licenses}
	stage := os.DirFS(t.stage)
	add := func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(stage, name)
		files = append(files, file{name: strings.TrimPrefix(name, "manual/"), mode: 0o644, content: content})
		return err
	}
	err := errors.Join(fs.WalkDir(stage, "completions", add), fs.WalkDir(stage, "manual", add))
	return files, err
}

func (r release) writeTar(w io.Writer, files []file) error {
	archive := tar.NewWriter(w)
	for _, f := range files {
		// A name that ends in a slash makes a directory.
		err := archive.WriteHeader(&tar.Header{
			Name: f.name, Mode: int64(f.mode), Uid: f.owner, Gid: f.owner, Size: int64(len(f.content)), ModTime: r.time,
		})
		if err != nil {
			return err
		}
		if _, err := archive.Write(f.content); err != nil {
			return err
		}
	}
	return archive.Close()
}

func (r release) writeZip(w io.Writer, files []file) error {
	archive := zip.NewWriter(w)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: r.time}
		header.SetMode(f.mode)
		entry, err := archive.CreateHeader(header)
		if err != nil {
			return err
		}
		if _, err := entry.Write(f.content); err != nil {
			return err
		}
	}
	return archive.Close()
}
