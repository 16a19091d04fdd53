//go:build unix

package plainfile_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

const service, stranger = 4343, 4242

// serviceDir returns a folder of the service.
func serviceDir(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root acts for a service")
	}
	plainfile.UseService(t, service)
	dir := t.TempDir()
	must(t, os.Chown(dir, service, service))
	return dir
}

// writers create a file or a folder.
var writers = map[string]func(path string) error{
	"WriteNew": func(path string) error { return plainfile.WriteNew(path, []byte("new"), 0o600) },
	"Replace":  func(path string) error { return plainfile.Replace(path, []byte("new")) },
	"Write":    func(path string) error { return plainfile.Write(path, func(io.Writer) error { return nil }) },
	"MakeDir":  plainfile.MakeDir,
}

func TestWhatRootWritesBelongsToTheService(t *testing.T) {
	dir, other := serviceDir(t), t.TempDir()
	must(t, os.Chown(other, stranger, stranger))
	must(t, plainfile.MakeDir(dir))
	below := filepath.Join(dir, "below")
	must(t, plainfile.MakeDir(below))
	for folder, want := range map[string]uint32{dir: service, below: service, other: 0} {
		for name, write := range writers {
			must(t, write(filepath.Join(folder, name)))
			info, err := os.Stat(filepath.Join(folder, name))
			must(t, err)
			if stat := info.Sys().(*syscall.Stat_t); stat.Uid != want || stat.Gid != want {
				t.Errorf("%s in %s: belongs to %d:%d, want %d", name, folder, stat.Uid, stat.Gid, want)
			}
		}
	}
}

func TestAServiceCanChangeItsFilesAndThoseInItsFolder(t *testing.T) {
	inside, outside := filepath.Join(serviceDir(t), "of-root"), t.TempDir()
	given, kept := filepath.Join(outside, "given"), filepath.Join(outside, "kept")
	for path, want := range map[string]bool{inside: true, given: true, kept: false} {
		must(t, os.WriteFile(path, nil, 0o600))
		if path == given {
			must(t, os.Chown(path, service, service))
		}
		if got := plainfile.ServiceCanChange(path); got != want {
			t.Errorf("%s: got %v", path, got)
		}
	}
}

func TestRootFollowsNoLinkOutOfAServicesFolder(t *testing.T) {
	dir, outside := serviceDir(t), t.TempDir()
	precious := filepath.Join(outside, "precious")
	must(t, os.WriteFile(precious, []byte("before"), 0o600))
	must(t, os.Symlink(precious, filepath.Join(dir, "file")))
	must(t, os.Symlink(filepath.Join("..", filepath.Base(outside)), filepath.Join(dir, "folder")))
	for _, link := range []string{"file", "folder/precious", "folder/new"} {
		path := filepath.Join(dir, link)
		for name, write := range writers {
			if err := write(path); err == nil || !strings.Contains(err.Error(), "follows no link") {
				t.Errorf("%s %s: %v", name, link, err)
			}
		}
		if err := plainfile.Remove(path); err == nil {
			t.Errorf("%s was removed", link)
		}
		if b, err := plainfile.Read(path, 99, nil); err == nil {
			t.Errorf("%s: read %q", link, b)
		}
	}
	alone(t, outside, "precious")
	if b, err := os.ReadFile(precious); string(b) != "before" {
		t.Errorf("%q, %v", b, err)
	}
}

func TestRootReadsAServicesSecretsAndItsAdviceKeepsThemUsable(t *testing.T) {
	path := filepath.Join(serviceDir(t), "key")
	must(t, os.WriteFile(path, nil, 0o600))
	for _, c := range []struct {
		owner, group int
		mode         os.FileMode
		advice       string
	}{
		{service, service, 0o600, ""},
		{0, service, 0o640, ""},
		{service, service, 0o644, `"chmod 600 `},
		{0, service, 0o644, `"chmod 440 `},
		{stranger, stranger, 0o600, "run it as user 4242"},
	} {
		must(t, os.Chown(path, c.owner, c.group))
		must(t, os.Chmod(path, c.mode))
		_, err := plainfile.Read(path, 0, plainfile.PrivateToGroup)
		if (err == nil) != (c.advice == "") || err != nil && (!strings.Contains(err.Error(), c.advice) || strings.Contains(err.Error(), "chown")) {
			t.Errorf("%+v: %v", c, err)
		}
		if err := plainfile.CheckNotService(path); (err != nil) != (c.owner == service) {
			t.Errorf("%+v, for a node: %v", c, err)
		}
	}
}

func TestRootIsNotToldToLockAServiceOut(t *testing.T) {
	inService, elsewhere := serviceDir(t), t.TempDir()
	for _, c := range []struct {
		dir    string
		group  int
		mode   os.FileMode
		advice string
	}{
		{inService, 0, 0o644, `: run "chown --reference=` + inService + " "},
		{elsewhere, 0, 0o644, `: run "chmod 600 `},
		{elsewhere, stranger, 0o444, `: run "chmod 440 `},
		{elsewhere, stranger, 0o440, ": if a service uses it through group 4242, run this command as that service's user; otherwise"},
	} {
		path := filepath.Join(c.dir, "key")
		must(t, os.WriteFile(path, nil, 0o600))
		must(t, os.Chown(path, 0, c.group))
		must(t, os.Chmod(path, c.mode))
		if _, err := plainfile.Read(path, 0, plainfile.PrivateToGroup); err == nil || !strings.Contains(err.Error(), c.advice) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	must(t, os.Chown(elsewhere, 0, stranger))
	must(t, os.Chmod(elsewhere, 0o770))
	if err := plainfile.MakeDir(elsewhere); err == nil || !strings.Contains(err.Error(), "through group 4242") {
		t.Errorf("a volume with an fsGroup: %v", err)
	}
}

func TestNobodyIsToldToTakeAServicesFilesOrToRunItAsRoot(t *testing.T) {
	plainfile.UseService(t, service)
	for _, c := range []struct {
		owner, self  int
		take, become bool
	}{
		{owner: service, self: stranger, become: true},
		{owner: stranger, self: 0, become: true},
		{owner: 0, self: service, take: true},
		{owner: 0, self: stranger, take: true, become: true},
	} {
		advice := plainfile.AdviceFor("data", c.owner, c.self)
		if strings.Contains(advice, "chown") != c.take || strings.Contains(advice, "run it as") != c.become {
			t.Errorf("%+v: %s", c, advice)
		}
	}
}
