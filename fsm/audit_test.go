package fsm

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// kept is a sink that stores all records.
type kept struct {
	entries []audit.Entry
	flushed audit.Head
	refuse  error
}

func (k *kept) Append(before audit.Head, entries []audit.Entry) {
	if before != k.head() {
		panic(fmt.Sprintf("what came follows %v, and what there is ends at %v", before, k.head()))
	}
	k.entries = append(k.entries, entries...)
}

func (k *kept) Restored(head audit.Head) {
	if head != k.head() {
		panic("the snapshot is of another state")
	}
}

func (k *kept) Flush(head audit.Head) error {
	k.flushed = head
	return k.refuse
}

func (k *kept) head() audit.Head {
	if len(k.entries) == 0 {
		return audit.Head{}
	}
	return k.entries[len(k.entries)-1].Head()
}

// checkAudit checks that both FSMs have the same complete chain, that it ends at the head in their states, and that it has the
// right number of keys for each session.
func (p *pair) checkAudit(t *rapid.T, v *View) {
	if !reflect.DeepEqual(p.kept[0].entries, p.kept[1].entries) {
		t.Fatal("the two FSMs have different audit records")
	}
	head, err := audit.Head{}.Follow(p.kept[0].entries)
	if err != nil || head != v.AuditHead() || head != p.moved.View().AuditHead() {
		t.Fatalf("the records end at %v (%v), the states at %v and %v", head, err, v.AuditHead(), p.moved.View().AuditHead())
	}
	recorded := keysInRecords(p.kept[0].entries)
	for _, s := range v.SessionsAfter("", "", 1000) {
		if recorded[s.name] != s.keys() {
			t.Fatalf("according to the records, the session %q has %d keys, want %d", s.name, recorded[s.name], s.keys())
		}
		delete(recorded, s.name)
	}
	if len(recorded) > 0 {
		t.Fatalf("the records have sessions that do not exist: %v", recorded)
	}
}

// keysInRecords returns the number of keys of each session according to the records.
func keysInRecords(entries []audit.Entry) map[string]int {
	keys := make(map[string]int)
	for _, e := range entries {
		name := nameOf(e.Subject, e.Session)
		switch e.Kind { //nolint:exhaustive // the other kinds are not about keys
		case audit.KeyMade, audit.KeyRotated:
			keys[name]++
		case audit.KeyDeleted:
			keys[name]--
		case audit.SessionEnded:
			delete(keys, name)
		case audit.Revoked:
			ended := 0
			for other, n := range keys {
				user, _, _ := strings.Cut(other, "\x00")
				if e.Keys > 0 && (other == name || user == e.Subject && e.Session == "" && e.KeyID == "") {
					ended += n
					delete(keys, other)
				}
			}
			if ended != int(e.Keys) {
				return nil
			}
		case audit.EverybodyRevoked:
			clear(keys)
		}
	}
	return keys
}

// audited returns a rig and the sink with its audit records.
func audited(t *testing.T) (*rig, *kept) {
	r, k := unfoundedRig(t)
	r.ok(at(0), Found{ClusterID: "c1", Settings: DefaultSettings(), KeyringCheck: []byte("check")})
	return r, k
}

func unfoundedRig(t *testing.T) (*rig, *kept) {
	k := new(kept)
	return &rig{FSM: New(Config{Audit: k}), t: t}, k
}

// describe returns a short text for each record from the index on.
func (k *kept) describe(from int) (all []string) {
	for _, e := range k.entries[from:] {
		s := fmt.Sprint(e.Kind, " ", e.Subject, " ", e.Reason)
		if e.Session != "" {
			s += " on " + e.Session
		}
		if e.Keys > 0 {
			s += fmt.Sprintf(" %d keys:", e.Keys)
		}
		for _, id := range []string{e.KeyID, e.PreviousKeyID} {
			if parsed, err := ParseKeyID(id); err == nil {
				s += fmt.Sprint(" ", parsed.Revision)
			}
		}
		for _, c := range e.Changes {
			s += fmt.Sprintf(" %s:%s>%s", c.Name, c.From, c.To)
		}
		all = append(all, s+e.TokenID)
	}
	return all
}

