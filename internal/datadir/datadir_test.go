package datadir_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/fault"
)

func TestIdentityStays(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	d := open(t, path)
	id := d.ID()
	if u, err := uuid.Parse(id); err != nil || u.Version() != 4 {
		t.Errorf("id %q: %v", id, err)
	}
	info, err := os.Stat(path)
	must(t, err)
	if info.Mode().Perm() != 0o700 {
		t.Errorf("mode %v", info.Mode())
	}
	must(t, d.Close())
	must(t, d.Close())

	d = open(t, path)
	if d.ID() != id {
		t.Errorf("reopened: id %s, want %s", d.ID(), id)
	}
}

func TestEmptiedDirectoryIsANewMember(t *testing.T) {
	path := t.TempDir()
	d := used(t, path)
	id := d.ID()
	must(t, d.Close())
	for name := range content(t, path) {
		must(t, os.RemoveAll(filepath.Join(path, name)))
	}
	if d = open(t, path); d.ID() == id {
		t.Errorf("the old member %s came back", d.ID())
	}
}

func TestOneProcessAtATime(t *testing.T) {
	path := t.TempDir()
	d := open(t, path)
	_, err := datadir.Open(path, datadir.Options{})
	if !errors.Is(err, datadir.ErrInUse) || !strings.Contains(err.Error(), path) {
		t.Errorf("opened twice: %v", err)
	}
	must(t, d.Close())
	open(t, path)
}

// TestMain also runs the other process of TestKilledProcessLetsGo.
func TestKilledProcessLetsGo(t *testing.T) {
	path := t.TempDir()
	other := exec.Command(os.Args[0])
	other.Env = append(os.Environ(), "DATADIR_TEST_HOLD="+path)
	out, err := other.StdoutPipe()
	must(t, err)
	must(t, other.Start())
	buf := make([]byte, 100)
	n, err := out.Read(buf)
	if string(buf[:n]) != "true <nil>\n" {
		t.Fatalf("the other process: %q, %v", buf[:n], err)
	}
	_, err = datadir.Open(path, datadir.Options{})
	if !errors.Is(err, datadir.ErrInUse) || !strings.Contains(err.Error(), fmt.Sprintf("process %d", other.Process.Pid)) {
		t.Errorf("held by process %d: %v", other.Process.Pid, err)
	}
	must(t, other.Process.Kill())
	_ = other.Wait()
	open(t, path)
}

