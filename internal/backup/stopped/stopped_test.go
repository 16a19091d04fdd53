package stopped_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/backup"
	"github.com/keyquorum/keyquorum/internal/backup/stopped"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/node/consensus/raftstore"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func at(second int) time.Time { return noon.Add(time.Duration(second) * time.Second) }

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

type silent struct{}

func (silent) Step(string)                 {}
func (silent) Write(b []byte) (int, error) { return len(b), nil }

// node writes a data directory entry by entry.
type node struct {
	t           *testing.T
	path        string
	keyring     *seal.Keyring
	dir         *datadir.Dir
	store       *datadir.Store
	fsm         *fsm.FSM
	index, term uint64
}

// newNode returns one of three voters, whose log ends with the founding, at index 2.
func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, path: filepath.Join(t.TempDir(), "data"), keyring: must(seal.NewKeyring()), term: 1}
	n.fsm, n.dir = fsm.New(fsm.Config{}), must(datadir.Open(n.path, datadir.Options{}))
	check(n.dir.CheckKeyring(n.keyring))
	n.store = must(n.dir.OpenStore(datadir.StoreOptions{}))
	t.Cleanup(n.stop)
	n.voters(n.dir.ID(), "b", "c")
	n.log(fsm.Found{ClusterID: "c", Settings: fsm.DefaultSettings(), KeyringCheck: must(n.keyring.Prove("cluster", "c"))})
	return n
}

func (n *node) stop()   { check(errors.Join(n.store.Close(), n.dir.Close())) }
func (n *node) commit() { check(n.store.SaveCommitIndex(n.index)) }

func (n *node) append(l *raft.Log) {
	n.index++
	l.Index, l.Term = n.index, n.term
	check(n.store.StoreLog(l))
	n.fsm.Apply(l)
}

func (n *node) voters(ids ...string) {
	var c raft.Configuration
	for _, id := range ids {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id)})
	}
	n.append(&raft.Log{Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)})
}

func (n *node) log(ops ...fsm.Op) { n.logAt(noon, noon, ops...) }

func (n *node) logAt(cluster, leader time.Time, ops ...fsm.Op) {
	e := fsm.Entry{Time: cluster}
	for _, op := range append(ops, fsm.Tick{}) {
		e.Commands = append(e.Commands, fsm.Command{Op: op})
	}
	n.append(&raft.Log{Data: must(fsm.EncodeEntry(e)), AppendedAt: leader})
}

func (n *node) key(user string) *fsm.Candidate {
	random, sealed, err := n.keyring.NewKey(user)
	return &fsm.Candidate{Random: random, Sealed: must(sealed, err)}
}

func (n *node) issue(user, session string) fsm.Op {
	return fsm.Issue{User: user, Session: session, Candidate: n.key(user)}
}

func (n *node) rotate(user string) fsm.Op { return fsm.Rotate{User: user, Candidate: *n.key(user)} }

// snapshot returns the path of the new snapshot's content.
func (n *node) snapshot() string {
	_, store, err := raftstore.Open(n.store, n.store, must(n.dir.Snapshots(nil)), slog.New(slog.DiscardHandler))
	sink := must(must(store, err).Create(1, n.index, n.term, raft.Configuration{}, 1, nil))
	check(must(n.fsm.Snapshot()).Persist(sink))
	return filepath.Join(n.path, "snapshots", sink.ID(), "state.bin")
}

func (n *node) files() string {
	var all strings.Builder
	check(filepath.Walk(n.path, func(path string, info fs.FileInfo, err error) error {
		content, _ := os.ReadFile(path)
		fmt.Fprintln(&all, path, info.Mode(), info.ModTime(), sha256.Sum256(content))
		return err
	}))
	return all.String()
}

