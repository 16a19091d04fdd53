package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

func upgradedRig(t tb) *rig {
	r := newRig(t, nil)
	r.ok(at(0), Upgrade{Format: 2})
	return r
}

func (r *rig) loginOf(user, session string) Login {
	return Login{User: user, Session: session, TTL: time.Minute, Secret: *r.cand(), Candidate: *r.cand()}
}

func (r *rig) refreshOf(user, session string, number uint64) Refresh {
	s, _ := r.View().RefreshState(user, session)
	return Refresh{User: user, Session: session, Secret: s.Secret, Number: number, Candidate: r.cand()}
}

// refreshHistory applies every operation on sessions that can refresh, and returns its log as history does. The state
// has dormant and active sessions, a label and a marked user.
func refreshHistory(t tb) (r *rig, log []byte) {
	r = &rig{FSM: New(Config{}), t: t}
	send := func(now float64, ops ...Op) {
		l := r.log(at(now), ops...)
		log = append(binary.AppendUvarint(log, uint64(len(l.Data))), l.Data...)
		for i, res := range r.Apply(l).([]Result) {
			if res.Err != nil {
				t.Fatalf("%+v: %v", ops[i], res.Err)
			}
		}
	}
	phone, tv, adopted := r.loginOf("ada", "phone"), r.loginOf("ada", "tv"), r.loginOf("eve", "legacy")
	phone.Request, phone.Label, phone.Claims, phone.Idle = 7, "Phone", []byte("admin"), time.Hour
	tv.Idle, adopted.LegacyExpires = 2*time.Minute, at(90)
	send(0, Found{ClusterID: "c1", Settings: DefaultSettings(), KeyringCheck: []byte("check")}.InFormat(2))
	send(0, UpdateSettings{MaxSession: new(48 * time.Hour), SessionsPerUser: new(3), AdoptUntil: new(at(1e4))})
	send(1, r.loginOf("ada", "phone"), phone, phone, tv, adopted, r.loginOf("ada", "copied"))
	send(2, r.loginOf("bob", "a"), r.loginOf("bob", "b"), r.loginOf("bob", "c"), r.loginOf("bob", "d"))
	send(3, RevokeOthers{User: "bob", Keep: "d"}, Issue{User: "bob", Candidate: r.cand(), Label: new("Desk")})
	send(70, Expire{Items: []ExpireItem{{User: "ada", Session: "phone"}, {User: "bob", Session: "d"}}})
	send(400, r.refreshOf("ada", "phone", 2), r.refreshOf("ada", "copied", 1))
	send(800, r.refreshOf("ada", "copied", 2), r.refreshOf("ada", "copied", 1))
	send(801, SetClaims{User: "ada", Seen: r.View().Revision(), Items: []SessionClaims{{"phone", []byte("guest")}}})
	overdue, _ := r.View().Overdue(at(200), 10)
	send(802, overdue)
	send(4000, r.loginOf("zoë", "ahead"))
	send(803, SetTime{From: at(4000), To: at(803)}, EndAhead{Sessions: []SessionName{{"zoë", "ahead"}}, Last: true})
	send(804, r.refreshOf("ada", "phone", 3), r.refreshOf("ada", "phone", 4), Tick{})
	return r, log
}

func TestGoldenHistoryOfRefreshing(t *testing.T) {
	r, log := refreshHistory(t)
	checkGoldenHistory(t, 2, "refresh", log, snapshotOf(t, r.FSM))
	digest := binary.BigEndian.AppendUint64(nil, r.Digest(r.index))
	if want := goldenFile(t, 2, "refresh-digest.golden", digest); !bytes.Equal(digest, want) {
		t.Errorf("digest %x, want %x", digest, want)
	}
}

func TestFormat1RefusesWhatFormat2Adds(t *testing.T) {
	r := newRig(t, nil)
	refresher, limited := apiToken("a"), apiToken("b")
	refresher.Roles, limited.Limits.MaxSession = []string{"refresher"}, time.Hour
	for _, op := range []Op{
		r.loginOf("ada", "phone"), r.refreshOf("ada", "phone", 1),
		RevokeOthers{User: "ada"},
		SetClaims{User: "ada"},
		EndOverdue{},
		Issue{User: "ada", Label: new("")},
		PutAPIToken{refresher},
		PutAPIToken{limited},
		UpdateSettings{MaxSession: new(time.Hour)},
		UpdateSettings{SessionsPerUser: new(1)},
		UpdateSettings{AdoptUntil: new(at(9))},
	} {
		r.refused(at(1), op, CodeFormat)
	}
}

