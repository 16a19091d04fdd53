package provision

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// The package's systemd units.
const memberUnit, singleUnit, gatewayUnit = "keyquorum", "keyquorum-single", "keyquorum-gateway"

// machineRoot is the folder below which the package's files are, and serviceUser runs its nodes. Tests replace them.
var machineRoot, serviceUser = "/", "keyquorum"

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

// runsReplacedProgram reports whether a unit's process is from before an upgrade of the package. SIGHUP ends 0.1.0.
func runsReplacedProgram(unit string) bool {
	const program = "/usr/bin/keyquorum"
	command := map[string]string{memberUnit: "serve", singleUnit: "start", gatewayUnit: "gateway"}[unit]
	installed, err := os.Stat(packaged(program))
	processes, _ := filepath.Glob(packaged("/proc/[0-9]*")) // only a malformed pattern is an error
	return err == nil && slices.ContainsFunc(processes, func(process string) bool {
		args, _ := os.ReadFile(filepath.Join(process, "cmdline")) // it may have ended
		if !strings.HasPrefix(string(args), program+"\x00"+command+"\x00") {
			return false
		}
		running, err := os.Stat(filepath.Join(process, "exe"))
		return err == nil && !os.SameFile(running, installed)
	})
}

// isRoot reports whether this process can control units. Tests replace it.
var isRoot = func() bool { return os.Geteuid() == 0 }

// steps lists what was done on a machine, and what is left to do there.
type steps []string

func (s *steps) add(format string, args ...any) { *s = append(*s, fmt.Sprintf(format, args...)) }

func (s steps) String() string { return strings.Join(s, "; ") }

// reloadOrStart reloads a unit that runs. With start, it also enables and starts the unit.
func (s *steps) reloadOrStart(ctx context.Context, unit string, start bool) error {
	running := unitIsActive(ctx, unit)
	if start {
		if err := startUnit(ctx, unit); err != nil {
			return err
		}
	}
	switch {
	case !running && start:
		s.add("started %s", unit)
	case !running:
		s.add("the service %s does not run", unit)
	case !runsReplacedProgram(unit):
		if err := systemctl(ctx, "reload", unit); err != nil {
			return err
		}
		s.add("reloaded %s", unit)
	case unit == gatewayUnit:
		s.add(`it runs the version from before the upgrade, so new addresses need "systemctl restart %s"`, unit)
	default:
		s.add("the node loads its files within 10 seconds")
	}
	return nil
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
