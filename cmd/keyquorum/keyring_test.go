package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// This is a complete rotation, as an operator does it.
func TestKeyringIsRotatedByHand(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "keyring")
	here := &shell{t: t}
	here.must(0, "keyring", "init", file)
	n1 := serveNode(t, dir, "n1", "--keyring-interval", "1s")
	n2 := serveNode(t, dir, "n2", "--keyring-interval", "1s", "--join", n1.gossip)
	first, second := at(t, n1.rpc), at(t, n2.rpc)
	wants(t, at(t, n1.rpc+","+n2.rpc).must(0, "init", "--wait", "20s").out, "only one node votes, and without it the cluster is lost: start one more")
	token := strings.TrimSpace(first.must(0, "issue", "ada").out)
	old := regexp.MustCompile(`(?m)^(\d+) +primary +1 +2 of 2$`).FindStringSubmatch(first.must(0, "keyring").out)
	if old == nil {
		t.Fatal("the status does not show the master key")
	}
	next := func(step string) {
		t.Helper()
		wants(t, strings.ReplaceAll(first.must(0, "keyring", file).out, "\n", " "), "Next: "+step)
	}
	next("nothing to do")
	wants(t, first.must(1, "keyring", "drop", file, "--master-key", old[1]).errors, "is the primary one")
	wants(t, first.must(1, "keyring", "drop", file, "--master-key", "7").errors, "there is no such master key")

	r := second.must(0, "keyring", "rotate", file, "--wait")
	wants(t, r.out, "Added master key ", "Back this file up", "All keys are sealed under master key ")
	wants(t, r.errors, "held by ")
	added := regexp.MustCompile(`Added master key (\d+)`).FindStringSubmatch(r.out)[1]
	wants(t, second.must(0, "keyring", file).out, "IN FILE", "older", "primary", added)
	next(`"keyquorum keyring drop KEYRING --unused"`)
	wants(t, first.must(0, "keyring", "drop", file, "--master-key", old[1]).out, "Dropped master key "+old[1])
	n1.log.Await(t, `a retired master key was dropped from the keyring"? node=n1 master_key=(`+old[1]+`)`)
	n2.log.Await(t, `a retired master key was dropped from the keyring"? node=n2 master_key=(`+old[1]+`)`)
	next("nothing to do")
	wants(t, first.must(0, "keyring", "--json").out, `"state":"RETIRED","keys":"0","holders":[]`, `"keysToRewrap":"0"`)
	awaitVerdict(t, second, token, 0)
	n1.end(t)
	n1 = serveNode(t, dir, "n1", "--join", n2.gossip)
	at(t, n1.rpc).must(0, "init", "--wait", "20s")
	awaitVerdict(t, at(t, n1.rpc), token, 0)
}

// lateLeader reports the master keys in a file as held only by a follower, and then as primary.
type lateLeader struct {
	keyquorumv1connect.UnimplementedKeyringServiceHandler

	file  string
	asked atomic.Bool
}

func (l *lateLeader) KeyringStatus(ctx context.Context, _ *v1.KeyringStatusRequest) (*v1.KeyringStatusResponse, error) {
	ring, err := seal.File(l.file).Load(ctx)
	if err != nil {
		return nil, err
	}
	res, state := new(v1.KeyringStatusResponse), v1.MasterKey_UNUSED
	if l.asked.Swap(true) {
		state = v1.MasterKey_PRIMARY
	}
	for _, id := range ring.IDs() {
		res.MasterKeys = append(res.MasterKeys, &v1.MasterKey{Id: id, State: state})
	}
	return res, nil
}

func TestARotationWaitsForTheLeaderToLoadTheKey(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "keyring")
	(&shell{t: t}).must(0, "keyring", "init", file)
	_, handler := keyquorumv1connect.NewKeyringServiceHandler(&lateLeader{file: file})
	node := httptest.NewServer(handler)
	defer node.Close()
	wants(t, at(t, node.URL).must(0, "keyring", "rotate", file, "--wait").out, "All keys are sealed under master key ")
}

func TestUnusedMasterKeysAreDroppedOnlyAfterTheRotation(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	held, file := filepath.Join(dir, "keyring"), filepath.Join(t.TempDir(), "keyring")
	(&shell{t: t}).must(0, "keyring", "init", held)
	sh := at(t, serveNode(t, dir, "n1", "--keyring-interval", "1s").rpc)
	sh.must(0, "init", "--wait", "20s")
	token, old := strings.TrimSpace(sh.must(0, "issue", "ada").out), fmt.Sprint(oldestMasterKey(t, held))
	copySecret(t, held, file)
	sh.must(0, "keyring", "rotate", file)
	wants(t, sh.must(1, "keyring", "drop", file, "--unused").errors, "is not complete")
	wants(t, sh.must(2, "keyring", "--wait").errors, "name the keyring")
	copySecret(t, file, held)
	sh.must(0, "keyring", file, "--wait")
	wants(t, sh.must(0, "keyring", "drop", file, "--unused").out, "Dropped master key "+old)
	wants(t, sh.must(0, "keyring", "drop", file, "--unused").out, "has only the primary master key")
	awaitVerdict(t, sh, token, 0)
}