func TestInvalidLoginsAndSettingsNameTheField(t *testing.T) {
	r := upgradedRig(t)
	login := func(change func(*Login)) Op {
		op := r.loginOf("ada", "phone")
		change(&op)
		return op
	}
	long := make([]byte, MaxSealedClaims+1)
	for field, ops := range map[string][]Op{
		"session":         {r.loginOf("ada", ""), SetClaims{User: "ada", Session: new("\x01")}},
		"idle":            {login(func(op *Login) { op.Idle = 119 * time.Second }), login(func(op *Login) { op.Idle = -1 })},
		"max":             {login(func(op *Login) { op.Max = DefaultMaxSession + 1 }), login(func(op *Login) { op.Max = 1 })},
		"label":           {login(func(op *Login) { op.Label = "a\nb" }), Issue{User: "ada", Label: new("\x1b")}},
		"claims":          {login(func(op *Login) { op.Claims = long })},
		"secret":          {login(func(op *Login) { op.Secret.Random = 0 })},
		"number":          {r.refreshOf("ada", "phone", 0)},
		"items[0].claims": {SetClaims{User: "ada", Items: []SessionClaims{{"phone", long}}}},
		"keepSession":     {RevokeOthers{User: "ada", Keep: "\n"}},
		"sessionsPerUser": {UpdateSettings{SessionsPerUser: new(0)}, UpdateSettings{SessionsPerUser: new(1001)}},
		"maxSession":      {UpdateSettings{MaxSession: new(time.Duration(0))}, UpdateSettings{MaxSession: new(-time.Hour)}},
		"adoptUntil":      {UpdateSettings{AdoptUntil: new(at(1))}},
	} {
		for _, op := range ops {
			if refusal := r.refused(at(1), op, CodeInvalid); refusal.Field != field {
				t.Errorf("%s: %v", field, refusal)
			}
		}
	}
}

func TestAPITokenLimitsHoldForSessionsThatRefresh(t *testing.T) {
	r := upgradedRig(t)
	short, both := apiToken("short"), apiToken("both")
	short.Limits, both.Limits = Limits{MaxTTL: 5 * time.Second}, Limits{MaxTTL: time.Minute, MaxSession: time.Hour}
	r.apply(at(0), PutAPIToken{short}, PutAPIToken{both})
	login, longer := r.loginOf("ada", "phone"), r.loginOf("ada", "phone")
	longer.Max = time.Hour + time.Second
	for id, op := range map[string]Op{"short": login, "both": longer} {
		if err := r.by(id, at(0), op).Err; !errors.Is(err, &Refusal{Code: CodeCallerLimit}) {
			t.Errorf("%s: %v", id, err)
		}
	}
	if res := r.by("both", at(0), login); res.Err != nil || res.Grant.State.Expires != at(3600).Unix() {
		t.Fatalf("%+v, %v", res.Grant, res.Err)
	}
	if res := r.by("short", at(1), r.refreshOf("ada", "phone", 1)); !res.ExpiresAt.Equal(at(6)) {
		t.Errorf("the API token's max-ttl: %+v", res)
	}
	r.ok(at(2), UpdateSettings{MaxTTL: new(20 * time.Second), DefaultTTL: new(time.Second)})
	if res := r.ok(at(2), r.refreshOf("ada", "phone", 1)); !res.ExpiresAt.Equal(at(22)) {
		t.Errorf("the cluster's max-ttl: %+v", res)
	}
}

