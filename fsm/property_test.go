package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// sealedUnder returns a sealed key that begins as Tink's do.
func sealedUnder(id uint32, random uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32([]byte{1}, id), random)
}

// pair is a rapid state machine. It has two FSMs that apply the same log, and the model with their expected state. One FSM is
// restored from snapshots now and then.
type pair struct {
	steady, moved *FSM
	// kept has the audit records of each FSM.
	kept   [2]kept
	model  model
	index  uint64
	random uint64
	wall   int64
	// believed has, for each key, until when a caller may believe in its tokens. The caller has seen the state at seen.
	believed map[KeyID]int64
	seen     uint64
}

func newPair(t *rapid.T) *pair {
	p := &pair{
		model: model{
			settings: DefaultSettings(), sessions: map[string]*modelSession{}, members: map[string]bool{}, former: map[string]bool{},
			creators: map[string]string{}, revoked: map[string]bool{}, primary: 1, used: map[uint32]bool{},
		},
		wall: at(0).UnixMilli(), believed: map[KeyID]int64{},
	}
	p.steady, p.moved = New(Config{Audit: &p.kept[0]}), New(Config{Audit: &p.kept[1]})
	s := DefaultSettings()
	p.send(t, Entry{Commands: commands([]Op{Found{ClusterID: "c", Settings: s, KeyringCheck: sealedUnder(1, 0)}})})
	return p
}

// send applies the entries to both FSMs as one batch, mixed with Raft's own entries.
func (p *pair) send(t *rapid.T, entries ...Entry) [][]Result {
	var logs []*raft.Log
	var places []int
	for _, e := range entries {
		for rapid.IntRange(0, 4).Draw(t, "other") == 0 {
			p.index++
			logs = append(logs, &raft.Log{Index: p.index, Type: raft.LogConfiguration, Data: []byte("conf")})
		}
		b, err := EncodeEntry(e)
		if err != nil {
			t.Fatalf("encode: %v", err)
		}
		p.index++
		places = append(places, len(logs))
		logs = append(logs, &raft.Log{Index: p.index, Type: raft.LogCommand, Data: b})
	}
	a, b := p.steady.ApplyBatch(logs), p.moved.ApplyBatch(logs)
	if len(a) != len(logs) || !reflect.DeepEqual(a, b) {
		t.Fatalf("the two FSMs returned\n%v\n%v", a, b)
	}
	for _, l := range logs {
		if a, b := p.steady.Digest(l.Index), p.moved.Digest(l.Index); a != b {
			t.Fatalf("the digests after entry %d are %x and %x", l.Index, a, b)
		}
	}
	var results [][]Result
	for _, i := range places {
		results = append(results, a[i].([]Result))
	}
	return results
}

func (p *pair) Apply(t *rapid.T) {
	var entries []Entry
	var want [][]outcome
	var revisions [][]uint64
	for range rapid.IntRange(1, 3).Draw(t, "entries") {
		e := Entry{Time: p.tick(t)}
		var outs []outcome
		var revs []uint64
		timed := !e.Time.IsZero() && p.model.now-e.Time.UnixMilli() <= MaxAhead.Milliseconds()
		if timed {
			p.model.now = max(p.model.now, e.Time.UnixMilli())
		}
		for range rapid.IntRange(1, 4).Draw(t, "commands") {
			op, actor := p.draw(t), rapid.SampledFrom([]string{"cert:ops", "cert:ops", "token:a", "token:b"}).Draw(t, "actor")
			e.Commands = append(e.Commands, Command{Origin: Origin{Actor: actor}, Op: op})
			out := p.model.apply(actor, op, timed)
			switch op.(type) {
			case Tick, Revoke, RevokeEverybody, RevokeAPIToken:
				out.members, out.former = p.model.verifiers()
			}
			outs = append(outs, out)
			revs = append(revs, p.model.revision)
		}
		entries, want, revisions = append(entries, e), append(want, outs), append(revisions, revs)
	}
	for i, results := range p.send(t, entries...) {
		for j, res := range results {
			checkResult(t, entries[i].Commands[j].Op, res, want[i][j], revisions[i][j])
		}
	}
}

// tick returns the time for an entry: usually a little later, sometimes none or an earlier one.
func (p *pair) tick(t *rapid.T) time.Time {
	switch rapid.IntRange(0, 9).Draw(t, "clock") {
	case 0:
		return time.Time{}
	case 1:
		return time.UnixMilli(p.wall - 5000)
	}
	p.wall += rapid.Int64Range(0, 3000).Draw(t, "passes")
	return time.UnixMilli(p.wall)
}

