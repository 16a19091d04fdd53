package e2e_test

import (
	"encoding/binary"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// container is the user id and the group id of a pod's processes.
const container = 65532

// startMounted starts a node as the container's user, and stops it once it has started. It returns the node's output.
func startMounted(t *testing.T, keyquorum, keyring, data string) (log string, started bool) {
	t.Helper()
	cmd := process.Command(keyquorum, "serve", "--insecure", "--keyring", keyring, "--data-dir", data,
		"--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0")
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: container, Gid: container, Groups: []uint32{container}}}
	p := process.Start(t, cmd)
	hasStarted := func() bool { return strings.Contains(p.Log.String(), "keyquorum starts") }
	testkit.Await(t, "the node to start or to refuse", func() bool { return hasStarted() || p.Ended() })
	if code := p.Terminate(); hasStarted() && code != 0 {
		t.Errorf("exit code %d after SIGTERM", code)
	}
	return p.Log.String(), hasStarted()
}

// mounted changes a volume as Kubernetes does before each start of a pod with an fsGroup.
func mounted(t *testing.T, volume string) {
	t.Helper()
	err := filepath.WalkDir(volume, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		mode := info.Mode().Perm() | 0o660
		if entry.IsDir() {
			mode |= 0o110 | fs.ModeSetgid
		}
		if err := os.Chown(path, -1, container); err != nil {
			return err
		}
		return os.Chmod(path, mode)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// readableBy returns an access control list (acl(5)) of a file that its owner, its group and one more user can read.
func readableBy(user uint32) (list []byte) {
	const read, nobody = 4, 0xffffffff
	list = binary.LittleEndian.AppendUint32(list, 2) // the version
	for _, entry := range []struct {
		tag, may uint16
		id       uint32
	}{{0x01, read, nobody}, {0x02, read, user}, {0x04, read, nobody}, {0x10, read, nobody}, {0x20, 0, nobody}} {
		list = binary.LittleEndian.AppendUint16(list, entry.tag)
		list = binary.LittleEndian.AppendUint16(list, entry.may)
		list = binary.LittleEndian.AppendUint32(list, entry.id)
	}
	return list
}

// The modes and owners are those of a pod that does not run as root, with fsGroup and a Secret, and of a credential of systemd.
func TestANodeStartsOnWhatIsMounted(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can start a process of another user")
	}
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Chmod(filepath.Dir(dir), 0o755))
	keyquorum, keyring := filepath.Join(dir, "keyquorum"), filepath.Join(dir, "keyring")
	// If this process wrote the copy, a child of another test could inherit the open file, and make it "busy".
	must(exec.CommandContext(t.Context(), "install", testkit.Binary(t), keyquorum).Run())
	if out, err := exec.CommandContext(t.Context(), keyquorum, "keyring", "init", keyring).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	must(os.Chown(keyring, 0, container))
	must(os.Chmod(keyring, 0o440))
	volume := filepath.Join(dir, "volume")
	must(os.Mkdir(volume, 0o755))
	for _, data := range []string{volume, filepath.Join(volume, "n1")} {
		must(os.RemoveAll(volume))
		must(os.MkdirAll(filepath.Join(volume, "lost+found"), 0o755))
		for _, start := range []string{"first", "second"} {
			mounted(t, volume)
			if log, started := startMounted(t, keyquorum, keyring, data); !started || strings.Contains(log, "other users") {
				t.Errorf("%s start on %s:\n%s", start, data, log)
			}
		}
	}

	must(os.Chown(keyring, 0, 0))
	must(syscall.Setxattr(keyring, "system.posix_acl_access", readableBy(container), 0))
	if log, started := startMounted(t, keyquorum, keyring, filepath.Join(volume, "n1")); !started {
		t.Errorf("with a credential of systemd (LoadCredential):\n%s", log)
	}

	open := filepath.Join(dir, "open") // as an emptyDir without fsGroup
	must(os.Mkdir(open, 0o700))
	must(os.Chmod(open, 0o777))
	refusal, _ := startMounted(t, keyquorum, keyring, open)
	_, advice, _ := strings.Cut(refusal, "lets other users write to it: ")
	must(exec.CommandContext(t.Context(), "sh", "-c", advice).Run())
	if log, started := startMounted(t, keyquorum, keyring, open); !started {
		t.Errorf("after the advice %q:\n%s", advice, log)
	}

	must(os.Chown(keyring, 0, container))
	must(os.Chmod(keyring, 0o444))
	log, started := startMounted(t, keyquorum, keyring, volume)
	if started || !strings.Contains(log, "chgrp 65532 "+keyring+" && chmod 440 "+keyring) {
		t.Errorf("with a keyring that all can read:\n%s", log)
	}
}