func TestTheFirstExpiryInStrictModeLeavesTheSessionDormant(t *testing.T) {
	r := upgradedRig(t)
	r.ok(at(0), UpdateSettings{Mode: new(Strict)})
	key := r.ok(at(0), r.loginOf("ada", "phone")).Key.ID
	refresh := r.refreshOf("ada", "phone", 1)
	refresh.Candidate = nil
	r.ok(at(30), refresh)
	r.refused(at(31), Issue{User: "ada", Session: "phone", Renews: key}, CodeRefreshOnly)
	r.expire(at(60))
	if _, due := r.View().NextDue(); due || r.View().DormantCount() != 1 || r.View().KeyCount() != 1 {
		t.Fatal("the session has more than its secret")
	}
	r.refused(at(400), Rotate{User: "ada", Session: "phone", Candidate: *r.cand()}, CodeUnknownSession)
	r.refused(at(400), refresh, CodeNeedCandidate)
	if res := r.ok(at(400), r.refreshOf("ada", "phone", 1)); res.Key.ID == key || res.Grant.Offer != 2 {
		t.Errorf("%+v", res)
	}
}

func TestDetailsAreProtobuf(t *testing.T) {
	want := &detail{name: nameOf("ada", "phone"), label: "Phone", RefreshState: RefreshState{
		KeyID{1, 2}, []byte("s"), []byte("c"), 3, 4, 5, time.Second, time.Minute, 6, 7, 8, 9, true, true, 12, Device{[]byte("key"), true, 12}, 10, true, 11,
	}}
	b, err := encode(nil, want)
	if err != nil || !reflect.DeepEqual(want.pack().unpack(), want) || !bytes.Equal(b, textproto("Detail", `
		user: "ada" session: "phone" label: "Phone" secret {revision: 1 random: 2} sealed: "s" claims: "c" started_ms: 3
		renewed_ms: 4 expires: 5 ttl_ms: 1000 idle_ms: 60000 current: 6 first_offer: 7 last_offer: 8 offered_ms: 9
		received: true adopted: true request: 10 replaced: true claims_revision: 11 order: 12 device_key: "key" bound: true proofs: 12`)) {
		t.Errorf("%x, %v", b, err)
	}
}