// cand is usually sealed under the master key that was primary for the proposer.
func (p *pair) cand(t *rapid.T) *Candidate {
	p.random++
	return &Candidate{Random: p.random, Sealed: sealedUnder(p.masterKey(t), p.random)}
}

func (p *pair) masterKey(t *rapid.T) uint32 {
	if rapid.IntRange(0, 7).Draw(t, "other master key") > 0 {
		return p.model.primary
	}
	return rapid.Uint32Range(1, 6).Draw(t, "master key")
}

func (p *pair) draw(t *rapid.T) Op {
	user := rapid.SampledFrom([]string{"a", "b", "c", "ä", "long user, so that lengths differ"}).Draw(t, "user")
	session := rapid.SampledFrom([]string{"", "phone", "desk"}).Draw(t, "session")
	switch rapid.SampledFrom([]string{
		"issue", "issue", "issue", "issue", "issue", "issue", "expire", "expire", "rotate", "rotate",
		"revoke", "everybody", "settings", "member", "remove", "tick", "forget members", "token", "revoke token",
		"use", "rewrap", "rewrap", "retire", "retire",
	}).Draw(t, "op") {
	case "issue":
		ttl := rapid.SampledFrom([]time.Duration{0, 1, 2, 3, 5, 7, 10, 20, 30, 90000}).Draw(t, "ttl") * time.Second
		op := Issue{User: user, Session: session, TTL: ttl, Renews: p.key(t, user, session)}
		if ttl > 0 {
			op.TTL += time.Duration(rapid.IntRange(0, 999).Draw(t, "ms")) * time.Millisecond
		}
		op.TokenID = rapid.SampledFrom([]string{"", "jti"}).Draw(t, "token")
		if rapid.IntRange(0, 5).Draw(t, "with") > 0 {
			op.Candidate = p.cand(t)
		}
		return op
	case "rotate":
		return Rotate{user, session, *p.cand(t)}
	case "revoke":
		return Revoke{user, session, p.key(t, user, session), session == "" && rapid.Bool().Draw(t, "unnamed")}
	case "everybody":
		return RevokeEverybody{}
	case "settings":
		return drawSettings(t)
	case "member":
		return PutMember{Member{ID: user, Region: rapid.SampledFrom([]string{"eu", "us"}).Draw(t, "region"), Format: 1}}
	case "remove":
		return RemoveMember{ID: user}
	case "tick":
		return Tick{}
	case "token":
		return PutAPIToken{apiToken(user)}
	case "revoke token":
		return RevokeAPIToken{user, rapid.Bool().Draw(t, "and made")}
	case "forget members":
		return ForgetMembers{IDs: []string{user, "nobody"}}
	case "use":
		members, _ := p.model.verifiers()
		if rapid.IntRange(0, 3).Draw(t, "lacking") == 0 {
			members = []string{"nobody"}
		}
		id := rapid.Uint32Range(1, 6).Draw(t, "master key")
		return UseMasterKey{ID: id, KeyringCheck: sealedUnder(id, 0), Holders: members}
	case "rewrap":
		return p.drawRewrap(t)
	case "retire":
		return RetireMasterKey{ID: rapid.Uint32Range(1, 6).Draw(t, "master key")}
	default:
		return p.drawExpire(t, user)
	}
}

// key usually returns none, otherwise a key of the session or one that does not exist.
func (p *pair) key(t *rapid.T, user, session string) KeyID {
	s := p.model.sessions[nameOf(user, session)]
	switch rapid.IntRange(0, 5).Draw(t, "key") {
	case 0:
		return KeyID{Revision: 1, Random: 1 << 40}
	case 1:
		if s != nil {
			return rapid.SampledFrom(s.keys()).Draw(t, "its key").id
		}
	}
	return KeyID{}
}

func drawSettings(t *rapid.T) UpdateSettings {
	return rapid.SampledFrom([]UpdateSettings{
		{Mode: new(Strict)},
		{Mode: new(Overlap)},
		{Mode: new(Overlap)},
		{ForgetAfter: new(time.Duration(0))},
		{ForgetAfter: new(5 * time.Second)},
		{ForgetAfter: new(time.Minute)},
		{DefaultTTL: new(4 * time.Second)},
		{MinTTL: new(time.Second)},
		{MinTTL: new(2 * time.Second)},
		{AuditIssued: new(false)},
		{AuditIssued: new(true)},
	}).Draw(t, "settings")
}

