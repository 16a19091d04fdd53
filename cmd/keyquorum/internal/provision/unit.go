package provision

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// The package's systemd units.
const memberUnit, singleUnit, gatewayUnit = "keyquorum", "keyquorum-single", "keyquorum-gateway"

// machineRoot is the folder below which the package's files are. Tests replace it.
var machineRoot = "/"

// packaged returns the path on this machine of one of the package's folders, such as nodeConfig, or of a file in it.
func packaged(parts ...string) string { return filepath.Join(machineRoot, filepath.Join(parts...)) }

// isSingleUnitFolder reports whether dir is the folder that singleUnit runs.
func isSingleUnitFolder(dir string) bool {
	one, err := os.Stat(dir)
	other, otherErr := os.Stat(packaged(nodeData))
	return err == nil && otherErr == nil && os.SameFile(one, other)
}

// systemctl runs that program. An error has its output.
func systemctl(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput() //nolint:gosec // the arguments are constants
	if err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// unitIsActive is false on a machine without systemd.
func unitIsActive(ctx context.Context, unit string) bool {
	return systemctl(ctx, "is-active", "--quiet", unit) == nil
}

// startUnit starts a unit now and at each boot. One that runs is left running.
func startUnit(ctx context.Context, unit string) error {
	return systemctl(ctx, "enable", "--now", unit)
}

// reloadUnit makes a unit read its files again, if it runs.
func reloadUnit(ctx context.Context, unit string) (running bool, err error) {
	if !unitIsActive(ctx, unit) {
		return false, nil
	}
	return true, systemctl(ctx, "reload", unit)
}

// isRoot reports whether this process can control units. Tests replace it.
var isRoot = func() bool { return os.Geteuid() == 0 }

// steps lists what was done on a machine, and what is left to do there.
type steps []string

func (s *steps) add(format string, args ...any) { *s = append(*s, fmt.Sprintf(format, args...)) }

func (s steps) String() string { return strings.Join(s, "; ") }

// reloadOrStart reloads a unit that runs. With start, it also enables and starts the unit.
func (s *steps) reloadOrStart(ctx context.Context, unit string, start bool) error {
	running, err := reloadUnit(ctx, unit)
	if err == nil && start {
		err = startUnit(ctx, unit)
	}
	switch {
	case err != nil:
	case running:
		s.add("reloaded %s", unit)
	case start:
		s.add("started %s", unit)
	default:
		s.add("the service %s does not run", unit)
	}
	return err
}

// empty moves a node's data aside. The owner of the folder with its settings can name any directory there, so the data
// must belong to the same user.
func (s *steps) empty(data, settingsFolder string) error {
	info, err := os.Stat(settingsFolder)
	if err != nil {
		return err
	}
	owner, _ := plainfile.Owner(info)
	aside, err := datadir.SetAside(data, owner)
	if aside != "" {
		s.add("moved its data to %s", aside)
	}
	return err
}
