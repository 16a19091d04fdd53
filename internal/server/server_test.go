package server_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func testKeyring(t *testing.T) *seal.Keyring {
	t.Helper()
	k, err := seal.NewKeyring()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func testServer(dir string, keyring *seal.Keyring, logs io.Writer) server.Config {
	return server.Config{
		Settings: server.Settings{
			DataDir: dir, Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", GossipListen: "127.0.0.1:0",
			Settings: node.Settings{Name: "one", SnapshotInterval: 20 * time.Millisecond, SnapshotThreshold: 1, TrailingLogs: 1},
		},
		Node: node.Config{
			Keyring: keyring, Timing: timing.Timing{Heartbeat: 20 * time.Millisecond, Lease: 10 * time.Millisecond},
			Logger: slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelDebug})),
		},
	}
}

// runServer founds a cluster of one member, runs do with it, and stops it.
func runServer(t *testing.T, cfg server.Config, do func(context.Context, *server.Server)) {
	t.Helper()
	m, err := server.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	if _, err := m.Services.Cluster.Init(rpc.WithOrigin(ctx, fsm.Origin{Actor: "test"}), &v1.InitRequest{}); err != nil {
		t.Error(err)
	}
	do(ctx, m)
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestNoKeyMaterialReachesTheDiskOrTheLog(t *testing.T) {
	dir, keyring := t.TempDir(), testKeyring(t)
	var logs testkit.Log
	var needles [][]byte
	runServer(t, testServer(dir, keyring, &logs), func(ctx context.Context, m *server.Server) {
		for i := range 20 {
			subject := fmt.Sprintf("user-%d", i)
			res, err := m.Services.Tokens.Issue(rpc.WithOrigin(ctx, fsm.Origin{Actor: "test", Node: "one"}), &v1.IssueRequest{User: subject, Ttl: durationpb.New(time.Hour)})
			if err != nil {
				t.Fatal(err)
			}
			session, _ := m.View().Session(subject, "")
			key, err := keyring.Open(subject, session.Active.ID.Random, session.Active.Sealed)
			if err != nil {
				t.Fatal(err)
			}
			signature := res.GetToken()[strings.LastIndex(res.GetToken(), ".")+1:]
			needles = append(needles, spellings(key.Bytes())...)
			needles = append(needles, []byte(signature))
		}
		needles = append(needles, spellings(keyring.GossipKey())...)
		awaitSnapshot(t, dir)
	})
	files, size := 0, 0
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		files, size = files+1, size+len(content)
		search(t, path, content, needles)
		return err
	})
	if err != nil || files < 4 || size < 20*100 {
		t.Errorf("searched %d files of %d bytes: %v", files, size, err)
	}
	search(t, "the log", []byte(logs.String()), needles)
	if !bytes.Contains([]byte(logs.String()), []byte("leads")) {
		t.Error("the searched log is empty")
	}
}

// spellings returns all forms in which a secret could be written to a file.
func spellings(b []byte) [][]byte {
	return [][]byte{
		bytes.Clone(b), []byte(hex.EncodeToString(b)), []byte(base64.StdEncoding.EncodeToString(b)),
		[]byte(base64.RawURLEncoding.EncodeToString(b)), []byte(fmt.Sprint(b)),
	}
}

func search(t *testing.T, where string, content []byte, needles [][]byte) {
	t.Helper()
	for _, needle := range needles {
		if bytes.Contains(content, needle) {
			t.Fatalf("%s has a secret in plaintext", where)
		}
	}
}

// awaitSnapshot waits until there is a snapshot with users on the disk.
func awaitSnapshot(t *testing.T, dir string) {
	t.Helper()
	testkit.Await(t, "a snapshot", func() bool {
		found, err := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
		return err == nil && slices.ContainsFunc(found, func(path string) bool {
			content, err := os.ReadFile(path)
			return err == nil && bytes.Contains(content, []byte("user-19"))
		})
	})
}

func TestAMemberHasItsStateAfterARestart(t *testing.T) {
	dir, keyring := t.TempDir(), testKeyring(t)
	var logs testkit.Log
	var token string
	runServer(t, testServer(dir, keyring, &logs), func(ctx context.Context, m *server.Server) {
		res, err := m.Services.Tokens.Issue(rpc.WithOrigin(ctx, fsm.Origin{Actor: "test", Node: "one"}), &v1.IssueRequest{User: "ada"})
		if err != nil {
			t.Fatal(err)
		}
		token = res.GetToken()
	})
	runServer(t, testServer(dir, keyring, &logs), func(ctx context.Context, m *server.Server) {
		testkit.Await(t, "the member to be ready", func() bool { return m.Ready() == nil })
		res, err := m.Services.Tokens.Verify(ctx, &v1.VerifyRequest{Token: token})
		if err != nil || !res.GetValid() {
			t.Errorf("after a restart: %v, %v", res, err)
		}
	})
}

func TestAnotherKeyringIsRefusedBeforeAnythingIsWritten(t *testing.T) {
	dir := t.TempDir()
	var logs testkit.Log
	runServer(t, testServer(dir, testKeyring(t), &logs), func(context.Context, *server.Server) {})
	before := contents(t, dir)
	_, err := server.Open(testServer(dir, testKeyring(t), &logs))
	if !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("got %v", err)
	}
	if after := contents(t, dir); after != before {
		t.Error("the directory was changed")
	}
}

func TestADirectoryInUseIsRefused(t *testing.T) {
	dir, keyring := t.TempDir(), testKeyring(t)
	var logs testkit.Log
	runServer(t, testServer(dir, keyring, &logs), func(context.Context, *server.Server) {
		if _, err := server.Open(testServer(dir, keyring, &logs)); !errors.Is(err, datadir.ErrInUse) {
			t.Errorf("got %v", err)
		}
	})
}

// contents returns the contents of all files in a directory.
func contents(t *testing.T, dir string) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Name() == "lock" {
			return err
		}
		content, err := os.ReadFile(path)
		fmt.Fprintf(&all, "%s %x\n", path, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}
