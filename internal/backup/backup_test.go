package backup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seal"
)

var (
	noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	meta = Meta{
		Created: noon.Add(time.Hour), CompleteBefore: noon, WithSessions: true, Node: "n1", Stopped: true,
		CommitIndex: 1, Term: 2, LastIndex: 3, LateKeys: 4, LateAPITokens: 5,
	}
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func goldenKeyring(t testing.TB) *seal.Keyring {
	t.Helper()
	t.Setenv("TEST_KEYRING", string(must(os.ReadFile("../seal/testdata/keyring-format1.json"))))
	return must(seal.Env("TEST_KEYRING").Load(t.Context()))
}

func golden() []byte { return must(os.ReadFile("testdata/format1.backup")) }

// example returns a backup with an API token and sessions, after some more operations.
func example(k *seal.Keyring, sessions int, more ...fsm.Op) *Backup {
	ops := []fsm.Op{
		fsm.Found{ClusterID: "c1", Settings: fsm.DefaultSettings(), KeyringCheck: must(k.Prove("cluster", "c1"))},
		fsm.PutAPIToken{Token: fsm.APIToken{ID: "shop", Roles: []string{"issuer"}, Hash: make([]byte, 32)}},
	}
	for i := range sessions {
		user := fmt.Sprint("user", i)
		random, sealed, err := k.NewKey(user)
		ops = append(ops, fsm.Issue{User: user, Candidate: &fsm.Candidate{Random: random, Sealed: must(sealed, err)}})
	}
	entry := fsm.Entry{Time: noon}
	for _, op := range append(ops, more...) {
		entry.Commands = append(entry.Commands, fsm.Command{Op: op})
	}
	f := fsm.New(fsm.Config{})
	f.Apply(&raft.Log{Index: 1, Data: must(fsm.EncodeEntry(entry))})
	return &Backup{Meta: meta, State: f.View()}
}

func written(b *Backup, k *seal.Keyring) []byte {
	var file bytes.Buffer
	return must(&file, Write(&file, b, k)).Bytes()
}

func snapshotOf(b *Backup) []byte {
	var file bytes.Buffer
	return must(&file, b.State.WriteSnapshot(&file)).Bytes()
}

// split returns the start of a file, and its chunks.
func split(file []byte) (parts [][]byte) {
	for n := len(magic) + numberSize; ; n = numberSize + int(binary.BigEndian.Uint32(file)) + proofSize + crc32.Size {
		if parts, file = append(parts, file[:n]), file[n:]; len(file) == 0 {
			return parts
		}
	}
}

func refused(t *testing.T, what string, file []byte, k *seal.Keyring, want error) {
	t.Helper()
	if b, err := Read(bytes.NewReader(file), k); b != nil || !errors.Is(err, want) {
		t.Fatalf("%s: got %v, want %v", what, err, want)
	}
}

func TestRoundTrip(t *testing.T) {
	k := must(seal.NewKeyring())
	b := example(k, 9000)
	file := written(b, k)
	if len(split(file)) < 5 {
		t.Fatal("the state fits into one chunk")
	}
	got := must(Read(iotest.DataErrReader(iotest.HalfReader(bytes.NewReader(file))), k))
	if got.Meta != meta || !bytes.Equal(snapshotOf(got), snapshotOf(b)) {
		t.Errorf("read another backup: %+v", got.Meta)
	}
	b.WithSessions = false
	file = written(b, k)
	got = must(Read(bytes.NewReader(file), k))
	if bytes.Contains(file, []byte("user")) || got.State.SessionCount() != 0 {
		t.Error("a backup without sessions has some")
	}
	if got.State.AuditHead() != b.State.AuditHead() || len(got.State.APITokens()) != 1 {
		t.Error("a backup without sessions lacks the audit head or the API token")
	}
}

// The golden file is of a released format, and never changes.
func TestGoldenFile(t *testing.T) {
	k := goldenKeyring(t)
	b := must(Read(bytes.NewReader(golden()), k))
	s, ok := b.State.Session("user1", "")
	if _, token := b.State.APIToken("shop"); b.Meta != meta || !ok || !token {
		t.Fatalf("read %+v; session %v, API token %v", b.Meta, ok, token)
	}
	must(k.Open("user1", s.Active.ID.Random, s.Active.Sealed))
	sameButProof := func(a, b []byte) bool {
		n := max(0, len(a)-proofSize-crc32.Size)
		return len(a) == len(b) && bytes.Equal(a[:n], b[:n])
	}
	if !slices.EqualFunc(split(written(b, k)), split(golden()), sameButProof) {
		t.Error("this build writes other bytes")
	}
}

func TestEveryTruncationAndChangeIsNamed(t *testing.T) {
	k, file := goldenKeyring(t), golden()
	check := func(what string, file []byte, want error) {
		refused(t, what, file, k, want)
		if _, err := Check(bytes.NewReader(file)); !errors.Is(err, want) {
			t.Fatalf("%s, without a keyring: got %v, want %v", what, err, want)
		}
	}
	for i := range file {
		check(fmt.Sprint("cut at ", i), file[:i], ErrTruncated)
		flipped, want := slices.Clone(file), ErrChanged
		flipped[i] ^= 1 << (i % 8)
		if i < len(magic) {
			want = ErrNotBackup
		}
		check(fmt.Sprint("flipped at ", i), flipped, want)
	}
	check("appended", append(file, 0), ErrChanged)
	check("newer", appendNumber([]byte(magic), format+1), fsm.ErrNewerFormat)
	check("huge chunk", appendNumber(appendNumber([]byte(magic), format), 1<<31), ErrChanged)
}

func TestChangesWithValidChecksumsAreRefused(t *testing.T) {
	k := must(seal.NewKeyring())
	a, b := split(written(example(k, 1), k)), split(written(example(k, 2), k))
	later := bytes.Replace(a[1], []byte("T12:"), []byte("T13:"), 1)
	end := len(later) - crc32.Size
	binary.BigEndian.PutUint32(later[end:], crc32.ChecksumIEEE(later[numberSize:end]))
	for what, file := range map[string][]byte{
		"a later time":           slices.Concat(a[0], later, a[2], a[3]),
		"another backup's state": slices.Concat(a[0], a[1], b[2], b[3]),
		"another backup's end":   slices.Concat(a[0], a[1], a[2], b[3]),
	} {
		must(Inspect(bytes.NewReader(file)))
		refused(t, what, file, k, ErrChanged)
	}
}

func TestMasterKeys(t *testing.T) {
	first := must(seal.NewKeyring())
	both := must(first.WithNewKey())
	second := both.WithoutKey(first.Primary())
	before := written(example(first, 1), first)
	must(Read(bytes.NewReader(before), both))
	refused(t, "another cluster", before, must(seal.NewKeyring()), fault.ErrKeyring)
	if _, err := Read(bytes.NewReader(before), second); !strings.Contains(fmt.Sprint(err), fmt.Sprint(first.Primary())) {
		t.Errorf("the dropped key is not named: %v", err)
	}

	use := fsm.UseMasterKey{ID: second.Primary(), KeyringCheck: must(second.Prove("cluster", "c1"))}
	rotating := example(first, 1, use)
	refused(t, "a session under the dropped key", written(rotating, both), second, fault.ErrKeyring)
	if err := Write(io.Discard, rotating, second); !errors.Is(err, fault.ErrKeyring) {
		t.Errorf("wrote sessions that the keyring cannot open: %v", err)
	}
	rotating.WithSessions = false
	must(Read(bytes.NewReader(written(rotating, both)), second))
}

// FuzzRead checks that nothing but the golden file is authentic.
func FuzzRead(f *testing.F) {
	k, authentic := goldenKeyring(f), golden()
	f.Add(authentic)
	f.Fuzz(func(t *testing.T, file []byte) {
		_, err := Read(bytes.NewReader(file), k)
		if (err == nil) != bytes.Equal(file, authentic) {
			t.Fatalf("Read: %v", err)
		}
		if _, unchecked := Inspect(bytes.NewReader(file)); err == nil && unchecked != nil {
			t.Fatalf("Inspect: %v", unchecked)
		}
	})
}
