package jsoncodec_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/strictjson"
	peerv1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/peer/v1"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/jsoncodec"
)

func encode(t testing.TB, m proto.Message) string {
	t.Helper()
	out, err := jsoncodec.Append(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func TestFieldsWithDefaultValuesAreWritten(t *testing.T) {
	claims, err := structpb.NewStruct(map[string]any{"b": 1.5, "a": "x: \\ \" , y", "c": []any{true, nil, 1700000000}})
	if err != nil {
		t.Fatal(err)
	}
	at := timestamppb.New(time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC))
	for want, m := range map[string]proto.Message{
		`{"valid":false,"reason":"EXPIRED"}`: &v1.VerifyResponse{Reason: v1.VerifyResponse_EXPIRED},
		`{"valid":true,"reason":"NONE","user":"a b","session":"","keyId":"k"}`: &v1.VerifyResponse{
			Valid: true, User: new("a b"), Session: new(""), KeyId: new("k"),
		},
		`{"sessions":[],"nextPageToken":"","revision":"0"}`: &v1.SessionServiceListResponse{},
		`{"sessions":[{"user":"ada","session":"","startedAt":"2030-01-02T03:04:05Z","keyId":"k","oldKeyId":""}],"revision":"0"}`: &v1.SessionsResponse{
			Sessions: []*v1.Session{{User: "ada", KeyId: "k", StartedAt: at}},
		},
		`{"user":"a b","session":"","ttl":"900s","audience":[],"claims":{"a":"x: \\ \" , y","b":1.5,"c":[true,null,1700000000]}}`: &v1.IssueRequest{
			User: "a b", Ttl: durationpb.New(15 * time.Minute), Claims: claims,
		},
	} {
		if got := encode(t, m); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestAppendKeepsTheBuffersContent(t *testing.T) {
	got, err := jsoncodec.Append([]byte("a b "), &v1.SessionsRequest{User: "c d"})
	if want := `a b {"user":"c d"}`; err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func TestDecode(t *testing.T) {
	var got v1.IssueRequest
	body := " {\"user\" : \"a\\u00e9\\n\\\"\",\r\n\t\"ttl\":\"1.5s\", \"audience\":[\"x\", \"y\"], \"claims\":{\"n\":1,\"l\":[[],{}]}} \n"
	if err := jsoncodec.Unmarshal([]byte(body), &got); err != nil {
		t.Fatal(err)
	}
	claims, _ := structpb.NewStruct(map[string]any{"n": 1, "l": []any{[]any{}, map[string]any{}}})
	want := &v1.IssueRequest{
		User: "aé\n\"", Ttl: durationpb.New(1500 * time.Millisecond), Audience: []string{"x", "y"}, Claims: claims,
	}
	if !proto.Equal(&got, want) {
		t.Errorf("got %v, want %v", &got, want)
	}
}

func TestDecodeClearsTheMessage(t *testing.T) {
	got := &v1.SessionsRequest{User: "old"}
	if err := jsoncodec.Unmarshal([]byte("{}"), got); err != nil || got.User != "" {
		t.Errorf("got %v, %v", got, err)
	}
}

// A variable without a value must not widen a request: without a session, Revoke ends all of them.
func TestNullIsRefusedOutsideOfClaims(t *testing.T) {
	var got v1.IssueRequest
	if err := jsoncodec.Unmarshal([]byte(`{"claims":{"x":null}}`), &got); err != nil || got.Claims.Fields["x"].GetKind() == nil {
		t.Errorf("got %v, %v", &got, err)
	}
	for _, field := range []string{"user", "ttl", "audience", "claims", "renewsKeyId"} {
		err := jsoncodec.Unmarshal([]byte(`{"`+field+`":null}`), &got)
		if err == nil || !strings.Contains(err.Error(), field+": must not be null: give a value, or leave the field out") {
			t.Errorf("%s: %v", field, err)
		}
	}
}

func TestPresenceIsKept(t *testing.T) {
	var got v1.UpdateSettingsRequest
	body := `{"settings":{"mode":"STRICT","forgetAfter":"0s","issuer":"","wantedVoters":3}}`
	if err := jsoncodec.Unmarshal([]byte(body), &got); err != nil {
		t.Fatal(err)
	}
	s := got.Settings
	if s.ForgetAfter == nil || s.Issuer == nil || s.MinTtl != nil || s.GetWantedVoters() != 3 ||
		s.Mode != v1.Settings_STRICT {
		t.Errorf("got %v", s)
	}
}

func TestFormsOfADuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		`900`: 15 * time.Minute, `"900s"`: 15 * time.Minute, `"15m"`: 15 * time.Minute, `"1h30m"`: 90 * time.Minute,
		`0.5`: 500 * time.Millisecond, `"1.500s"`: 1500 * time.Millisecond, `"250ms"`: 250 * time.Millisecond, `-1`: -time.Second,
	} {
		var got v1.IssueRequest
		if err := jsoncodec.Unmarshal([]byte(`{"ttl":`+text+`}`), &got); err != nil || got.GetTtl().AsDuration() != want {
			t.Errorf("%s: got %v, %v, want %v", text, got.GetTtl(), err, want)
		}
	}
}

const durations = `must be seconds as a number, or a duration such as "900s", "1h30m" or "30d"`

func TestRefusals(t *testing.T) {
	deep := strings.Repeat("[", jsoncodec.MaxDepth) + strings.Repeat("]", jsoncodec.MaxDepth)
	many := "[" + strings.Repeat("1,", strictjson.MaxValues) + "1]"
	names := `"x0":1`
	for i := 1; i < 20; i++ {
		names += fmt.Sprintf(`,"x%d":1`, i)
	}
	for _, c := range []struct {
		name, body string
		into       proto.Message
		want       string
	}{
		{"misspelt field", `{"user":"a", "audiense":["x"]}`, &v1.IssueRequest{}, `audiense: unknown field: there are user, session, ttl, audience, claims, renewsKeyId, label (line 1, column 14)`},
		{"second line", "{\"user\":\"a\",\n  \"tttl\":1}", &v1.IssueRequest{}, `tttl: unknown field: there are user, session, ttl, audience, claims, renewsKeyId, label (line 2, column 3)`},
		{"snake case", `{"page_size":1}`, &v1.SessionServiceListRequest{}, `page_size: unknown field: it is spelled "pageSize" (line 1, column 2)`},
		{"other case", `{"User":"a"}`, &v1.SessionsRequest{}, `User: unknown field: it is spelled "user" (line 1, column 2)`},
		{"nested field", `{"settings":{"min_ttl":"1s"}}`, &v1.InitRequest{}, `settings.min_ttl: unknown field: it is spelled "minTtl" (line 1, column 14)`},
		{"twice", `{"user":"a","user":"b"}`, &v1.SessionsRequest{}, `user: is given twice (line 1, column 13)`},
		{"twice, by an escape", `{"user":"a","\u0075ser":"b"}`, &v1.SessionsRequest{}, `user: is given twice (line 1, column 13)`},
		{"twice in claims", `{"claims":{"a":{"b":1,"b":2}}}`, &v1.IssueRequest{}, `claims.a.b: is given twice (line 1, column 23)`},
		{"twice among many", `{"claims":{` + strings.Repeat(`"a":1,`, 2) + names + `}}`, &v1.IssueRequest{}, `claims.a: is given twice (line 1, column 18)`},
		{"twice after many", `{"claims":{` + names + `,"x9":1}}`, &v1.IssueRequest{}, `claims.x9: is given twice (line 1, column 168)`},
		{"type of a scalar", `{"user":17}`, &v1.SessionsRequest{}, `user: must be a string (line 1, column 9)`},
		{"type in a list", `{"audience":["a",{}]}`, &v1.IssueRequest{}, `audience[1]: must be a string (line 1, column 18)`},
		{"type of a list", `{"audience":"a"}`, &v1.IssueRequest{}, `audience: must be a list (line 1, column 13)`},
		{"null in a list", `{"audience":[null]}`, &v1.IssueRequest{}, `audience[0]: must be a string (line 1, column 14)`},
		{"claims", `{"claims":[1]}`, &v1.IssueRequest{}, `claims: must be an object (line 1, column 11)`},
		{"number beyond a double", `{"claims":{"n":1e400}}`, &v1.IssueRequest{}, `claims.n: is a number out of range: send it as a string (line 1, column 16)`},
		{"integer beyond a double", `{"claims":{"a":[1,{"n":-` + strings.Repeat("9", 400) + `}]}}`, &v1.IssueRequest{}, `claims.a[1].n: is a number out of range: send it as a string (line 1, column 24)`},
		{"number beyond a double, and then a mistake", `{"claims":{"n":1e400,}}`, &v1.IssueRequest{}, `claims.n: is a number out of range: send it as a string (line 1, column 16)`},
		{"lone surrogate in claims", `{"claims":{"a":["\ud800"]}}`, &v1.IssueRequest{}, `claims.a[0]: has an escape that stands for no character (line 1, column 18)`},
		{"duration without a unit", `{"ttl":"900"}`, &v1.IssueRequest{}, "ttl: " + durations + " (line 1, column 8)"},
		{"duration in months", `{"ttl":"1M"}`, &v1.IssueRequest{}, "ttl: " + durations + " (line 1, column 8)"},
		{"duration that is a list", `{"ttl":[900]}`, &v1.IssueRequest{}, "ttl: " + durations + " (line 1, column 8)"},
		{"duration that is too long", `{"ttl":9007199254740991}`, &v1.IssueRequest{}, "ttl: " + durations + " (line 1, column 8)"},
		{"boolean", `{"omitClaims":"true"}`, &v1.VerifyRequest{}, `omitClaims: must be true or false (line 1, column 15)`},
		{"integer", `{"pageSize":1.5}`, &v1.SessionServiceListRequest{}, `pageSize: must be an integer of 32 bits (line 1, column 13)`},
		{"integer too large", `{"pageSize":2147483648}`, &v1.SessionServiceListRequest{}, `pageSize: must be an integer of 32 bits (line 1, column 13)`},
		{"enum", `{"settings":{"mode":"strict"}}`, &v1.InitRequest{}, `settings.mode: must be one of OVERLAP, STRICT (line 1, column 21)`},
		{"enum as a number", `{"settings":{"mode":1}}`, &v1.InitRequest{}, `settings.mode: must be one of OVERLAP, STRICT (line 1, column 21)`},
		{"oneof", `{"verdict":{},"error":"x"}`, &v1.VerifyBatchResponse_Result{}, `error: excludes another field that is there (line 1, column 15)`},
		{"empty", "", &v1.SessionsRequest{}, `the body must be a JSON object: send at least {} (line 1, column 1)`},
		{"no object", `"a"`, &v1.SessionsRequest{}, `the body must be a JSON object: send at least {} (line 1, column 1)`},
		{"trailing", `{} {}`, &v1.SessionsRequest{}, `something follows the JSON (line 1, column 4)`},
		{"comma at the end", `{"user":"a",}`, &v1.SessionsRequest{}, `invalid JSON: a name in quotes is expected here (line 1, column 13)`},
		{"cut off", `{"user":"a`, &v1.SessionsRequest{}, `user: the JSON ends too early (line 1, column 11)`},
		{"cut off after a name", `{"user":`, &v1.SessionsRequest{}, `user: the JSON ends too early (line 1, column 9)`},
		{"single quotes", `{'subject':'a'}`, &v1.SessionsRequest{}, `invalid JSON: a name in quotes is expected here (line 1, column 2)`},
		{"control character", "{\"user\":\"a\tb\"}", &v1.SessionsRequest{}, `user: invalid JSON: a control character in a string (line 1, column 11)`},
		{"lone surrogate", `{"user":"\ud800"}`, &v1.SessionsRequest{}, `user: has an escape that stands for no character (line 1, column 10)`},
		{"UTF-8", "{\"user\":\"a\xff\"}", &v1.SessionsRequest{}, `user: is not valid UTF-8 (line 1, column 9)`},
		{"NaN", `{"claims":{"a":NaN}}`, &v1.IssueRequest{}, `claims.a: invalid JSON: a value is expected here (line 1, column 16)`},
		{"leading zero", `{"claims":{"a":01}}`, &v1.IssueRequest{}, `claims: invalid JSON: a comma or } is expected here (line 1, column 17)`},
		{"deep", `{"claims":{"a":` + deep + `}}`, &v1.IssueRequest{}, `nested deeper than 64 levels (line 1, column 78)`},
		{"many", `{"claims":{"a":` + many + `}}`, &v1.IssueRequest{}, `claims.a[4095]: more than 4096 values (line 1, column 8207)`},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := jsoncodec.Unmarshal([]byte(c.body), c.into)
			if _, ok := errors.AsType[*fault.InvalidError](err); !ok {
				t.Fatalf("got %v, want an *fault.InvalidError", err)
			}
			if got := err.Error(); got != c.want && !(len(c.body) > 100 && strings.HasSuffix(got, c.want)) {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestErrorsQuoteNoValueAndStayShort(t *testing.T) {
	secret := strings.Repeat("eyJsecret", 100)
	for _, body := range []string{
		`{"ttl":"` + secret + `"}`,
		`{"claims":"` + secret + `"}`,
		`{"user":` + secret + `}`,
		`{"audience":[true,"` + secret + `"]}`,
		secret,
		`{}` + secret,
	} {
		err := jsoncodec.Unmarshal([]byte(body), &v1.IssueRequest{})
		if err == nil || strings.Contains(err.Error(), "eyJ") {
			t.Errorf("got %v", err)
		}
	}
	err := jsoncodec.Unmarshal([]byte(`{"`+secret+`":1}`), &v1.IssueRequest{})
	if err == nil || len(err.Error()) > 200 {
		t.Errorf("got %v", err)
	}
}

// The decoder supports every kind of field that a request has.
func TestTheDecoderSupportsAllRequests(t *testing.T) {
	for _, file := range []protoreflect.FileDescriptor{
		v1.File_keyquorum_v1_token_proto, v1.File_keyquorum_v1_session_proto, v1.File_keyquorum_v1_lease_proto, v1.File_keyquorum_v1_cluster_proto, v1.File_keyquorum_v1_access_proto,
		v1.File_keyquorum_v1_audit_proto, peerv1.File_keyquorum_peer_v1_peer_proto,
	} {
		for i := range file.Messages().Len() {
			checkFields(t, file.Messages().Get(i))
		}
	}
}

func checkFields(t *testing.T, md protoreflect.MessageDescriptor) {
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		switch fd.Kind() {
		case protoreflect.Fixed32Kind, protoreflect.Fixed64Kind, protoreflect.Sfixed32Kind, protoreflect.Sfixed64Kind,
			protoreflect.Sint32Kind, protoreflect.Sint64Kind, protoreflect.FloatKind, protoreflect.DoubleKind, protoreflect.GroupKind:
			t.Errorf("%s has kind %s", fd.FullName(), fd.Kind())
		}
		if fd.IsMap() {
			t.Errorf("%s is a map", fd.FullName())
		}
	}
}

func TestABodyIsReadAsPeopleWriteAndSaveIt(t *testing.T) {
	const body = `{"user":"ada","ttl":"30d"}` + "\r\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(body, ""), "\x00") + "\x00"
	for _, saved := range []string{body, "\ufeff" + body, utf16} {
		var got v1.IssueRequest
		err := jsoncodec.Unmarshal([]byte(saved), &got)
		if err != nil || got.GetUser() != "ada" || got.GetTtl().GetSeconds() != 30*86400 {
			t.Errorf("%q: got %v, %v", saved, &got, err)
		}
	}
}

// If the decoder accepts a text, protojson decodes it to the same message, but for forms of durations that it does not know. The message
// stays the same when it is encoded and decoded again.
func FuzzUnmarshal(f *testing.F) {
	for _, body := range []string{
		`{"user":"a","ttl":"900s","audience":["x"],"claims":{"a":[1,2.5e3,{"b":null}],"c":"\u00e9\ud83d\ude00"}}`,
		`{"settings":{"mode":"STRICT","forgetAfter":"0s","issuer":"","wantedVoters":"3"}}`,
		`{"user":"a","ttl":"15m"}`, `{"user":"a","ttl":900}`,
		`{"issue":{"user":"a"},"requestId":"x"}`,
		`{"member":{"nodeId":"n","format":1,"replica":true,"role":"VOTER"},"keyringProof":"AAE="}`,
		`{"audience":[null],"claims":[[[[`, `{"a":1}x`, `{"verdicts":[{"claims":{},"issuedAt":"2030-01-02T03:04:05Z"}]}`,
	} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, m := range []proto.Message{
			&v1.IssueRequest{}, &v1.UpdateSettingsRequest{}, &v1.VerifyBatchResponse_Result{}, &peerv1.JoinRequest{},
			&v1.VerifyBatchResponse{}, &v1.StatusResponse{},
		} {
			if jsoncodec.Unmarshal(body, m) != nil {
				continue
			}
			theirs := m.ProtoReflect().New().Interface()
			text, _ := plainfile.Text(body) // Unmarshal has accepted it
			if err := protojson.Unmarshal(text, theirs); err != nil && !hasDuration(m) || err == nil && !proto.Equal(m, theirs) {
				t.Fatalf("%q: read as %v, protojson: %v, %v", body, m, theirs, err)
			}
			again := m.ProtoReflect().New().Interface()
			if err := jsoncodec.Unmarshal([]byte(encode(t, m)), again); err != nil || !proto.Equal(m, again) {
				t.Fatalf("%q: read as %v, written and read again: %v, %v", body, m, again, err)
			}
		}
	})
}

// hasDuration reports whether m has a duration, which can be written in more ways than protojson knows.
func hasDuration(m proto.Message) (found bool) {
	_ = protorange.Range(m.ProtoReflect(), func(p protopath.Values) error {
		if part, ok := p.Index(-1).Value.Interface().(protoreflect.Message); ok {
			_, is := part.Interface().(*durationpb.Duration)
			found = found || is
		}
		return nil
	})
	return found
}

func BenchmarkUnmarshalVerify(b *testing.B) {
	body := fmt.Appendf(nil, `{"token":%q,"audience":"api"}`, strings.Repeat("x", 400))
	b.ReportAllocs()
	for b.Loop() {
		if err := jsoncodec.Unmarshal(body, &v1.VerifyRequest{}); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkMarshalVerdict(b *testing.B) {
	claims, _ := structpb.NewStruct(map[string]any{"sub": "ada", "iss": "keyquorum", "exp": 1900000000})
	m := &v1.VerifyResponse{Valid: true, User: new("ada"), KeyId: new(strings.Repeat("k", 22)), Claims: claims}
	buf := make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := jsoncodec.Append(buf, m); err != nil {
			b.Fatal(err)
		}
	}
}
