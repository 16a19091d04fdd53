//go:build unix

package provision

import (
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestStartFoundsNoClusterWhereOneWasMovedAway(t *testing.T) {
	port := busyPort(t)
	d := preparedDir(t, filepath.Join(t.TempDir(), "keyquorum"), port)
	refuses := func(want string) {
		t.Helper()
		testkit.Contains(t, must(t, 1, "start", d.Dir, "--port", strconv.Itoa(port)).errors, want)
		if exists(d.in(rootFolder)) {
			t.Fatal("a new CA was created")
		}
	}
	old := d.Dir + ".old"
	check(t, d.recordCluster("c1"), os.Rename(d.Dir, old), os.Mkdir(d.Dir, 0o711)) // as systemd creates it again
	refuses(old + " has the one that ran there")
	check(t, os.Remove(d.Dir), os.Rename(old, d.Dir))

	elsewhere := t.TempDir()
	for _, path := range d.find("[^.]*") {
		check(t, os.Rename(path, filepath.Join(elsewhere, filepath.Base(path))))
	}
	refuses("had a cluster")
	check(t, os.RemoveAll(d.Dir))
	preparedDir(t, d.Dir, port)
}

func TestStartGoesOnAfterFSGroup(t *testing.T) {
	d := preparedDir(t, t.TempDir(), busyPort(t))
	must(t, 1, "start", d.Dir) // creates the data directory
	check(t, filepath.Walk(d.Dir, func(path string, info fs.FileInfo, err error) error {
		check(t, err)
		return errors.Join(os.Chown(path, -1, os.Getegid()), os.Chmod(path, info.Mode()|info.Mode()&0o700>>3))
	}))
	testkit.Contains(t, must(t, 1, "start", d.Dir).errors, "keyring was open", "ca.key was open", "choose other ports")

	check(t, os.Chmod(d.in(firstNode, keyringFile), 0o664))
	testkit.Contains(t, must(t, 1, "start", d.Dir).errors, "assume that its content has leaked")
}

func TestStartIsNotReadyAtALostAddress(t *testing.T) {
	const gone = "192.0.2.77" // reserved for documentation; nothing is sent to it
	d := preparedDir(t, t.TempDir(), 0)
	for own, want := range map[string]bool{"": false, gone: true} {
		d.state.OwnHost = own
		var logged, out testkit.Log
		answer := startAnswer{AddrLost: d.checkAddress(t.Context(), gone+":7400", slog.New(slog.NewTextHandler(&logged, nil)))}
		testkit.Contains(t, logged.String(), "restart with another --host")
		answer.print(cli.NewPrinter(&out, os.LookupEnv))
		if answer.AddrLost != want || strings.Contains(out.String(), "is ready") == want {
			t.Errorf("after a run at %q: %s", own, &out)
		}
	}
}

func TestStartRemembersThatAnAddressWasItsOwn(t *testing.T) {
	d := preparedDir(t, t.TempDir(), 0)
	all, err := net.InterfaceAddrs()
	check(t, err)
	for _, a := range all {
		if ip := a.(*net.IPNet).IP; !ip.IsLoopback() {
			var logged testkit.Log
			lost := d.checkAddress(t.Context(), net.JoinHostPort(ip.String(), "7400"), slog.New(slog.NewTextHandler(&logged, nil)))
			if state, err := readStartState(d.in(startFile)); lost || logged.String() != "" || state.OwnHost != ip.String() {
				t.Errorf("%s: lost %t, %+v, %v\n%s", ip, lost, state, err, &logged)
			}
			return
		}
	}
	t.Skip("this machine has only loopback")
}

func TestStartExplainsAClockThatWasWrong(t *testing.T) {
	dir, port := t.TempDir(), busyPort(t)
	synctest.Test(t, func(t *testing.T) { preparedDir(t, dir, port) }) // in the year 2000
	testkit.Contains(t, must(t, 1, "start", dir).errors, "has expired", "correct the clock", "node-does-not-start.md")
}

func TestStartWarnsOnceOfEachForwardedAddress(t *testing.T) {
	dir := t.TempDir()
	var logged testkit.Log
	for _, host := range []string{"192.0.2.77", "192.0.2.77", "192.0.2.78"} { // nothing is sent to them
		preparedDir(t, dir, 0).checkAddress(t.Context(), host+":7400", slog.New(slog.NewTextHandler(&logged, nil)))
	}
	if got := strings.Count(logged.String(), "unless it is forwarded"); got != 2 {
		t.Errorf("%d warnings, want 2:\n%s", got, &logged)
	}
}

func TestTheUnitFoundsNoSecondCluster(t *testing.T) {
	port := busyPort(t)
	defer func(root string) { machineRoot = root }(machineRoot)
	machineRoot = t.TempDir()
	check(t, os.MkdirAll(packaged(nodeConfig), 0o700))
	d := preparedDir(t, packaged(nodeData), port)
	start := func() string { return must(t, 1, "start", d.Dir, "--port", strconv.Itoa(port)).errors }
	if start(); exists(unitMark()) {
		t.Fatal("a run that founded nothing left the mark")
	}

	d.state.Cluster = "c1" // as release 0.1.0 leaves it
	check(t, d.save(d.state))
	start()
	check(t, os.RemoveAll(d.Dir))
	testkit.Contains(t, start(), "this machine had a cluster", "keyquorum restore", "disk-lost.md", "delete "+unitMark())
	if exists(d.in(rootFolder)) {
		t.Fatal("a new CA was created")
	}
	preparedDir(t, t.TempDir(), port) // other folders are free

	check(t, os.Remove(unitMark()))
	testkit.Contains(t, start(), "choose other ports")
}

func TestStartInAGrownFolder(t *testing.T) {
	port := busyPort(t)
	d := preparedDir(t, t.TempDir(), port, "a.test")
	check(t, d.recordCluster("c1"))
	must(t, 0, "setup", d.Dir, "--if-missing", "--node", "n1=a.test", "--node", "n2=b.test")
	// It has no data, and gets as far as listening.
	testkit.Contains(t, must(t, 1, "start", d.Dir, "--host", "127.0.0.1").errors, "--host 127.0.0.1: ignored", "choose other ports")
	testkit.Contains(t, textAt(t, d.Dir, firstNode, serveSettings), `advertise: "a.test"`)
}

func TestOnlyAFoldersOwnerIsToldToRepairIt(t *testing.T) {
	dir, owner := t.TempDir(), os.Geteuid()
	info, err := os.Stat(dir)
	check(t, err)
	testkit.Contains(t, deniedAdvice(dir, info, owner), "chown -R "+strconv.Itoa(owner))
	if advice := deniedAdvice(dir, info, owner+1); strings.Contains(advice, "chown -R "+strconv.Itoa(owner+1)) {
		t.Errorf("another user is told: %s", advice)
	}
}
