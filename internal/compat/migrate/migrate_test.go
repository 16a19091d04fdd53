package migrate_test

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/compat/migrate"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// files returns the content of all files, by path.
func files(dir fs.FS) map[string]string {
	all := map[string]string{}
	check(fs.WalkDir(dir, ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			all[path] = string(must(fs.ReadFile(dir, path)))
		}
		return err
	}))
	return all
}

// fixture is a copy of what testdata/record.sh wrote. Its clock stands where the token "third-key" expires, which is
// the first moment at which all subjects fit.
type fixture struct {
	migrate.Migration
	t     *testing.T
	root  string
	files map[string]string
}

func unpack(t *testing.T, dir string) *fixture {
	archive := must(zip.OpenReader("testdata/node.zip"))
	defer archive.Close()
	f := &fixture{t: t, root: t.TempDir(), files: files(archive)}
	for name, content := range f.files {
		path := filepath.Join(f.root, name)
		check(os.MkdirAll(filepath.Dir(path), 0o700))
		check(os.WriteFile(path, []byte(content), 0o600))
	}
	var claims struct{ Exp int64 }
	check(json.Unmarshal(must(base64.RawURLEncoding.DecodeString(strings.Split(f.files["third-key"], ".")[1])), &claims))
	f.Dir, f.Keyring, f.Now = filepath.Join(f.root, dir), f.keyring("keyring"), time.Unix(claims.Exp, 0)
	return f
}

func (f *fixture) keyring(name string) *seal.Keyring {
	return must(must(seal.Open(filepath.Join(f.root, name))).Load(f.t.Context()))
}

func (f *fixture) find(pattern string) string {
	return must(filepath.Glob(filepath.Join(f.Dir, pattern)))[0]
}

// edit replaces text in a file.
func (f *fixture) edit(pattern, from, to string) {
	path := f.find(pattern)
	check(os.WriteFile(path, bytes.Replace(must(os.ReadFile(path)), []byte(from), []byte(to), 1), 0o600))
}

// untouched returns a function that fails the test if the directory has changed since.
func (f *fixture) untouched() func() {
	before := files(os.DirFS(f.Dir))
	return func() {
		if !maps.Equal(before, files(os.DirFS(f.Dir))) {
			f.t.Error("the directory has changed")
		}
	}
}

func (f *fixture) open() (*server.Server, error) {
	start := time.Now()
	return server.Open(server.Config{
		Settings: server.Settings{
			DataDir: f.Dir, Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", GossipListen: "127.0.0.1:0",
			Settings: node.Settings{Name: "n1"},
		},
		Node: node.Config{
			Keyring: f.Keyring, Logger: slog.New(slog.NewTextHandler(f.t.Output(), nil)),
			Timing: timing.Timing{Heartbeat: 20 * time.Millisecond, Lease: 10 * time.Millisecond},
			Wall:   func() time.Time { return f.Now.Add(time.Since(start)) },
		},
	})
}

// serve runs a node on the directory, and returns the users of the fixture's tokens that it accepts, and its state.
func (f *fixture) serve() (accepted string, _ *fsm.View) {
	s := must(f.open())
	ctx, stop := context.WithTimeout(f.t.Context(), time.Minute)
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	defer func() { stop(); check(<-done) }()
	for token := range strings.FieldsSeq(f.files["valid"] + f.files["revoked"]) {
		testkit.Eventually(f.t, func() error {
			res, err := s.Services.Tokens.Verify(ctx, &v1.VerifyRequest{Token: token})
			if err == nil {
				accepted += cmp.Or(res.GetUser(), "-") + " "
			}
			return err
		})
	}
	return strings.TrimSpace(accepted), s.View()
}

// accepted is what serve must return for each of the fixture's directories. "log-only" is an earlier copy of "data".
var accepted = map[string]string{"data": "ada ada bob fay fay - - - -", "log-only": "ada ada bob - - - - dan eve"}

func TestValidTokensStayValidAndRevokedOnesRevoked(t *testing.T) {
	for dir, want := range accepted {
		f := unpack(t, dir)
		untouched := f.untouched()
		if _, err := f.open(); !errors.Is(err, migrate.ErrNeeded) || !strings.Contains(err.Error(), "keyquorum migrate") {
			t.Fatalf("%s before the migration: %v", dir, err)
		}
		untouched()
		must(f.Run(t.Context()))
		if got, _ := f.serve(); got != want {
			t.Errorf("%s: accepted %q, want %q", dir, got, want)
		}
		untouched = f.untouched()
		if r := must(f.Run(t.Context())); r.Migrated {
			t.Errorf("%s was migrated twice", dir)
		}
		untouched()
	}
}

