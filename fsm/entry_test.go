package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"pgregory.net/rapid"
)

// everyOp has each operation, with all fields set.
func everyOp() []Op {
	c := Candidate{Random: 0x0102030405060708, Sealed: []byte("sealed")}
	id := KeyID{Revision: 7, Random: 0xffeeddccbbaa9988}
	s := Settings{
		Mode: Strict, ForgetAfter: time.Hour, Issuer: "issuer", MinTTL: 2 * time.Second,
		DefaultTTL: 3 * time.Second, MaxTTL: 4500 * time.Millisecond, WantedVoters: 7,
		LeaderRegion: "eu", MaxStaleness: 6500 * time.Millisecond, AuditIssued: true,
	}
	return []Op{
		Found{ClusterID: "cluster", Settings: s, KeyringCheck: []byte("check")},
		Issue{User: "ada", Session: "phone", TTL: 90 * time.Second, Renews: id, Candidate: &c, TokenID: "id"},
		Issue{User: "ada"},
		Rotate{User: "ada", Session: "phone", Candidate: c},
		Revoke{User: "ada", Session: "phone", Key: id},
		Revoke{User: "ada"},
		RevokeEverybody{},
		Expire{Items: []ExpireItem{
			{User: "ada", Session: "phone", Candidate: &c}, {User: "bob"},
		}},
		UpdateSettings{
			Mode: &s.Mode, ForgetAfter: &s.ForgetAfter, Issuer: &s.Issuer, MinTTL: &s.MinTTL,
			DefaultTTL: &s.DefaultTTL, MaxTTL: &s.MaxTTL, WantedVoters: &s.WantedVoters,
			LeaderRegion: &s.LeaderRegion, AuditIssued: &s.AuditIssued,
		},
		UpdateSettings{ForgetAfter: new(time.Duration(0))},
		PutMember{Member{
			ID: "n1", Name: "one", Region: "eu", RPCAddress: "h:1", RaftAddress: "h:2", Version: "v",
			Format: 1, Replica: true,
		}},
		RemoveMember{ID: "n1"},
		Tick{},
		ForgetMembers{IDs: []string{"n1", "n2"}},
		PutAPIToken{APIToken{
			ID: "t1", Name: "for tests", Roles: []string{"issuer", "verifier"}, Hash: make([]byte, hashLen), Expires: at(60), Created: at(1), Creator: "token:t0",
			Limits: Limits{Users: []string{"ada"}, UserPrefixes: []string{"a:", "b:"}, Audiences: []string{"shop"}, MaxTTL: time.Minute},
		}},
		RevokeAPIToken{ID: "t1", AndMade: true},
		UseMasterKey{ID: 0x01020304, KeyringCheck: sealedUnder(0x01020304, 7), Holders: []string{"n1", "n2"}},
		Rewrap{Items: []RewrapItem{{User: "ada", Session: "phone", Key: id, Sealed: []byte("sealed")}, {User: "bob", Key: id, Sealed: []byte("anew")}}},
		RetireMasterKey{ID: 0x01020304},
		SetTime{From: at(9), To: at(5)},
		EndAhead{Sessions: []SessionName{{User: "ada", Session: "phone"}, {User: "bob"}}, Last: true},
		Upgrade{Format: 2, Readers: []string{"n1", "n2"}},
		FoundInFormat{Found: Found{ClusterID: "cluster", Settings: s, KeyringCheck: []byte("check")}, Format: 2},
		Login{
			User: "ada", Session: "phone", TTL: time.Minute, Idle: time.Hour, Max: 2 * time.Hour, Label: "Phone", Request: 9,
			Secret: Candidate{Random: 5, Sealed: []byte("secret")}, Claims: []byte("claims"), Candidate: c, TokenID: "id",
			LegacyExpires: at(5000),
		},
		Refresh{User: "ada", Session: "phone", Secret: id, Number: 3, Candidate: &c, TokenID: "id"},
		RevokeOthers{User: "ada", Keep: "phone"},
		SetClaims{
			User: "ada", Session: new("phone"), Seen: 99, Items: []SessionClaims{{"phone", []byte("c")}}, RevokePlain: true,
		},
		EndOverdue{Before: at(5), Sessions: []SessionName{{User: "ada", Session: "phone"}}},
		Issue{User: "ada", Label: new("Desk")},
		UpdateSettings{MaxSession: new(time.Hour), SessionsPerUser: new(5), AdoptUntil: new(at(5000))},
		PutAPIToken{APIToken{
			ID: "t2", Roles: []string{"refresher"}, Hash: make([]byte, hashLen), Limits: Limits{MaxSession: time.Hour},
		}},
		NextOrder{},
		OrderedSettings{Order: 1, Change: UpdateSettings{Issuer: new("shop")}},
		SetClaims{User: "ada", Order: 1, Items: []SessionClaims{{"phone", []byte("c")}}},
		Login{User: "ada", Session: "tv", Secret: Candidate{Random: 5, Sealed: []byte("secret")}, Candidate: c, Order: new(uint64(0))},
		Login{User: "ada", Session: "app", Secret: Candidate{Random: 5, Sealed: []byte("secret")}, Candidate: c, DeviceKey: []byte("key")},
		RegisterDevice{User: "ada", Session: "tv", Secret: id, Key: []byte("key")},
		RefreshBound{User: "ada", Session: "tv", Secret: id, Proofs: 3, Challenged: at(5), Candidate: &c, TokenID: "id"},
	}
}