// read reads the directory an hour after noon, and checks that this changes nothing.
func (n *node) read() (*backup.Backup, error) {
	before := n.files()
	b, err := stopped.Read(n.t.Context(), n.path, stopped.Options{
		Keyring: n.keyring, WithSessions: true, Now: at(3600), Progress: silent{},
	})
	if n.files() != before {
		n.t.Error("the data directory was changed")
	}
	return b, err
}

// backup stops the node, and returns its backup as a recovery reads it.
func (n *node) backup() *backup.Backup {
	n.stop()
	var file bytes.Buffer
	check(backup.Write(&file, must(n.read()), n.keyring))
	return must(backup.Read(&file, n.keyring))
}

func apiToken(id string) fsm.Op {
	return fsm.PutAPIToken{Token: fsm.APIToken{ID: id, Roles: []string{"operator"}, Hash: make([]byte, 32)}}
}

// credentials lists the keys, each as its user and revision, and the API tokens.
func credentials(v *fsm.View) string {
	var all []string
	for _, s := range v.SessionsAfter("", "", 100) {
		for _, k := range []*fsm.Key{s.Old, &s.Active} {
			if k != nil {
				all = append(all, fmt.Sprint(s.User(), k.ID.Revision))
			}
		}
	}
	for _, t := range v.APITokens() {
		all = append(all, t.ID)
	}
	return strings.Join(all, " ")
}

func TestOnlyRevocationsCountBeyondTheCommitIndex(t *testing.T) {
	const everything = "ada1 ada2 bob3 bob4 child root"
	strict := fsm.UpdateSettings{Mode: new(fsm.Strict)}
	for name, c := range map[string]struct {
		want string
		tail func(*node)
	}{
		"no revocation": {everything, func(n *node) { n.log(n.issue("eve", ""), n.rotate("ada"), apiToken("x"), strict) }},
		"unknown key":   {everything, func(n *node) { n.log(fsm.Revoke{User: "ada", Key: fsm.KeyID{Revision: 1}}) }},
		"session":       {"ada1 bob3 bob4 child root", func(n *node) { n.log(fsm.Revoke{User: "ada", Session: "tv"}) }},
		"user, back in": {"bob3 bob4 child root", func(n *node) { n.log(fsm.Revoke{User: "ada"}, n.issue("ada", "")) }},
		"everybody":     {"child root", func(n *node) { n.log(fsm.RevokeEverybody{}) }},
		"API token":     {"ada1 ada2 bob3 bob4 child", func(n *node) { n.log(fsm.RevokeAPIToken{ID: "root"}) }},
		"and made":      {"ada1 ada2 bob3 bob4", func(n *node) { n.log(fsm.RevokeAPIToken{ID: "root", AndMade: true}) }},
		"strict rotate": {"ada2 bob3 child root", func(n *node) { n.log(strict, n.rotate("ada"), n.rotate("bob")) }},
		"time set back": {"child root", func(n *node) { n.log(fsm.SetTime{From: noon, To: at(-600)}) }},
		"by a later key": {"ada2 bob3 bob4 child root", func(n *node) {
			n.log(n.rotate("ada"))
			s, _ := n.fsm.View().Session("ada", "")
			n.log(fsm.Revoke{User: "ada", Key: s.Active.ID})
		}},
		"too many sessions": {"ada1 ada2 child root", func(n *node) {
			var ops []fsm.Op
			for i := range fsm.MaxSessions {
				ops = append(ops, n.issue("bob", fmt.Sprint("s", i)))
			}
			n.logAt(at(1), at(1), ops...)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.log(n.issue("ada", ""), n.issue("ada", "tv"), n.issue("bob", ""), n.rotate("bob"), n.issue("bob", ""))
			n.append(&raft.Log{Data: must(fsm.EncodeEntry(fsm.Entry{Commands: []fsm.Command{
				{Op: apiToken("root")}, {Op: apiToken("child"), Origin: fsm.Origin{Actor: fsm.APITokenActor("root")}},
			}}))})
			n.commit()
			committed := n.fsm.View()
			c.tail(n)
			b := n.backup()
			if got := credentials(b.State); got != c.want {
				t.Errorf("the backup has %q, want %q", got, c.want)
			}
			if late := b.LateKeys + b.LateAPITokens; late != len(strings.Fields(everything))-len(strings.Fields(c.want)) {
				t.Errorf("it counts %d late revocations", late)
			}
			if b.State.Settings() != committed.Settings() || b.State.AuditHead() != committed.AuditHead() {
				t.Error("it has uncommitted settings or audit records")
			}
		})
	}
}