// allKinds reads the kinds of records from their declarations, so that the test cannot miss one.
func allKinds(t *testing.T) (kinds []audit.Kind) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join("..", "internal", "audit", "record.go"), nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for n := range ast.Preorder(file) {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			continue
		}
		if of, ok := spec.Type.(*ast.Ident); ok && of.Name == "Kind" {
			kind, err := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
			if err != nil {
				t.Fatal(err)
			}
			kinds = append(kinds, audit.Kind(kind))
		}
	}
	return kinds
}

// checkOrigins checks that the records say who asked, from where and at which node, and that their position and time are between
// those of the two states.
func checkOrigins(t *testing.T, entries []audit.Entry, before, after *View) {
	t.Helper()
	for _, e := range entries {
		if e.Actor != "tests" || e.Source != "::1" || e.Node != "n1" {
			t.Errorf("wrong origin: %+v", e)
		}
		if e.Position <= before.Position() || e.Position > after.Position() || e.Time > after.Time().UnixMilli() ||
			e.Time < before.Time().UnixMilli() && e.Kind != audit.TimeSet {
			t.Errorf("wrong position or time: %+v", e)
		}
	}
}

// TestEachChangeHasAnAuditRecord checks the records of every kind.
func TestEachChangeHasAnAuditRecord(t *testing.T) {
	r, k := unfoundedRig(t)
	first := apiToken("first")
	member := Member{ID: "n1", Name: "one", Format: 1}
	other := member
	other.RPCAddress = "h:2"
	var many []string
	for i := range MaxAPITokens - 3 {
		many = append(many, fmt.Sprintf("API_TOKEN_MADE %d  roles:>issuer", i))
	}
	for _, step := range []struct {
		what string
		do   func()
		want []string
	}{
		{"the founding", func() {
			r.ok(at(0), Found{ClusterID: "c1", Settings: DefaultSettings(), KeyringCheck: []byte("check")})
		}, []string{
			"CLUSTER_FOUNDED c1  mode:>overlap forgetAfter:>0s issuer:>keyquorum minTtl:>1s defaultTtl:>900s maxTtl:>86400s wantedVoters:>5 maxStaleness:>5s auditIssued:>true leases:>true",
		}},
		{"an API token", func() { r.ok(at(0), PutAPIToken{first}) }, []string{
			"API_TOKEN_MADE first  name:>for tests roles:>issuer,verifier expires:>2027-01-15T08:01:00Z",
		}},
		{"the first token", func() { r.ok(at(1), Issue{User: "ada", TTL: time.Minute, Candidate: r.cand(), TokenID: " jti"}) }, []string{"KEY_MADE ada  1", "TOKEN_ISSUED ada  1 jti"}},
		{"a rotation", func() { r.rotate(at(2), "ada") }, []string{"KEY_ROTATED ada ON_DEMAND 2 1"}},
		{"a rotation of a key without tokens", func() { r.rotate(at(2), "ada") }, []string{"KEY_ROTATED ada ON_DEMAND 3 2", "KEY_DELETED ada ON_DEMAND 2"}},
		{"the end of the old key", func() { r.expire(at(62)) }, []string{"KEY_DELETED ada EXPIRY 1"}},
		{"one more token", func() { r.issue(at(63), "ada", 10) }, []string{"TOKEN_ISSUED ada  3"}},
		{"its expiry", func() { r.expire(at(73)) }, []string{"KEY_ROTATED ada EXPIRY 5 3", "KEY_DELETED ada EXPIRY 3"}},
		{"a revocation", func() {
			r.issue(at(74), "ada", 10)
			r.rotate(at(74), "ada")
			r.ok(at(74), Issue{User: "ada", Session: "phone", TTL: 10 * time.Second, Candidate: r.cand()})
			r.ok(at(74), Revoke{User: "ada"})
		}, []string{
			"TOKEN_ISSUED ada  5", "KEY_ROTATED ada ON_DEMAND 6 5",
			"KEY_MADE ada  on phone 7", "TOKEN_ISSUED ada  on phone 7", "REVOKED ada  3 keys:",
		}},
		{"a revocation without effect", func() { r.ok(at(75), Revoke{User: "ada", Session: "desk"}) }, []string{"REVOKED ada  on desk"}},
		{"a session's end", func() {
			r.ok(at(75), Issue{User: "ada", Session: "phone", TTL: time.Second, Candidate: r.cand()})
			r.expire(at(76))
		}, []string{"KEY_MADE ada  on phone 10", "TOKEN_ISSUED ada  on phone 10", "SESSION_ENDED ada EXPIRY on phone 1 keys: 10"}},
		{"a revocation of everybody", func() {
			r.ok(at(76), RevokeEverybody{})
		}, []string{"EVERYBODY_REVOKED  "}},
		{"settings", func() {
			r.ok(at(76), UpdateSettings{Mode: new(Strict), ForgetAfter: new(time.Minute), AuditIssued: new(false)})
		}, []string{"SETTINGS_CHANGED   mode:overlap>strict forgetAfter:0s>60s auditIssued:true>false"}},
		{"the same settings", func() { r.ok(at(76), UpdateSettings{Mode: new(Strict)}) }, nil},
		{"an unrecorded token", func() { r.issue(at(77), "bob", 10) }, []string{"KEY_MADE bob  13"}},
		{"an idle session", func() { r.expire(at(87)); r.expire(at(150)) }, []string{"KEY_ROTATED bob EXPIRY 14 13", "KEY_DELETED bob EXPIRY 13", "SESSION_ENDED bob EXPIRY 1 keys: 14"}},
		{"a member", func() { r.ok(at(160), PutMember{member}) }, []string{"MEMBER_ADDED n1  name:>one format:>1"}},
		{"the same member", func() { r.ok(at(160), PutMember{member}) }, nil},
		{"a member that moved", func() { r.ok(at(160), PutMember{other}) }, []string{"MEMBER_CHANGED n1  rpcAddress:>h:2"}},
		{"a removal", func() { r.ok(at(160), RemoveMember{ID: "n1"}) }, []string{"MEMBER_REMOVED n1 "}},
		{"an API token", func() { r.ok(at(160), PutAPIToken{apiToken("t1")}) }, []string{"API_TOKEN_MADE t1  name:>for tests roles:>issuer,verifier expires:>2027-01-15T08:01:00Z"}},
		{"its end", func() { r.ok(at(160), RevokeAPIToken{ID: "t1"}) }, []string{"API_TOKEN_REVOKED t1 "}},
		{"an API token with limits", func() {
			limited := apiToken("t2")
			limited.Expires = time.Time{}
			limited.Limits = Limits{Users: []string{"ada", "b,c"}, UserPrefixes: []string{"d:"}, Audiences: []string{"shop"}, MaxTTL: time.Minute}
			r.ok(at(160), PutAPIToken{limited})
		}, []string{`API_TOKEN_MADE t2  name:>for tests roles:>issuer,verifier users:>"ada","b,c" userPrefixes:>"d:" audiences:>"shop" maxTtl:>60s`}},
		{"as many API tokens as possible", func() {
			for i := range MaxAPITokens - 3 {
				r.ok(at(160), PutAPIToken{APIToken{ID: fmt.Sprint(i), Roles: []string{"issuer"}, Hash: first.Hash}})
			}
		}, many},
		{"one more, which replaces the one that expired first", func() {
			r.ok(at(160), PutAPIToken{apiToken("t3")})
		}, []string{"API_TOKEN_FORGOTTEN first ", "API_TOKEN_MADE t3  name:>for tests roles:>issuer,verifier expires:>2027-01-15T08:01:00Z"}},
		{"a master key", func() { r.ok(at(160), UseMasterKey{ID: 7, KeyringCheck: sealedUnder(7, 1)}) }, []string{"MASTER_KEY_USED 7 "}},
		{"a key that is re-sealed", func() {
			eve := r.issue(at(160), "eve", 60).Key.ID
			r.ok(at(160), Rewrap{Items: []RewrapItem{{User: "eve", Key: eve, Sealed: sealedUnder(7, eve.Random)}}})
		}, []string{"KEY_MADE eve  16", "KEY_REWRAPPED eve  16"}},
		{"the retirement of a master key", func() { r.ok(at(160), RetireMasterKey{ID: 6}) }, []string{"MASTER_KEY_RETIRED 6 "}},
		{"an upgrade", func() { r.ok(at(160), Upgrade{Format: 2}) }, []string{"CLUSTER_UPGRADED c1  format:1>2"}},
		{"a browser's key", func() {
			r.ok(at(160), Upgrade{Format: DeviceFormat})
			login := r.loginOf("ada", "phone")
			login.Secret.Sealed, login.Candidate.Sealed = sealedUnder(7, login.Secret.Random), sealedUnder(7, login.Candidate.Random)
			r.ok(at(160), login)
			r.ok(at(160), r.registrationOf("phone", "key"))
		}, []string{"CLUSTER_UPGRADED c1  format:2>3", "KEY_MADE ada LOGIN on phone 17", "KEY_MADE ada  on phone 18", "DEVICE_REGISTERED ada  on phone 17"}},
		{"its first two proofs", func() {
			for proofs := range uint64(2) {
				proof := r.proofOf("phone", proofs, at(160))
				proof.Candidate = nil
				r.ok(at(160), proof)
			}
		}, []string{"SESSION_BOUND ada  on phone 17"}},
		{"the time", func() { r.ok(at(160), SetTime{From: at(160), To: at(150)}) }, []string{"TIME_SET   time:2027-01-15T08:02:40Z>2027-01-15T08:02:30Z"}},
		{"a refusal", func() { r.refused(at(160), Rotate{User: "nobody", Candidate: *r.cand()}, CodeUnknownSession) }, nil},
		{"a tick", func() { r.ok(at(161), Tick{}) }, nil},
	} {
		from, before := len(k.entries), r.View()
		step.do()
		checkOrigins(t, k.entries[from:], before, r.View())
		if got := k.describe(from); !slices.Equal(got, step.want) {
			t.Errorf("%s has the records\n%q, want\n%q", step.what, got, step.want)
		}
	}
	if head, err := (audit.Head{}).Follow(k.entries); err != nil || head != r.View().AuditHead() {
		t.Fatalf("the chain ends at %v (%v), the state says %v", head, err, r.View().AuditHead())
	}
	if e := k.entries[2]; e.Time != at(1).UnixMilli() || e.Position != 3 {
		t.Errorf("wrong position or time: %+v", e)
	}
	r.apply(r.View().Time(), UpdateSettings{AdoptUntil: new(at(1e6))}, SetClaims{User: "bob"}, RevokeEverybody{})
	recovered, err := Recover(lostCluster(t)) // the only change without a log entry
	if err != nil {
		t.Fatal(err)
	}
	k.entries = append(k.entries, recovered.Records...)
	kinds := allKinds(t)
	for _, kind := range kinds {
		if !slices.ContainsFunc(k.entries, func(e audit.Entry) bool { return e.Kind == kind }) {
			t.Errorf("there is no record of the kind %s", kind)
		}
	}
	if len(kinds) < 16 {
		t.Errorf("only %d kinds were found", len(kinds))
	}
}