func TestKeyringCommandsSayWhatIsMissing(t *testing.T) {
	here := &shell{t: t}
	wants(t, here.must(2, "keyring", "drop", "file").errors, "missing flags: --master-key")
	wants(t, here.must(2, "keyring", "init", "awskms://key").errors, "FILE: must be the path of a file")
	wants(t, here.must(1, "keyring", "rotate", filepath.Join(t.TempDir(), "none")).errors, "there is no keyring at")
	wants(t, here.must(1, "keyring", "rotate", "env:NOTHING_HERE").errors, "NOTHING_HERE: this program cannot change it")
	file := filepath.Join(t.TempDir(), "keyring")
	here.must(0, "keyring", "init", file)
	before, _ := os.ReadFile(file)
	ring, err := seal.File(file).Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	wants(t, at(t, nobody()).must(3, "keyring", "drop", file, "--master-key", fmt.Sprint(ring.IDs()[0])).errors, "connection refused")
	if after, _ := os.ReadFile(file); !bytes.Equal(before, after) {
		t.Error("a key was dropped, but no node said that it is retired")
	}
	wants(t, here.must(3, "keyring", "command:false").errors, "the keyring that false prints: the provider of the keyring is not available: exit status 1")
}

// If a command prints the keyring, a node waits for that command when it starts. Later, the node works without it.
func TestNodeWithAKeyringFromACommand(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	dir := t.TempDir()
	file, away := filepath.Join(dir, "keyring"), filepath.Join(dir, "away")
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	spec, looks := "command:sh "+filepath.Join(dir, "script"), filepath.Join(dir, "looks")
	if err := os.WriteFile(filepath.Join(dir, "script"), fmt.Appendf(nil, "echo >> %s; cat %s", looks, file), 0o600); err != nil {
		t.Fatal(err)
	}
	here := &shell{t: t}
	here.must(0, "keyring", "init", file)
	wants(t, here.must(1, "keyring", "rotate", spec).errors, "this program cannot change it")
	move(file, away)
	ctx, stop := context.WithCancel(t.Context())
	n := &served{log: new(testkit.Log), stop: stop, exit: make(chan int, 1)}
	args := []string{
		"serve", "--insecure", "--name", "n1", "--data-dir", filepath.Join(dir, "n1"), "--keyring", spec, "--keyring-interval", "1s",
		"--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0", "--probe-listen", "127.0.0.1:0",
	}
	go func() { n.exit <- runWith(ctx, args, strings.NewReader(""), new(bytes.Buffer), n.log, noEnv) }()
	t.Cleanup(func() { n.end(t) })
	n.log.Await(t, `waiting_for="the provider of the master keyring".*(No such file)`)
	move(away, file)
	found := n.log.Await(t, `"?keyquorum starts"? .* rpc=(\S+) .* probes=(\S+)`)
	sh := at(t, found[1])
	sh.must(0, "init", "--wait", "20s")
	token := strings.TrimSpace(sh.must(0, "issue", "ada").out)

	move(file, away)
	n.log.Await(t, `(the loaded one stays in use).*No such file`)
	awaitVerdict(t, sh, token, 0)
	sh.must(0, "issue", "bob")
	wants(t, at(t, found[2]).must(0, "health").out, "ok")
	wants(t, get(t, found[2]+"/metrics"), "keyquorum_keyring_provider_up 0")
	count := func() int { b, _ := os.ReadFile(looks); return len(b) }
	asked := count()
	testkit.Await(t, "the command to run two more times", func() bool { return count() >= asked+3 })
	if said := strings.Count(fmt.Sprint(n.log), "the loaded one stays in use"); said != 1 {
		t.Errorf("it was logged %d times, want 1", said)
	}
	move(away, file)
	n.log.Await(t, `(the master keyring can be reloaded again)`)
	wants(t, sh.must(0, "keyring", "rotate", file, "--wait").out, "All keys are sealed under master key")
	awaitVerdict(t, sh, token, 0)
}

func get(t *testing.T, address string) string {
	t.Helper()
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var b bytes.Buffer
	if _, err := b.ReadFrom(res.Body); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestRotateNamesTheLastStep(t *testing.T) {
	t.Parallel()
	sh, file := &shell{t: t}, filepath.Join(t.TempDir(), "keyring")
	sh.must(0, "keyring", "init", file)
	wants(t, sh.must(0, "keyring", "rotate", file).out, "keyring drop "+file+" --unused")
}