func TestImpossibleDetailsChangeTheDigestAndAreNotRestored(t *testing.T) {
	r, _ := refreshHistory(t)
	for want, change := range map[string]func(*draft, *detail){
		"its offers":    func(_ *draft, s *detail) { s.Current = s.FirstOffer },
		"newer than":    func(d *draft, s *detail) { s.claimsRevision = d.revision + 1 },
		"sealed bytes":  func(_ *draft, s *detail) { s.Sealed = nil },
		"no secret":     func(_ *draft, s *detail) { s.Secret = KeyID{} },
		"do not fit":    func(_ *draft, s *detail) { s.Expires = at(805).Unix() },
		"unnamed":       func(_ *draft, s *detail) { s.name = "ada" },
		"before its":    func(_ *draft, s *detail) { s.name, s.Renewed = nameOf("ada", "new"), 1 },
		"ttl":           func(_ *draft, s *detail) { s.TTL = 0 },
		"names no user": func(d *draft, _ *detail) { d.mark("\n") },
		"is not open":   func(d *draft, _ *detail) { d.adoptionClosed = true },
	} {
		d := edit(r.View(), false)
		s := refreshable(d.details, nameOf("ada", "phone"))
		change(d, s)
		d.putDetail(s)
		if d.digest() == r.Digest(r.index) {
			t.Errorf("%s: the digest is the same", want)
		}
		var b bytes.Buffer
		if err := d.finish().WriteSnapshot(&b); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadSnapshot(&b); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestADamagedDetailIsNotWritten(t *testing.T) {
	r, _ := refreshHistory(t)
	d := edit(r.View(), false)
	p, _ := d.details.Get(nameOf("ada", "phone"))
	d.details.Put(packed(strings.Replace(string(p), "guest", "admin", 1)))
	if err := d.finish().WriteSnapshot(discard{}); !errors.Is(err, errDamaged) {
		t.Fatal(err)
	}
}

func TestAdoptionCannotOpenAgainAfterARecovery(t *testing.T) {
	r := newRig(t, nil)
	format1 := r.View()
	r.ok(at(0), Upgrade{Format: 2})
	unopened := r.View()
	r.ok(at(0), UpdateSettings{AdoptUntil: new(at(100))})
	open := r.View()
	for _, v := range []*View{
		open, open.WithoutSessions(), unopened.WithRevocationsOf(open), format1.WithRevocationsOf(open),
	} {
		r.recoverFrom(reread(t, v), at(1))
		r.refused(at(1), UpdateSettings{AdoptUntil: new(at(200))}, CodeAdoption)
	}
}

func reread(t tb, v *View) *View {
	t.Helper()
	var b bytes.Buffer
	if err := v.WriteSnapshot(&b); err != nil {
		t.Fatal(err)
	}
	return restored(t, b.Bytes()).View()
}

func (r *rig) recoverFrom(v *View, now time.Time) {
	id := fmt.Sprint("next-", r.index, "-", now.UnixMilli())
	next, err := Recover(v, Recovery{
		ClusterID: id, KeyringCheck: v.KeyringCheck(), Founder: Member{ID: id}, KeepSessions: true, Time: now,
	})
	if err != nil {
		r.t.Fatal(err)
	}
	if err := r.RestoreView(next.State); err != nil {
		r.t.Fatal(err)
	}
	r.index = next.State.Position()
}

// BenchmarkSessionMemory reports the heap that one of 100,000 named sessions takes. Sessions that can refresh have been
// refreshed once.
func BenchmarkSessionMemory(b *testing.B) {
	const id = "c29tZSByYW5kb20gYml0cw"
	users := make([]string, 100_000)
	for i := range users {
		users[i] = name(i)
	}
	each := func(r *rig, now float64, op func(user string) Op) {
		for some := range slices.Chunk(users, 1000) {
			var ops []Op
			for _, user := range some {
				ops = append(ops, op(user))
			}
			if err := r.apply(at(now), ops...)[0].Err; err != nil {
				r.t.Fatal(err)
			}
		}
	}
	active := func(r *rig, claims int) {
		each(r, 0, func(user string) Op {
			return Login{
				User: user, Session: id, Idle: 7 * 24 * time.Hour, Request: 1, Secret: *sealed(1), Candidate: *sealed(2),
				Claims: make([]byte, claims),
			}
		})
		each(r, 400, func(user string) Op { return r.refreshOf(user, id, 1) })
	}
	dormant := func(r *rig, claims int) {
		for active(r, claims); r.View().DormantCount() < len(users); {
			r.expire(at(1e4))
		}
	}
	measure := func(kind string, fill func(*rig)) {
		b.Run(kind, func(b *testing.B) {
			before := heap()
			var r *rig
			for b.Loop() {
				r = upgradedRig(b)
				fill(r)
			}
			b.ReportMetric(float64(heap()-before)/float64(len(users)), "heap-B/session")
			runtime.KeepAlive(r)
		})
	}
	measure("plain", func(r *rig) {
		each(r, 0, func(user string) Op { return Issue{User: user, Session: id, Candidate: sealed(1)} })
	})
	measure("active", func(r *rig) { active(r, 0) })
	measure("dormant", func(r *rig) { dormant(r, 0) })
	measure("dormant/claims=100", func(r *rig) { dormant(r, 100) })
}

// BenchmarkLoginAtTheLimit is for a user with the most sessions, all dormant. Other writes wait meanwhile.
func BenchmarkLoginAtTheLimit(b *testing.B) {
	r := upgradedRig(b)
	for i := range MaxSessions {
		op := r.loginOf("ada", name(i))
		op.Claims = make([]byte, 2000)
		r.ok(at(0), op)
	}
	for r.View().DormantCount() < MaxSessions {
		r.expire(at(1e4))
	}
	b.ReportAllocs()
	for b.Loop() {
		if refusal := r.loginOf("ada", "new").apply(edit(r.View(), false), &Result{}); refusal != nil {
			b.Fatal(refusal)
		}
	}
}

func TestTimesOfAPackedDetail(t *testing.T) {
	r, _ := refreshHistory(t)
	for p := range r.View().details.All() {
		all := p.unpack()
		want := RefreshState{Started: all.Started, Renewed: all.Renewed, Expires: all.Expires, Idle: all.Idle}
		if got := p.times(); !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, want %+v", p.name(), got, want)
		}
	}
}
