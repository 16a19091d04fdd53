package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestUpgradeNeedsAllMembersAndHappensOnce(t *testing.T) {
	r := someState(t)
	before := r.View()
	refusal := r.refused(at(2), Upgrade{Format: 2, Readers: []string{"n2"}}, CodeFormat)
	if !strings.Contains(refusal.Message, "member one") {
		t.Errorf("the refusal does not name the member: %v", refusal)
	}
	r.ok(at(2), Upgrade{Format: 2, Readers: []string{"n1", "n2", "removed meanwhile"}})
	r.ok(at(2), Upgrade{Format: 2})
	if records := r.View().AuditHead().Sequence - before.AuditHead().Sequence; records != 1 {
		t.Errorf("%d audit records", records)
	}
	for view, want := range map[*View]int{before: 1, r.View(): 2, restored(t, snapshotOf(t, r.FSM)).View(): 2} {
		if view.Format() != want || slices.ContainsFunc(view.Members(), func(m Member) bool { return m.Format != want }) {
			t.Errorf("format %d and members %+v, want format %d", view.Format(), view.Members(), want)
		}
	}
	r.refused(at(3), PutMember{Member{ID: "n3", Format: 1}}, CodeFormat)
	r.ok(at(3), PutMember{Member{ID: "n3", Format: 2}})
}

func TestEachFormatHasGoldenFilesAndADescription(t *testing.T) {
	page := testkit.ReadPage(t, "docs/internals/formats.md")
	for format := Format; format <= NewestFormat; format++ {
		folder := fmt.Sprint("test/compat/fsm/format-", format)
		if files, _ := os.ReadDir(testkit.Root(folder)); len(files) == 0 {
			t.Errorf(`%s has no golden files: add an operation of that format to everyOp, and run "go test ./fsm -update"`, folder)
		}
		if !strings.Contains(page.Prose, fmt.Sprintf("\n| %d |", format)) {
			t.Errorf("the table of formats in %s needs a row for format %d", page.Path, format)
		}
	}
}

func TestOnlyKnownFormatsCanBeSet(t *testing.T) {
	found := Found{ClusterID: "c", Settings: DefaultSettings(), KeyringCheck: []byte("k")}
	for _, format := range []int{-1, 0, 1, NewestFormat + 1} {
		for _, cmd := range commands([]Op{Upgrade{Format: format}, FoundInFormat{found, format}}) {
			if _, err := EncodeEntry(Entry{Commands: []Command{cmd}}); err == nil || cmd.Validate() == nil {
				t.Errorf("%T accepts format %d", cmd.Op, format)
			}
		}
	}
}

func TestAnEntryNamesTheFormatOfItsCommands(t *testing.T) {
	for text, valid := range map[string]bool{
		`format: 2 commands {tick {}} commands {upgrade {format: 2 readers: "n1"}}`: true,
		`format: 1 commands {upgrade {format: 2}}`:                                  false,
		`format: 1 commands {upgrade {format: 1}}`:                                  false,
		`format: 2 commands {tick {}}`:                                              false,
	} {
		if _, err := DecodeEntry(textproto("Entry", text)); (err == nil) != valid {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestASnapshotFitsItsFormat(t *testing.T) {
	const founded = `cluster_id: "c" keyring_check: "k" audit_sequence: 1 audit_hash: "0123456789abcdef0123456789abcdef"
		members: 1 settings {mode: MODE_OVERLAP issuer: "i" min_ttl_ms: 1000 default_ttl_ms: 1000 max_ttl_ms: 1000
		wanted_voters: 1 max_staleness_ms: 1000} `
	for _, c := range []struct {
		frame, member int
		header, want  string
	}{
		{2, 2, founded + `format: 2 predecessors: "b"`, "<nil>"},
		{1, 2, founded + `format: 2`, "its frame has format 1"},
		{2, 2, founded + `format: 1`, "its frame has format 2"},
		{2, 1, founded + `format: 2`, "not known to read format 2"},
		{1, 1, founded + `format: 1 predecessors: "b"`, "need format 2"},
		{2, 2, founded + `format: 2 predecessors: "c"`, "predecessor 1"},
		{2, 2, `format: 2`, "names no cluster"},
	} {
		var b bytes.Buffer
		w := newRecordWriter(&b, c.frame)
		if w.record(textproto("SnapshotHeader", c.header)) != nil || w.message(&Member{ID: "n", Format: c.member}) != nil ||
			w.finish() != nil {
			t.Fatal("the snapshot was not written")
		}
		if _, err := ReadSnapshot(&b); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

func TestGoldenPredecessors(t *testing.T) {
	r := newRig(t, nil)
	r.ok(at(0), Upgrade{Format: 2})
	want := []string{"oldest", "newer"}
	r.View().predecessors = want
	now := snapshotOf(t, r.FSM)
	b := goldenFile(t, 2, "predecessors.snap", now)
	if got := restored(t, b).View().Predecessors(); !slices.Equal(got, want) || !bytes.Equal(now, b) {
		t.Errorf("predecessors %q, snapshot\n%x\nwant\n%x", got, now, b)
	}
}

func TestGoldenHistoriesOfFormat2(t *testing.T) {
	found := Found{ClusterID: "c1", Settings: DefaultSettings(), KeyringCheck: []byte("check")}
	member := func(id string, format int) Op { return PutMember{Member{ID: id, Name: id, Format: format}} }
	upgrade := Upgrade{Format: 2, Readers: []string{"n1", "n2"}}
	for name, ops := range map[string][]Op{ // both include refused commands
		"founded":  {found.InFormat(2), found, member("n1", 2), upgrade},
		"upgraded": {found, member("n1", 1), member("n2", 1), found.InFormat(2), Upgrade{Format: 2}, upgrade, upgrade},
	} {
		r := &rig{FSM: New(Config{}), t: t}
		var log []byte
		for i, op := range append(ops, member("old", 1), member("new", 2), Issue{User: "ada", Candidate: r.cand()}, Tick{}) {
			l := r.log(at(float64(i)), op)
			log = append(binary.AppendUvarint(log, uint64(len(l.Data))), l.Data...)
			r.Apply(l)
		}
		checkGoldenHistory(t, 2, name, log, snapshotOf(t, r.FSM))
		digest := binary.BigEndian.AppendUint64(nil, r.Digest(r.index))
		if want := goldenFile(t, 2, name+"-digest.golden", digest); !bytes.Equal(digest, want) {
			t.Errorf("%s: digest %x, want %x", name, digest, want)
		}
	}
}