// Each of these directories is refused with an error that says what to do, and nothing is changed in it.
func TestRefusedDirectories(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(t *testing.T, path string)
		want  error
		words []string
	}{
		"a file in its place": {
			spoil: func(t *testing.T, path string) { must(t, os.RemoveAll(path)); write(t, path, "text") },
			words: []string{"not a directory"},
		},
		"no parent": {
			spoil: func(t *testing.T, path string) { must(t, os.RemoveAll(filepath.Dir(path))) },
			want:  fs.ErrNotExist,
			words: []string{"parent must exist"},
		},
		"writable for the group": {
			spoil: func(t *testing.T, path string) { letGroupWrite(t, path, 0o770) },
			want:  datadir.ErrPermissions,
			words: []string{"0770", "chmod 0700"},
		},
		"writable for all": {
			spoil: func(t *testing.T, path string) { must(t, os.Chmod(path, 0o702)) },
			want:  datadir.ErrPermissions,
			words: []string{"chmod 0700"},
		},
		"newer format": {
			spoil: func(t *testing.T, path string) {
				must(t, os.Remove(filepath.Join(path, "lock")))
				write(t, filepath.Join(path, "node.json"), `{"format": 99, "other": true}`)
			},
			want:  datadir.ErrFormat,
			words: []string{"99", "later one"},
		},
		"no format": {
			spoil: func(t *testing.T, path string) { write(t, filepath.Join(path, "node.json"), `{}`) },
			want:  datadir.ErrDamaged,
		},
		"identity empty": {
			spoil: func(t *testing.T, path string) { write(t, filepath.Join(path, "node.json"), "") },
			want:  datadir.ErrDamaged,
			words: []string{"node.json", "empty the directory"},
		},
		"identity with another id": {
			spoil: func(t *testing.T, path string) {
				b := read(t, filepath.Join(path, "node.json"))
				i := bytes.Index(b, []byte(`"id": "`)) + 7
				b[i] = "01"[b[i]&1^1]
				write(t, filepath.Join(path, "node.json"), string(b))
			},
			want:  datadir.ErrDamaged,
			words: []string{"node.json", "checksum"},
		},
		"identity gone": {
			spoil: func(t *testing.T, path string) { must(t, os.Remove(filepath.Join(path, "node.json"))) },
			want:  datadir.ErrDamaged,
			words: []string{"node.json is missing", "raft.db", "empty the directory"},
		},
		"store gone": {
			spoil: func(t *testing.T, path string) { must(t, os.Remove(filepath.Join(path, "raft.db"))) },
			want:  datadir.ErrDamaged,
			words: []string{"raft.db is missing", "empty the directory"},
		},
		"somebody else's": {
			spoil: func(t *testing.T, path string) {
				must(t, os.RemoveAll(path))
				must(t, os.Mkdir(path, 0o700))
				write(t, filepath.Join(path, "thesis.tex"), "years of work")
			},
			want:  datadir.ErrDamaged,
			words: []string{"thesis.tex", "name another directory"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "parent", "data")
			must(t, os.Mkdir(filepath.Dir(path), 0o700))
			must(t, used(t, path).Close())
			test.spoil(t, path)
			before := content(t, path)
			_, err := datadir.Open(path, datadir.Options{})
			if err == nil || test.want != nil && !errors.Is(err, test.want) {
				t.Fatalf("%v, want %v", err, test.want)
			}
			for _, w := range append(test.words, path) {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("%q says nothing of %q", err, w)
				}
			}
			after := content(t, path)
			if name != "newer format" { // this one is not even locked
				delete(before, "lock")
				delete(after, "lock")
			}
			if !maps.Equal(before, after) {
				t.Errorf("changed: %v to %v", before, after)
			}
		})
	}
}

// letGroupWrite gives a file to a group that this process is not a member of. Only root can do that.
func letGroupWrite(t *testing.T, path string, mode fs.FileMode) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file to a group that it is not in")
	}
	must(t, os.Chown(path, -1, 4242))
	must(t, os.Chmod(path, mode))
}

func TestUnwritableDirectory(t *testing.T) {
	path := t.TempDir()
	must(t, os.Chmod(path, 0o500))
	if os.Getuid() == 0 {
		path = "/proc/self/task" // even root cannot write there
		if _, err := os.Stat(path); err != nil {
			t.Skip("root may write everywhere")
		}
	}
	_, err := datadir.Open(path, datadir.Options{})
	if err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "cannot be written") {
		t.Errorf("%v", err)
	}
}

func TestReadableForOthersIsToldOnly(t *testing.T) {
	path := t.TempDir()
	must(t, os.Chmod(path, 0o755))
	var out bytes.Buffer
	d, err := datadir.Open(path, datadir.Options{Logger: slog.New(slog.NewTextHandler(&out, nil))})
	must(t, err)
	must(t, d.Close())
	if !strings.Contains(out.String(), path) {
		t.Errorf("logged: %q", out.String())
	}
}

// If the first start crashes at any moment, the directory can still be started.
func TestFirstStartCutShort(t *testing.T) {
	for _, left := range []string{"lock", "node.json.tmp", "lost+found"} {
		path := t.TempDir()
		write(t, filepath.Join(path, left), "{")
		must(t, open(t, path).Close())
		open(t, path)
	}
}

// The store was created, and the member crashed before this was recorded.
func TestStoreIsNotedAtTheNextStart(t *testing.T) {
	path := t.TempDir()
	d := open(t, path)
	write(t, d.RaftDB(), "store")
	must(t, d.Close())
	d = open(t, path)
	must(t, os.Remove(d.RaftDB()))
	must(t, d.Close())
	if _, err := datadir.Open(path, datadir.Options{}); !errors.Is(err, datadir.ErrDamaged) {
		t.Errorf("%v", err)
	}
}