// drawExpire returns what a leader would send, but some items are missing, too early, too late or of another user.
func (p *pair) drawExpire(t *rapid.T, user string) Expire {
	var op Expire
	for _, d := range p.model.due(p.wall + rapid.Int64Range(0, 4000).Draw(t, "early")) {
		if rapid.IntRange(0, 4).Draw(t, "leave out") == 0 {
			continue
		}
		item := ExpireItem{User: d.User, Session: d.Session}
		if d.NeedsKey || rapid.Bool().Draw(t, "needless key") {
			item.Candidate = p.cand(t)
		}
		op.Items = append(op.Items, item)
	}
	return Expire{Items: append(op.Items, ExpireItem{User: user, Session: "phone"})}
}

// drawRewrap returns what a leader would send, but some keys are missing, deleted, or sealed under another master key.
func (p *pair) drawRewrap(t *rapid.T) Rewrap {
	items := []RewrapItem{{User: "a", Key: KeyID{Revision: 1, Random: 1 << 40}, Sealed: sealedUnder(p.model.primary, 1<<40)}}
	for _, name := range slices.Sorted(maps.Keys(p.model.sessions)) {
		user, session, _ := strings.Cut(name, "\x00")
		for _, k := range p.model.sessions[name].keys() {
			if rapid.IntRange(0, 4).Draw(t, "leave out") == 0 {
				continue
			}
			items = append(items, RewrapItem{User: user, Session: session, Key: k.id, Sealed: sealedUnder(p.masterKey(t), k.id.Random)})
		}
	}
	return Rewrap{Items: items}
}

func checkResult(t *rapid.T, op Op, res Result, want outcome, revision uint64) {
	var refusal *Refusal
	errors.As(res.Err, &refusal)
	switch {
	case (refusal != nil) != (want.code != 0) || refusal != nil && refusal.Code != want.code:
		t.Fatalf("%#v returned %v, want code %d", op, res.Err, want.code)
	case want.retryAt != 0 && refusal.RetryAt.UnixMilli() != want.retryAt:
		t.Fatalf("%#v: retry at %v, want %v", op, refusal.RetryAt, time.UnixMilli(want.retryAt))
	case res.Revision != revision:
		t.Fatalf("%#v returned revision %d, want %d", op, res.Revision, revision)
	case res.Key.ID != want.key:
		t.Fatalf("%#v returned key %v, want %v", op, res.Key.ID, want.key)
	case want.exp != 0 && res.ExpiresAt.UnixMilli() != want.exp:
		t.Fatalf("%#v expires at %v, want %v", op, res.ExpiresAt, time.UnixMilli(want.exp))
	case !slices.Equal(memberIDs(res.Verifiers.Members), want.members) || !slices.Equal(res.Verifiers.Former, want.former):
		t.Fatalf("%#v has the verifiers %+v, want %v and %v", op, res.Verifiers, want.members, want.former)
	case res.Ended != want.ended:
		t.Fatalf("%#v ended %d sessions, want %d", op, res.Ended, want.ended)
	case res.Rewrapped != want.rewrapped:
		t.Fatalf("%#v rewrapped %d keys, want %d", op, res.Rewrapped, want.rewrapped)
	case !reflect.DeepEqual(res.Expired, want.done):
		t.Fatalf("%#v returned %+v, want %+v", op, res.Expired, want.done)
	}
}

func memberIDs(members []Member) (ids []string) {
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids
}

// Move restores one FSM from its own snapshot. The FSM is either the same or a new one.
func (p *pair) Move(t *rapid.T) {
	b := snapshotOf(t, p.moved)
	if rapid.Bool().Draw(t, "new node") {
		p.moved = New(Config{Audit: &p.kept[1]})
	}
	if err := restore(p.moved, b); err != nil {
		t.Fatalf("restore: %v", err)
	}
	if again := snapshotOf(t, p.moved); !bytes.Equal(b, again) {
		t.Fatal("the snapshot changed when it was restored")
	}
}