// everyLaterOp is everyOp without the operations that found a cluster.
func everyLaterOp() []Op {
	return slices.DeleteFunc(everyOp(), func(op Op) bool { return strings.HasPrefix(reflect.TypeOf(op).Name(), "Found") })
}

func TestEntryRoundTrip(t *testing.T) {
	origin := Origin{Actor: "login", Source: "::1", Node: "n1"}
	for _, when := range []time.Time{{}, at(0.123)} {
		want := Entry{Time: when}
		for i, op := range everyOp() {
			c := Command{Op: op}
			if i%2 == 0 {
				c.Origin = origin
			}
			want.Commands = append(want.Commands, c)
		}
		b, err := EncodeEntry(want)
		if err != nil {
			t.Fatal(err)
		}
		got, err := DecodeEntry(b)
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got\n%+v\nwant\n%+v", got, want)
		}
	}
}

func TestEntryTimeHasMilliseconds(t *testing.T) {
	b, err := EncodeEntry(Entry{Time: at(1.5).Add(999 * time.Microsecond), Commands: commands([]Op{Revoke{}})})
	if err != nil {
		t.Fatal(err)
	}
	if e, err := DecodeEntry(b); err != nil || !e.Time.Equal(at(1.5)) {
		t.Fatalf("time %v, %v", e.Time, err)
	}
}

func TestLifetimeIsRoundedUpToTheMillisecond(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{
		1:                       time.Millisecond,
		-1:                      -time.Millisecond,
		time.Second + 1:         1001 * time.Millisecond,
		time.Second:             time.Second,
		0:                       0,
		math.MaxInt64:           time.Duration(maxMillis) * time.Millisecond,
		math.MinInt64:           -time.Duration(maxMillis) * time.Millisecond,
		time.Millisecond*7 - 10: 7 * time.Millisecond,
	} {
		b, err := EncodeEntry(Entry{Commands: commands([]Op{Issue{User: "a", TTL: ttl}})})
		if err != nil {
			t.Fatal(err)
		}
		if e, err := DecodeEntry(b); err != nil || e.Commands[0].Op.(Issue).TTL != want {
			t.Errorf("%v became %v, %v", ttl, e, err)
		}
	}
}

func TestEncodeRefuses(t *testing.T) {
	for name, e := range map[string]Entry{
		"no commands":          {},
		"no operation":         {Commands: []Command{{}}},
		"a pointer":            {Commands: []Command{{Op: &Revoke{}}}},
		"a time before 1970":   {Time: time.Unix(-1, 0), Commands: commands([]Op{Revoke{}})},
		"the epoch":            {Time: time.Unix(0, 0), Commands: commands([]Op{Revoke{}})},
		"a time past 9999":     {Time: time.UnixMilli(maxTime + 1), Commands: commands([]Op{Revoke{}})},
		"no UTF-8":             {Commands: commands([]Op{Revoke{User: "\xff"}})},
		"an unknown mode":      {Commands: commands([]Op{UpdateSettings{Mode: new(Mode(9))}})},
		"no mode":              {Commands: commands([]Op{Found{}})},
		"a negative count":     {Commands: commands([]Op{UpdateSettings{WantedVoters: new(-1)}})},
		"a format too high":    {Commands: commands([]Op{PutMember{Member{Format: math.MaxInt32 + 1}}})},
		"parts of millisecond": {Commands: commands([]Op{UpdateSettings{MaxTTL: new(time.Duration(1))}})},
	} {
		if b, err := EncodeEntry(e); err == nil {
			t.Errorf("%s: encoded to %x", name, b)
		}
	}
}