func TestWrongKeyringIsRefused(t *testing.T) {
	path := t.TempDir()
	d := open(t, path)
	must(t, d.CheckKeyring(keyring("ours")))
	must(t, d.CheckKeyring(keyring("ours")))
	must(t, d.Close())

	d = open(t, path)
	before := content(t, path)
	err := d.CheckKeyring(keyring("theirs"))
	if !errors.Is(err, fault.ErrKeyring) || !strings.Contains(err.Error(), path) {
		t.Errorf("another keyring: %v", err)
	}
	if !maps.Equal(before, content(t, path)) {
		t.Error("the directory was changed")
	}
	must(t, d.CheckKeyring(keyring("ours")))
	must(t, d.Close())

	// A proof is valid only for its own directory.
	other := t.TempDir()
	d = open(t, other)
	must(t, d.CheckKeyring(keyring("theirs")))
	must(t, d.Close())
	if d = open(t, other); d.CheckKeyring(keyring("ours")) == nil {
		t.Error("another keyring was accepted")
	}
}

func TestKeyringThatCannotProve(t *testing.T) {
	d := open(t, t.TempDir())
	if err := d.CheckKeyring(keyring("")); err == nil {
		t.Error("an empty proof was accepted")
	}
	must(t, d.CheckKeyring(keyring("ours")))
}

// keyring is a keyring whose proofs anyone could create. It has a master key for each word.
type keyring string

func (k keyring) IDs() (ids []uint32) {
	for word := range strings.FieldsSeq(string(k)) {
		ids = append(ids, crc32.ChecksumIEEE([]byte(word)))
	}
	if k == "" {
		ids = []uint32{0}
	}
	return ids
}

func (k keyring) ProveUnder(id uint32, purpose, text string) ([]byte, error) {
	if k == "" {
		return nil, nil
	}
	return fmt.Append(nil, id, "|", purpose, "|", text), nil
}

func (k keyring) CheckProof(purpose, text string, proof []byte) error {
	for _, id := range k.IDs() {
		if want, _ := k.ProveUnder(id, purpose, text); bytes.Equal(proof, want) {
			return nil
		}
	}
	return fmt.Errorf("checking a proof: %w", fault.ErrKeyring)
}

// A master key is rotated, and the proofs are updated. At the end the member starts with the new key alone, and not with the
// old key alone.
func TestKeyringThatIsRotated(t *testing.T) {
	path := t.TempDir()
	d := used(t, path)
	must(t, d.NoteKeyring(keyring("ours next")))
	before := read(t, filepath.Join(path, "node.json"))
	must(t, d.NoteKeyring(keyring("next ours")))
	if !bytes.Equal(before, read(t, filepath.Join(path, "node.json"))) {
		t.Error("node.json was written again without a change")
	}
	must(t, d.Close())
	for _, one := range []keyring{"ours", "next"} { // while the others begin to use the new key, and afterwards
		must(t, with(t, path, "ours next"))
		must(t, with(t, path, one))
	}
	must(t, with(t, path, "next"))
	if err := with(t, path, "ours"); !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("a keyring without the key that is left: %v", err)
	}
}

// with opens a directory with a keyring, and closes it again.
func with(t *testing.T, path string, k keyring) error {
	t.Helper()
	d := open(t, path)
	defer d.Close()
	return d.CheckKeyring(k)
}

func open(t *testing.T, path string) *datadir.Dir {
	t.Helper()
	d, err := datadir.Open(path, datadir.Options{})
	must(t, err)
	t.Cleanup(func() { _ = d.Close() })
	return d
}

// used returns a directory that already has a store.
func used(t *testing.T, path string) *datadir.Dir {
	t.Helper()
	d := open(t, path)
	must(t, d.CheckKeyring(keyring("ours")))
	store, err := d.OpenStore(datadir.StoreOptions{})
	must(t, err)
	must(t, store.Close())
	return d
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

// content returns the files in a directory, without those in subdirectories.
func content(t *testing.T, path string) map[string]string {
	t.Helper()
	c := map[string]string{}
	entries, _ := os.ReadDir(path)
	for _, e := range entries {
		c[e.Name()] = ""
		if !e.IsDir() {
			c[e.Name()] = string(read(t, filepath.Join(path, e.Name())))
		}
	}
	return c
}