func TestEachKindOfRecordIsListedAndDescribed(t *testing.T) {
	pages := testkit.Pages(t)
	for _, kind := range allKinds(t) {
		if !slices.Contains(audit.Kinds(), kind) {
			t.Errorf("%s needs a place in userKinds or clusterKinds in internal/audit/record.go", kind)
		}
		if !slices.ContainsFunc(pages, func(p testkit.Page) bool { return strings.Contains(p.Prose, "`"+string(kind)+"`") }) {
			t.Errorf("%s is missing in the manual's table of audit records", kind)
		}
	}
}

// TestNoSnapshotWithoutItsRecords: if its audit records cannot be stored, a snapshot fails. Otherwise Raft would delete the log
// entries that they come from.
func TestNoSnapshotWithoutItsRecords(t *testing.T) {
	r, k := audited(t)
	r.issue(at(1), "ada", 60)
	snap, err := r.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	k.refuse = fmt.Errorf("no room")
	var s sink
	if err := snap.Persist(&s); err == nil || !s.cancelled || s.Len() != 0 {
		t.Fatalf("the snapshot was persisted without its records: %v", err)
	}
	k.refuse = nil
	if err := snap.Persist(new(sink)); err != nil || k.flushed != r.View().AuditHead() {
		t.Fatalf("flushed to %v: %v", k.flushed, err)
	}
}
