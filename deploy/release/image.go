package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// imageConfig is the configuration of an OCI image.
type imageConfig struct {
	Created      time.Time     `json:"created"`
	OS           string        `json:"os"`
	Architecture string        `json:"architecture"`
	Config       processConfig `json:"config"`
	RootFS       rootFS        `json:"rootfs"`
}

type processConfig struct {
	User         string
	ExposedPorts map[string]struct{}
	Entrypoint   []string
}

type rootFS struct {
	Type    string   `json:"type"`
	DiffIDs []string `json:"diff_ids"`
}

// imageManifest is an entry of manifest.json in an archive of `docker save`.
type imageManifest struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// writeImage writes the last stage of the Dockerfile for `docker load`. An engine would add its own times and ids.
func (t target) writeImage(w io.Writer) error {
	process, err := readDockerfile()
	if err != nil {
		return err
	}
	layer, err := t.layer(process.User)
	if err != nil {
		return err
	}
	config, err := json.Marshal(imageConfig{
		Created: t.time, OS: t.os, Architecture: t.arch, Config: process,
		RootFS: rootFS{Type: "layers", DiffIDs: []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
	})
	if err != nil {
		return err
	}
	configFile, layerFile := blob(config, ".json"), blob(layer, ".tar")
	manifest, err := json.Marshal([]imageManifest{
		{Config: configFile.name, RepoTags: []string{program + ":" + t.version}, Layers: []string{layerFile.name}},
	})
	if err != nil {
		return err
	}
	return t.writeTar(w, []file{{name: "manifest.json", mode: 0o644, content: manifest}, configFile, layerFile})
}

func blob(content []byte, extension string) file {
	return file{name: fmt.Sprintf("%x%s", sha256.Sum256(content), extension), mode: 0o644, content: content}
}

// layer returns the image's file system: the binary, and the user's empty folders for volumes.
func (t target) layer(user string) ([]byte, error) {
	var owner int
	if _, err := fmt.Sscanf(user, "%d:", &owner); err != nil {
		return nil, fmt.Errorf("the Dockerfile's USER is %q, not UID:GID: %w", user, err)
	}
	files := []file{t.binary}
	err := fs.WalkDir(os.DirFS(filepath.Join(t.stage, "volumes")), ".", func(name string, _ fs.DirEntry, err error) error {
		if name != "." {
			files = append(files, file{name: name + "/", mode: 0o700, owner: owner})
		}
		return err
	})
	var layer bytes.Buffer
	err = errors.Join(err, t.writeTar(&layer, files))
	return layer.Bytes(), err
}

// readDockerfile returns the settings of the last stage. It refuses an instruction that the image would lack.
func readDockerfile() (processConfig, error) {
	process := processConfig{ExposedPorts: map[string]struct{}{}}
	text, err := os.ReadFile("Dockerfile")
	if err != nil {
		return process, err
	}
	_, stage, _ := strings.Cut(string(text), "\nFROM scratch\n")
	for line := range strings.Lines(stage) {
		switch instruction, value, _ := strings.Cut(strings.TrimSpace(line), " "); instruction {
		case "", "#", "COPY":
		case "USER":
			process.User = value
		case "EXPOSE":
			for port := range strings.FieldsSeq(value) {
				if !strings.Contains(port, "/") {
					port += "/tcp"
				}
				process.ExposedPorts[port] = struct{}{}
			}
		case "ENTRYPOINT":
			if err := json.Unmarshal([]byte(value), &process.Entrypoint); err != nil {
				return process, fmt.Errorf("the Dockerfile's ENTRYPOINT: %w", err)
			}
		default:
			return process, fmt.Errorf("the Dockerfile has %s: add it to deploy/release/image.go", instruction)
		}
	}
	return process, nil
}