func TestSettingsAPITokensAndAuditFilesAreKept(t *testing.T) {
	f := unpack(t, "data")
	path := f.find("audit/*.jsonl")
	records := must(os.ReadFile(path))
	check(os.Truncate(path, int64(len(records)-1000))) // as if the node was killed before it wrote them
	must(f.Run(t.Context()))
	_, view := f.serve()

	want := fsm.DefaultSettings()
	want.Issuer, want.DefaultTTL, want.MaxTTL = "fixture", 10*time.Hour, 48*time.Hour
	if view.Settings() != want {
		t.Errorf("settings: %+v", view.Settings())
	}
	for name, roles := range map[string][]string{"shop.token": {"issuer", "revoker"}, "stolen.token": nil} {
		id, hash, _ := identity.ParseAPIToken(strings.TrimSpace(f.files[name]))
		if got, ok := view.APIToken(id); !slices.Equal(got.Roles, roles) || ok && !hash.Equal(got.Hash) {
			t.Errorf("%s: %+v", name, got)
		}
	}
	added, ok := bytes.CutPrefix(must(os.ReadFile(path)), records)
	for _, kind := range []string{"KEY_DELETED", "API_TOKEN_CHANGED", "CLUSTER_RECOVERED"} {
		if !ok || !bytes.Contains(added, []byte(kind)) {
			t.Errorf("the audit file does not continue with %s:\n%s", kind, added)
		}
	}
}

func TestTooManyLiveKeysNameTheTime(t *testing.T) {
	f := unpack(t, "data")
	defer f.untouched()()
	from := f.Now
	f.Now = from.Add(-time.Millisecond)
	_, err := f.Run(t.Context())
	if e, ok := errors.AsType[*migrate.TooManyKeysError](err); !ok || e.Last != "fay" || !e.From.Equal(from) {
		t.Errorf("got %v, want fay and %v", err, from)
	}
}

func TestDryRunShowsTheEndOfTheLog(t *testing.T) {
	f := unpack(t, "data")
	defer f.untouched()()
	f.DryRun = true
	later := must(f.Run(t.Context()))
	f.Dir += "/../log-only"
	earlier := must(f.Run(t.Context()))
	f.Dir = filepath.Join(f.root, "data")
	if later.LastTerm <= earlier.LastTerm || later.LastIndex <= earlier.LastIndex ||
		!slices.Equal(slices.Concat(earlier.Voters, later.Voters), []string{"n1", "n1"}) {
		t.Errorf("earlier: %+v, later: %+v", earlier.Summary, later.Summary)
	}
}

func TestARefusalChangesNothing(t *testing.T) {
	for want, prepare := range map[string]func(*fixture){
		"keyring that the node ran with": func(f *fixture) { f.Keyring = must(seal.NewKeyring()) },
		"newest keyring":                 func(f *fixture) { f.Keyring = f.keyring("first-keyring") },
		"checksum":                       func(f *fixture) { f.edit("snapshots/*/state.bin", "ada", "eve") },
		"another term or index":          func(f *fixture) { f.edit("snapshots/*/meta.json", `"Index":`, `"Index":9`) },
		"missing in the log":             func(f *fixture) { check(os.RemoveAll(f.find("snapshots"))) },
		"move it away":                   func(f *fixture) { check(os.MkdirAll(f.Dir+"/before-migration/audit", 0o700)) },
		"revocations may be missing": func(f *fixture) {
			check(os.Rename(f.find("../log-only/raft.db"), f.find("raft.db")))
		},
		"stop the node": func(f *fixture) {
			d := must(datadir.Open(f.Dir, datadir.Options{}))
			f.t.Cleanup(func() { check(d.Close()) })
		},
	} {
		t.Run(want, func(t *testing.T) {
			f := unpack(t, "data")
			prepare(f)
			defer f.untouched()()
			_, err := f.Run(t.Context())
			if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), f.Dir, ""), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestAnInterruptedMigrationIsFinished(t *testing.T) {
	const all = 8
	for moves := range all + 1 {
		t.Run(strconv.Itoa(moves), func(t *testing.T) {
			t.Parallel()
			f := unpack(t, "data")
			original := files(os.DirFS(f.Dir))
			delete(original, "lock")
			must(migrate.Begin(f.Migration, t.Context()))
			if moves == 0 { // undo the first, and leave the new files incomplete
				check(os.Rename(f.find("before-migration/node.json"), filepath.Join(f.Dir, "node.json")))
				check(os.Truncate(f.find("migrating/raft.db"), 100))
			}
			for range moves - 1 {
				check(migrate.NextMove(f.Dir))
			}
			if err := migrate.Check(f.Dir); (err == nil) != (moves == all) {
				t.Errorf("Check: %v", err)
			}
			if r := must(f.Run(t.Context())); !maps.Equal(files(os.DirFS(r.Original)), original) {
				t.Error("the original has changed")
			}
			if got, _ := f.serve(); got != accepted["data"] {
				t.Errorf("accepted %q", got)
			}
		})
	}
}
