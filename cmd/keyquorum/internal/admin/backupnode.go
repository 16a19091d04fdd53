package admin

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// packagedSettings are the settings files of the units keyquorum-single and keyquorum.
var packagedSettings = []string{"/var/lib/keyquorum/n1/serve.yaml", "/etc/keyquorum/serve.yaml"}

// fromNodeIn backs up the stopped node that one of the settings files describes.
func (c *backupCreateCommand) fromNodeIn(ctx context.Context, w io.Writer, p *cli.Progress, settings ...string) (*backup.Backup, error) {
	var reasons []string
	for _, file := range settings {
		dataDir, keyring, err := nodePaths(file)
		if err == nil {
			_, err = os.Stat(filepath.Join(dataDir, "node.json"))
		}
		if err != nil {
			reasons = append(reasons, err.Error())
			continue
		}
		c.DataDir, c.Keyring = dataDir, cmp.Or(c.Keyring, keyring)
		for _, path := range []string{filepath.Dir(filepath.Dir(file)), filepath.Dir(file), file, dataDir} {
			if info, err := os.Stat(path); err == nil && plainfile.OfService(info) {
				return c.asOwnerOf(ctx, info, w)
			}
		}
		return c.fromDataDir(ctx, w, p)
	}
	return nil, fmt.Errorf("found no node with data (%s): run this as root on a machine whose node has survived, "+
		"or use --data-dir and --keyring alone", strings.Join(reasons, "; "))
}

// nodePaths returns the data directory and the keyring in a node's settings file.
func nodePaths(file string) (dataDir, keyring string, err error) {
	text, err := plainfile.Read(file, cli.MaxInput, nil)
	if err != nil {
		return "", "", err
	}
	var settings map[string]yaml.Node
	if err := yaml.Unmarshal(text, &settings); err != nil {
		return "", "", fmt.Errorf("%s: %w", file, err)
	}
	for name, value := range settings {
		if cli.SameName(name, "data-dir") {
			dataDir = value.Value
		} else if cli.SameName(name, "keyring") {
			keyring = value.Value
		}
	}
	if !filepath.IsAbs(dataDir) {
		return "", "", fmt.Errorf("%s has no absolute data-dir", file)
	}
	return dataDir, keyring, nil
}

// asOwnerOf reads the data directory in a process of the service's user. That user can write the settings and the
// data, and must not make root follow a link or run a keyring's command.
func (c *backupCreateCommand) asOwnerOf(ctx context.Context, info fs.FileInfo, w io.Writer) (*backup.Backup, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self, "backup", "create", //nolint:gosec // this program
		"--data-dir="+c.DataDir, "--keyring="+c.Keyring, "--with-sessions="+strconv.FormatBool(c.WithSessions))
	var saved, said bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = "/", []string{"PATH=" + os.Getenv("PATH")}, &saved, &said
	runAsOwner(cmd, info)
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("as the service's user: %s", cmp.Or(cli.Clean(strings.Join(strings.Fields(said.String()), " ")), err.Error()))
	}
	return backup.Inspect(io.TeeReader(&saved, w))
}