func TestWhatIsKnownToBeCommitted(t *testing.T) {
	for name, c := range map[string]struct {
		want uint64
		then func(*node)
	}{
		"all but two entries":  {3, func(*node) {}},
		"the saved index":      {5, func(n *node) { n.commit(); check(n.store.SaveCommitIndex(1)); n.log() }},
		"an outdated index":    {6, func(n *node) { n.commit(); n.log(); n.log(); n.log() }},
		"not across terms":     {3, func(n *node) { n.term++; n.log(); n.log() }},
		"the only voter":       {7, func(n *node) { n.voters(n.dir.ID()); n.log() }},
		"another is the voter": {3, func(n *node) { n.voters("b") }},
		"a snapshot":           {5, func(n *node) { n.snapshot(); n.log(); check(n.store.DeleteRange(1, 5)) }},
		"a log that it refutes": {5, func(n *node) {
			n.term++
			n.snapshot()
			n.term--
			n.log()
			n.log()
			n.log()
		}},
		"a damaged snapshot": {5, func(n *node) { n.commit(); check(os.Truncate(n.snapshot(), 200)) }},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.log()
			n.log()
			n.log()
			c.then(n)
			if b := n.backup(); b.CommitIndex != c.want || b.State.Position() != c.want {
				t.Errorf("commit index %d and position %d, want %d", b.CommitIndex, b.State.Position(), c.want)
			}
		})
	}
}

func TestCompleteBefore(t *testing.T) {
	var none time.Time
	ahead := at(86400)
	type entries [][2]time.Time // the cluster's time, and the leader's clock
	for name, c := range map[string]struct {
		committed, uncertain entries
		want                 time.Time
	}{
		"the last committed entry": {entries{{at(20), at(20)}}, entries{{at(30), at(30)}}, at(19)},
		"no time":                  {entries{{none, at(20)}}, nil, at(9)},
		"the leader is ahead":      {entries{{at(20), ahead}}, nil, at(19)},
		"all are ahead":            {entries{{ahead, ahead}}, nil, at(9)},
		"corrected":                {entries{{ahead, ahead}, {none, at(20)}}, nil, at(19)},
		"corrected, uncommitted":   {entries{{at(900), at(900)}}, entries{{none, at(20)}}, at(9)},
		"ahead from the start":     {nil, entries{{none, at(-900)}}, time.Unix(0, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.logAt(at(10), at(10))
			for _, e := range c.committed {
				n.logAt(e[0], e[1])
			}
			n.commit()
			for _, e := range c.uncertain {
				n.logAt(e[0], e[1])
			}
			if got := n.backup().CompleteBefore; !got.Equal(c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestRefusals(t *testing.T) {
	for want, spoil := range map[string]func(*node){
		"stop the node first":    func(*node) {},
		"no committed state":     func(n *node) { n.stop() },
		"had as --data-dir":      func(n *node) { n.path = n.t.TempDir() },
		fault.ErrKeyring.Error(): func(n *node) { n.stop(); n.keyring = must(seal.NewKeyring()) },
		"log entry 3":            func(n *node) { n.commit(); n.append(&raft.Log{Data: []byte("?")}); n.stop() },
		"keep the directory": func(n *node) {
			check(errors.Join(os.Truncate(n.snapshot(), 200), n.store.DeleteRange(1, 1)))
			n.stop()
		},
	} {
		n := newNode(t)
		spoil(n)
		if _, err := n.read(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