// TestWhatIsEncodedCanBeDecoded: an entry that cannot be decoded would halt every node.
func TestWhatIsEncodedCanBeDecoded(t *testing.T) {
	text := rapid.SampledFrom([]string{"", "a", "\x00", "\xff", strings.Repeat("x", 300)})
	number := rapid.SampledFrom([]int{0, 1, -1, math.MaxInt32, math.MaxInt32 + 1, math.MaxInt64, math.MinInt64})
	rapid.Check(t, func(t *rapid.T) {
		id := KeyID{rapid.Uint64().Draw(t, "revision"), rapid.Uint64().Draw(t, "random")}
		c := Candidate{rapid.Uint64().Draw(t, "random"), []byte(text.Draw(t, "sealed"))}
		d := time.Duration(rapid.Int64().Draw(t, "duration")) * time.Millisecond
		s := Settings{
			Mode: Mode(rapid.IntRange(0, 3).Draw(t, "mode")), ForgetAfter: d, Issuer: text.Draw(t, "issuer"),
			WantedVoters: number.Draw(t, "voters"),
		}
		token := APIToken{
			ID: text.Draw(t, "id"), Name: text.Draw(t, "name"), Roles: []string{text.Draw(t, "role")},
			Hash: []byte(text.Draw(t, "hash")), Expires: time.UnixMilli(rapid.Int64().Draw(t, "expires")),
			Limits: Limits{Users: []string{text.Draw(t, "allowed")}, MaxTTL: d},
		}
		ops := []Op{
			Found{text.Draw(t, "cluster"), s, []byte(text.Draw(t, "check"))},
			PutAPIToken{token},
			RevokeAPIToken{text.Draw(t, "id"), true},
			Issue{
				text.Draw(t, "user"), text.Draw(t, "session"), time.Duration(rapid.Int64().Draw(t, "ttl")), id, &c,
				text.Draw(t, "token"), new(text.Draw(t, "label")),
			},
			Login{User: text.Draw(t, "user"), Idle: d, Secret: c, LegacyExpires: token.Expires},
			UpdateSettings{MaxSession: &d, SessionsPerUser: &s.WantedVoters, AdoptUntil: &token.Expires},
			Rotate{text.Draw(t, "user"), text.Draw(t, "session"), c},
			Revoke{text.Draw(t, "user"), text.Draw(t, "session"), id, rapid.Bool().Draw(t, "unnamed")},
			Expire{[]ExpireItem{{text.Draw(t, "user"), text.Draw(t, "session"), &c}}},
			UpdateSettings{Mode: &s.Mode, ForgetAfter: &d, Issuer: &s.Issuer, WantedVoters: &s.WantedVoters},
			PutMember{Member{ID: text.Draw(t, "id"), Format: number.Draw(t, "format")}},
		}
		e := Entry{
			Time:     time.UnixMilli(rapid.Int64().Draw(t, "time")),
			Commands: commands([]Op{rapid.SampledFrom(ops).Draw(t, "op")}),
		}
		if rapid.Bool().Draw(t, "timeless") {
			e.Time = time.Time{}
		}
		if b, err := EncodeEntry(e); err == nil {
			if _, err := DecodeEntry(b); err != nil {
				t.Fatalf("%+v: %v", e, err)
			}
		}
	})
}

// entryOf returns an entry with one command, which is given as in textproto.
func entryOf(command string) []byte { return textproto("Entry", "format: 1 commands {"+command+"}") }

// field returns a field of a message that has the content.
func field(n protowire.Number, content ...byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), content)
}

