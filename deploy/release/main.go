// Command release packs the binaries that `make release` has built: archives, packages, images, SBOMs and checksums.
// It runs in the repository's root. Its output depends only on its flags and on the content of the files that it reads.
package main

import (
	"crypto/sha256"
	"debug/buildinfo"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const program = "keyquorum"

// release is what all artefacts have in common.
type release struct {
	version string    // without a leading v
	time    time.Time // of every file
	stage   string    // the folder with OS/ARCH/keyquorum, completions, manual and volumes
	out     string
}

// target is the release for one platform.
type target struct {
	release

	os, arch string
	binary   file
	licenses file // of the modules in the binary
	info     *buildinfo.BuildInfo
}

func main() {
	var r release
	flag.StringVar(&r.version, "version", "", "the version, as `git describe` prints it")
	flag.StringVar(&r.stage, "stage", "", "the folder with the binaries")
	flag.StringVar(&r.out, "out", "", "the folder to create")
	epoch := flag.Int64("epoch", 0, "the time of all files, in seconds since 1970")
	flag.Parse()
	r.time = time.Unix(*epoch, 0).UTC()
	if err := r.pack(flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}

func (r release) pack(platforms []string) (err error) {
	if r.version, err = parseVersion(r.version); err != nil {
		return err
	}
	if len(platforms) == 0 {
		return errors.New("PLATFORMS is empty: name one, such as linux/amd64")
	}
	if err := os.Mkdir(r.out, 0o755); err != nil { //nolint:gosec // G301: a release is public
		return err
	}
	for _, platform := range platforms {
		t, err := r.load(platform)
		if err == nil {
			err = t.pack()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", platform, err)
		}
	}
	return r.writeChecksums()
}

func (r release) load(platform string) (t target, err error) {
	t.release = r
	t.os, t.arch, _ = strings.Cut(platform, "/")
	t.binary = file{name: program, mode: 0o755}
	if t.os == "windows" {
		t.binary.name += ".exe"
	}
	if t.binary.content, err = os.ReadFile(t.staged(t.binary)); err != nil {
		return t, err
	}
	if t.info, err = buildinfo.ReadFile(t.staged(t.binary)); err != nil {
		return t, err
	}
	t.licenses = file{name: "THIRD_PARTY_LICENSES", mode: 0o644}
	if t.licenses.content, err = licenses(t.info.Deps); err != nil {
		return t, err
	}
	return t, os.WriteFile(t.staged(t.licenses), t.licenses.content, 0o600) // for nfpm
}

func (t target) staged(f file) string { return filepath.Join(t.stage, t.os, t.arch, f.name) }

func (t target) pack() error {
	name := strings.Join([]string{program, t.version, t.os, t.arch}, "_")
	archive := ".tar.gz"
	if t.os == "windows" {
		archive = ".zip"
	}
	err := errors.Join(t.create(name+archive, t.writeArchive), t.create(name+".cdx.json", t.writeSBOM))
	if t.os != "linux" {
		return err
	}
	return errors.Join(err,
		t.create(name+".deb", t.writeDeb), t.create(name+".rpm", t.writeRPM), t.create(name+".image.tar", t.writeImage))
}

func (r release) create(name string, write func(io.Writer) error) error {
	f, err := os.Create(filepath.Join(r.out, name))
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// writeChecksums lists all artefacts in the format of sha256sum.
func (r release) writeChecksums() error {
	entries, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var sums []byte
	for _, entry := range entries {
		content, err := os.ReadFile(filepath.Join(r.out, entry.Name()))
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(content), entry.Name())
	}
	return os.WriteFile(filepath.Join(r.out, "SHA256SUMS"), sums, 0o644) //nolint:gosec // G306: a release is public
}