// Check runs after every step.
func (p *pair) Check(t *rapid.T) {
	if a, b := snapshotOf(t, p.steady), snapshotOf(t, p.moved); !bytes.Equal(a, b) {
		t.Fatal("the two FSMs have different snapshots")
	}
	a, b := p.steady.View(), p.moved.View()
	for _, limit := range []int{1, 3, 1000} {
		for _, when := range []int64{p.wall, p.wall + 10_000} {
			if da, db := a.Due(time.UnixMilli(when), limit), b.Due(time.UnixMilli(when), limit); !reflect.DeepEqual(da, db) {
				t.Fatalf("the two FSMs have different sessions due:\n%v\n%v", da, db)
			}
		}
	}
	p.checkEnded(t)
	p.checkDue(t, a)
	p.checkAudit(t, a)
	p.checkSessions(t, a)
	if a.Revision() != p.model.revision || a.Time().UnixMilli() != p.model.now && p.model.now != 0 {
		t.Fatalf("revision %d, time %v; want %d, %d", a.Revision(), a.Time(), p.model.revision, p.model.now)
	}
	for id, in := range p.model.members {
		if _, has := a.Member(id); has != in || a.Removed(id) == in {
			t.Fatalf("member %q: exists %v, removed %v, want %v", id, has, a.Removed(id), in)
		}
	}
	creators := make(map[string]string)
	for _, token := range a.APITokens() {
		creators[token.ID] = token.Creator
	}
	want := maps.Clone(p.model.creators)
	maps.DeleteFunc(want, func(id, _ string) bool { return p.model.revoked[id] })
	if !maps.Equal(creators, want) {
		t.Fatalf("API tokens were created by %v, want %v", creators, want)
	}
	if a.KeyCount() != b.KeyCount() || a.SessionCount() != b.SessionCount() || a.Settings() != p.model.settings {
		t.Fatal("counts or settings differ")
	}
	p.checkMasterKeys(t, a)
	p.checkMasterKeys(t, b)
}

func (p *pair) checkMasterKeys(t *rapid.T, v *View) {
	got := make(map[uint32]MasterKey)
	for _, k := range v.MasterKeys() {
		got[k.ID] = k
	}
	want := p.model.masterKeys()
	if !maps.Equal(got, want) || v.PrimaryMasterKey() != p.model.primary {
		t.Fatalf("master keys %v, want %v with %d for the primary", got, want, p.model.primary)
	}
	elsewhere := v.KeyCount() - want[p.model.primary].Keys
	keys, last := v.ToRewrap(nil, 1000)
	if v.SealedElsewhere() != elsewhere || len(keys) != elsewhere || last != nil {
		t.Fatalf("SealedElsewhere returned %d keys and ToRewrap %d (%v), want %d", v.SealedElsewhere(), len(keys), last, elsewhere)
	}
}

// checkEnded checks that somebody who remembers keys, and drops those that have ended early, believes in none that is gone.
func (p *pair) checkEnded(t *rapid.T) {
	v := p.moved.View()
	ended, all := p.moved.EndedAfter(p.seen)
	if all {
		clear(p.believed)
	}
	for _, key := range ended {
		delete(p.believed, key.ID)
	}
	p.seen = v.Position()
	now := make(map[KeyID]int64)
	for _, s := range v.SessionsAfter("", "", 1000) {
		for _, k := range []*Key{&s.Active, s.Old} {
			if k != nil {
				now[k.ID] = s.Until(k, v.Settings().Mode) * 1000
			}
		}
	}
	for id, until := range p.believed {
		if until > p.model.now && now[id] < until {
			t.Fatalf("key %v was to end at %d, now at %d, and EndedAfter did not return it", id, until, now[id])
		}
	}
	if rapid.Bool().Draw(t, "look") {
		maps.Copy(p.believed, now)
	}
}

func (p *pair) checkDue(t *rapid.T, v *View) {
	got := v.Due(time.UnixMilli(p.wall), 1000)
	sortDue(got)
	if want := p.model.due(p.wall); !slices.Equal(got, want) {
		t.Fatalf("due\n%v\nwant\n%v", got, want)
	}
	next, ok := v.NextDue()
	all := p.model.wholeDue()
	if ok != (len(all) > 0) || ok && !next.Equal(all[0].At) {
		t.Fatalf("next due at %v, want the first of %v", next, all)
	}
}

func (p *pair) checkSessions(t *rapid.T, v *View) {
	keys := 0
	for _, s := range v.SessionsAfter("", "", 1000) {
		if want := p.model.session(s.name); !reflect.DeepEqual(s, want) {
			t.Fatalf("session\n%+v\nwant\n%+v", s, want)
		}
		if !slices.ContainsFunc(v.Sessions(s.User()), func(one *Session) bool { return reflect.DeepEqual(one, s) }) {
			t.Fatalf("%s lacks the session %q", s.User(), s.ID())
		}
		keys += len(p.model.sessions[s.name].keys())
	}
	if v.SessionCount() != len(p.model.sessions) || v.KeyCount() != keys {
		t.Fatalf("%d sessions and %d keys, want %d and %d", v.SessionCount(), v.KeyCount(), len(p.model.sessions), keys)
	}
}

// TestTwoNodesAndTheModelAgree: the same log leads to the same results, the same bytes and the same order of due sessions,
// whether or not a node was restored from snapshots. All of it matches the model.
func TestTwoNodesAndTheModelAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := newPair(t)
		t.Repeat(map[string]func(*rapid.T){"apply": p.Apply, "apply more": p.Apply, "move": p.Move, "": p.Check})
	})
}