func TestDecodeRefuses(t *testing.T) {
	const revoke = `revoke {user: "ada"}`
	good := entryOf(revoke)
	if _, err := DecodeEntry(good); err != nil {
		t.Fatal(err)
	}
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
	format := textproto("Entry", "format: 1")
	for name, b := range map[string][]byte{
		"nothing":                 {},
		"garbage":                 []byte("garbage"),
		"half":                    good[:len(good)-2],
		"something behind":        slices.Concat(good, []byte{0}),
		"no format":               good[len(format):],
		"no commands":             format,
		"a negative time":         textproto("Entry", "format: 1 time_ms: -1 commands {"+revoke+"}"),
		"a time past 9999":        textproto("Entry", "format: 1 time_ms: 253402300800000 commands {"+revoke+"}"),
		"an unknown field":        slices.Concat(good, unknown),
		"a field twice":           slices.Concat(format, good),
		"a padded number":         slices.Concat([]byte{0x08, 0x81, 0x00}, good[len(format):]),
		"an unknown field within": slices.Concat(format, field(3, field(5, slices.Concat(textproto("Revoke", `user: "ada"`), unknown)...)...)),
		"an unknown operation":    slices.Concat(format, field(3, field(50)...)),
		"no operation":            entryOf(""),
		"two operations":          slices.Concat(format, field(3, slices.Concat(textproto("Command", revoke), textproto("Command", `remove_member {id: "n"}`))...)),
		"an empty origin":         entryOf("origin {} " + revoke),
		"no candidate":            entryOf(`rotate {user: "ada"}`),
		"an empty key id":         entryOf("revoke {key {}}"),
		"no settings":             entryOf("found {}"),
		"no member":               entryOf("put_member {}"),
		"an unknown mode":         entryOf("update_settings {mode: 3}"),
		"a huge duration":         entryOf("update_settings {max_ttl_ms: 9223372036854775807}"),
		"a huge count":            entryOf("update_settings {wanted_voters: 4294967295}"),
		"text without UTF-8":      bytes.Replace(good, []byte("ada"), []byte("a\xffa"), 1),
	} {
		if e, err := DecodeEntry(b); err == nil {
			t.Errorf("%s: decoded to %+v", name, e)
		}
	}
}

func TestDecodeNamesTheField(t *testing.T) {
	for want, b := range map[string][]byte{
		"time_ms is out of range":                 textproto("Entry", "format: 1 time_ms: -1 commands {revoke {}}"),
		"commands[0]: max_ttl_ms is out of range": entryOf("update_settings {max_ttl_ms: 9223372036854775807}"),
		"commands[0]: candidate is missing":       entryOf(`rotate {user: "ada"}`),
		"commands[0]: user is not valid UTF-8":    bytes.Replace(entryOf(`revoke {user: "ada"}`), []byte("ada"), []byte("a\xffa"), 1),
	} {
		if _, err := DecodeEntry(b); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestDecodeReportsANewerFormat(t *testing.T) {
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
	b := textproto("Entry", fmt.Sprintf("format: %d commands {revoke {}}", NewestFormat+1))
	for _, b := range [][]byte{b, append(b, unknown...)} {
		if _, err := DecodeEntry(b); !errors.Is(err, ErrNewerFormat) {
			t.Errorf("got %v", err)
		}
	}
}

func TestEntryFormatsAreReadable(t *testing.T) {
	for _, op := range everyOp() {
		if f := EntryFormat(Command{Op: op}); f < 1 || f > NewestFormat {
			t.Errorf("%T needs format %d", op, f)
		}
	}
}

func TestKeyIDText(t *testing.T) {
	for _, id := range []KeyID{{1, 0}, {0, 1}, {1, 2}, {math.MaxUint64, math.MaxUint64}} {
		s := id.String()
		if len(s) != KeyIDLen {
			t.Errorf("%v is written %q", id, s)
		}
		if got, err := ParseKeyID(s); err != nil || got != id {
			t.Errorf("%q is read as %v, %v", s, got, err)
		}
		for i := range s {
			for _, c := range "A_-=+/ \n" {
				if other := s[:i] + string(c) + s[i+1:]; other != s {
					if got, err := ParseKeyID(other); err == nil && got == id {
						t.Errorf("%q is accepted as another spelling of %q", other, s)
					}
				}
			}
		}
	}
	for _, s := range []string{"", strings.Repeat("A", KeyIDLen), strings.Repeat("A", KeyIDLen-1), strings.Repeat("B", 23)} {
		if id, err := ParseKeyID(s); err == nil {
			t.Errorf("%q is read as %v", s, id)
		}
	}
	if (KeyID{}).String() != "" {
		t.Error("the zero id has a non-empty text")
	}
}
