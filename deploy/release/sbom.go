package main

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// writeSBOM lists what the linker has recorded in the binary, in CycloneDX.
func (t target) writeSBOM(w io.Writer) error {
	application := component(t.info.Main.Path, t.version)
	application.Type = cdx.ComponentTypeApplication
	application.Hashes = &[]cdx.Hash{
		{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(t.binary.content))},
	}
	libraries := []cdx.Component{component("stdlib", strings.TrimPrefix(t.info.GoVersion, "go"))}
	for _, module := range t.info.Deps {
		module = cmp.Or(module.Replace, module)
		library := component(module.Path, module.Version)
		library.Properties = &[]cdx.Property{{Name: "go.sum", Value: module.Sum}} // not the hash of any file
		libraries = append(libraries, library)
	}
	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: t.time.Format(time.RFC3339), Component: &application}
	bom.Components = &libraries
	return cdx.NewBOMEncoder(w, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6)
}

func component(path, version string) cdx.Component {
	purl := "pkg:golang/" + path + "@" + strings.ReplaceAll(version, "+", "%2B")
	return cdx.Component{Type: cdx.ComponentTypeLibrary, BOMRef: purl, PackageURL: purl, Name: path, Version: version}
}

var licenseFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

// licenses returns the modules' licences and notices, which have to accompany a binary.
func licenses(modules []*debug.Module) ([]byte, error) {
	var text []byte
	for _, module := range modules {
		list := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module.Path) //nolint:gosec,noctx // our own modules
		list.Stderr = os.Stderr
		out, err := list.Output()
		if err != nil {
			return nil, fmt.Errorf("find %s: %w", module.Path, err)
		}
		found, err := licensesIn(strings.TrimSpace(string(out)))
		if err != nil {
			return nil, err
		}
		text = fmt.Appendf(text, "==== %s %s ====\n\n%s", module.Path, module.Version, found)
	}
	return text, nil
}

func licensesIn(dir string) ([]byte, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var text []byte
	for _, entry := range entries {
		if entry.IsDir() || !licenseFile.MatchString(entry.Name()) {
			continue
		}
		content, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return nil, err
		}
		text = fmt.Appendf(text, "%s\n", content)
	}
	if text == nil {
		return nil, fmt.Errorf("%s has no licence: check whether it may be distributed", dir)
	}
	return text, nil
}
