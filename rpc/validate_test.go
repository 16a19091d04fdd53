package rpc_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

func quoted(s string) string {
	b, _ := json.Marshal(s)
	return string(b)
}

func TestBadRequestsNameTheirFieldAndChangeNothing(t *testing.T) {
	long := strings.Repeat("x", 257)
	many := strings.Repeat(`"x",`, 256) + `"x"`
	for _, c := range []struct{ procedure, body, field string }{
		{issue, `{}`, "user"},
		{issue, `{"user":""}`, "user"},
		{issue, `{"user":"` + long + `"}`, "user"},
		{issue, `{"user":"a\u0000"}`, "user"},
		{issue, `{"user":"a\nb"}`, "user"},
		{issue, `{"user":"ada","ttl":"0s"}`, "ttl"},
		{issue, `{"user":"ada","ttl":"-1s"}`, "ttl"},
		{issue, `{"user":"ada","ttl":"-0.000000001s"}`, "ttl"},
		{issue, `{"user":"ada","ttl":"1.0000001s"}`, "ttl"},
		{issue, `{"user":"ada","ttl":"315576000000s"}`, "ttl"},
		{issue, `{"user":"ada","ttl":"9223372037s"}`, "ttl"},
		{issue, `{"user":"ada","ttl":"99999999999999999999s"}`, "ttl"},
		{issue, `{"user":"ada","audience":[""]}`, "audience[0]"},
		{issue, `{"user":"ada","audience":["a","` + long + `"]}`, "audience[1]"},
		{issue, `{"user":"ada","audience":["1","2","3","4","5","6","7","8","9","10","11","12","13","14","15","16","17"]}`, "audience"},
		{issue, `{"user":"ada","claims":{"sub":"bob"}}`, "claims.sub"},
		{issue, `{"user":"ada","claims":{"exp":1}}`, "claims.exp"},
		{issue, `{"user":"ada","claims":{"profile":{"age":9007199254740992}}}`, "claims.profile.age"},
		{issue, `{"user":"ada","claims":{"n":9007199254740993}}`, "claims.n"},
		{issue, `{"user":"ada","claims":{"n":[1,-9007199254740993]}}`, "claims.n[1]"},
		{issue, `{"user":"ada","claims":{"n":1e300}}`, "claims.n"},
		{issue, `{"user":"ada","claims":{"a":"` + strings.Repeat("x", 5000) + `"}}`, "claims"},
		{issue, `{"user":"ada","claims":{"a":` + strings.Repeat("[", 40) + strings.Repeat("]", 40) + `}}`, "claims.a"},
		{verify, `{"token":"x","audience":"` + long + `"}`, "audience"},
		{verifyBatch, `{"tokens":[` + many + `]}`, "tokens"},
		{verifyBatch, `{"tokens":[],"audience":"` + long + `"}`, "audience"},
		{rotate, `{}`, "user"},
		{rotate, `{"user":"ada","session":"a\tb"}`, "session"},
		{issue, `{"user":"ada","session":"` + long + `"}`, "session"},
		{issue, `{"user":"ada","renewsKeyId":"short"}`, "renewsKeyId"},
		{issue, `{"user":"ada","renewsKeyId":"AAAAAAAAAAAAAAAAAAAAAA"}`, "renewsKeyId"},
		{issue, `{"user":"ada","renewsKeyId":""}`, "renewsKeyId"},
		{issue, `{"user":"ada","renewsKeyId":null}`, "renewsKeyId"},
		{revoke, `{"user":"ada","session":null}`, "session"},
		{revoke, `{"user":"ada","token":""}`, "token"},
		{revoke, `{"token":""}`, "token"},
		{revoke, `{"user":"ada","session":"phone","unnamed":true}`, "session"},
		{revoke, `{"unnamed":true}`, "user"},
		{revoke, `{}`, "user"},
		{revoke, `{"user":"ada","session":""}`, "session"},
		{revoke, `{"session":"phone"}`, "user"},
		{revoke, `{"user":"ada","token":"x"}`, "token"},
		{revoke, `{"session":"","token":"x"}`, "token"},
		{revoke, `{"token":"` + strings.Repeat("x", 9<<10) + `"}`, "token"},
		{sessions, `{}`, "user"},
		{list, `{"pageSize":-1}`, "pageSize"},
		{list, `{"pageSize":1001}`, "pageSize"},
		{list, `{"pageToken":` + quoted(strings.Repeat("A", 1100)) + `}`, "pageToken"},
		{remove, `{}`, "node"},
		{remove, `{"node":"a\nb"}`, "node"},
		{transfer, `{"node":"` + long + `"}`, "node"},
		{update, `{}`, "settings"},
		{update, `{"settings":{}}`, "settings"},
		{update, `{"settings":{"mode":"UNSPECIFIED"}}`, "settings"},
		{update, `{"settings":{"maxTtl":"0s"}}`, "settings.maxTtl"},
		{update, `{"settings":{"minTtl":"1.0005s"}}`, "settings.minTtl"},
		{update, `{"settings":{"defaultTtl":"-1s"}}`, "settings.defaultTtl"},
		{update, `{"settings":{"forgetAfter":"-1s"}}`, "settings.forgetAfter"},
		{initialize, `{"settings":{"forgetAfter":"-1s"}}`, "settings.forgetAfter"},
		{update, `{"settings":{"maxSession":0}}`, "settings.maxSession"},
		{initialize, `{"settings":{"sessionsPerUser":0}}`, "settings.sessionsPerUser"},
		{update, `{"settings":{"adoptUntil":"0001-01-01T00:00:00Z"}}`, "settings.adoptUntil"},
		{update, `{"settings":{"adoptUntil":"soon"}}`, "settings.adoptUntil"},
		{issue, `{"user":"ada","label":"a\nb"}`, "label"},
		{logins + "Login", `{"user":"ada","idle":0}`, "idle"},
		{logins + "Login", `{"user":"ada","max":"-1s"}`, "max"},
		{logins + "Login", `{"user":"ada","requestId":"` + long + `"}`, "requestId"},
		{logins + "Login", `{"user":"ada","claims":{"sub":"bob"}}`, "claims.sub"},
		{logins + "Login", `{"user":"` + rpc.RefreshTokenOf("ada") + `"}`, "user"},
		{logins + "SetClaims", `{"claims":{},"user":"` + rpc.RefreshTokenOf("ada") + `"}`, "user"},
		{logins + "Refresh", `{}`, "refreshToken"},
		{logins + "RevokeOthers", `{"user":"ada"}`, "keepSession"},
		{logins + "SetClaims", `{"user":"ada"}`, "claims"},
		{logins + "SetClaims", `{"user":"ada","claims":{"exp":1}}`, "claims.exp"},
		{logins + "SetClaims", `{"user":"ada","claims":{},"session":""}`, "session"},
		{logins + "Adopt", `{"user":"ada","legacyHash":"AAAA"}`, "legacyHash"},
		{logins + "Adopt", `{` + legacyToken + `}`, "user"},
		{join, `{}`, "member.nodeId"},
		{join, `{"member":{"nodeId":"i","name":"n","rpcAddress":"h:1"}}`, "member.raftAddress"},
	} {
		t.Run(fmt.Sprintf("%s %.60s", c.procedure, c.body), func(t *testing.T) {
			s := serve(t, nil)
			got := s.post(t, c.procedure, c.body)
			f := got.failure(t)
			field, _ := f.detail(t, "FieldViolation")["field"].(string)
			// The path of a field below a claim leads to the invalid value.
			if f.Code != "invalid_argument" || field != c.field && !(c.field == "claims.a" && strings.HasPrefix(field, "claims.a[0]")) {
				t.Errorf("got %d %s, want the field %s", got.status, got.body, c.field)
			}
			if !strings.HasPrefix(f.Message, field+": ") {
				t.Errorf("the message does not start with the field: %s", f.Message)
			}
			if asked := s.node.requests(); len(asked) != 0 {
				t.Errorf("the requests %v reached the node", asked)
			}
		})
	}
}

func TestGoodRequestsReachTheNode(t *testing.T) {
	s := serve(t, nil)
	for _, c := range []struct{ procedure, body string }{
		{issue, `{"user":"` + strings.Repeat("x", 256) + `"}`},
		{issue, `{"user":"ada","ttl":"0.001s"}`},
		{issue, `{"user":"ada","ttl":"9223372036s"}`},
		{issue, `{"user":"ada","claims":{"n":9007199254740991,"m":-9007199254740991,"f":0.5,"t":"9007199254740993"}}`},
		{verify, `{}`},
		{verify, `{"token":"` + strings.Repeat("x", 9<<10) + `"}`},
		{verifyBatch, `{}`},
		{verifyBatch, `{"tokens":["` + strings.Repeat("x", 9<<10) + `"]}`},
		{issue, `{"user":"ada","session":"phone","renewsKeyId":"AAAAAAAAAAEAAAAAAAAAAQ"}`},
		{revoke, `{"user":"ada","session":"phone"}`},
		{revoke, `{"user":"ada","unnamed":true}`},
		{revoke, `{"token":"x"}`},
		{list, `{}`},
		{transfer, `{}`},
		{update, `{"settings":{"forgetAfter":"0s"}}`},
		{update, `{"settings":{"issuer":""}}`}, // the replicated state checks the issuer
		{initialize, `{"settings":{"mode":"STRICT","wantedVoters":3}}`},
	} {
		if got := s.post(t, c.procedure, c.body); got.status != 200 {
			t.Errorf("%s %.60s: %d %s", c.procedure, c.body, got.status, got.body)
		}
	}
}

// A binary message can have values that JSON cannot.
func TestBadBinaryRequests(t *testing.T) {
	deep := structpb.NewBoolValue(true)
	for range 50 {
		deep = structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{deep}})
	}
	claim := func(v *structpb.Value) *structpb.Struct {
		return &structpb.Struct{Fields: map[string]*structpb.Value{"a": v}}
	}
	s := serve(t, nil)
	for _, client := range []keyquorumv1connect.TokenServiceClient{
		keyquorumv1connect.NewTokenServiceClient(s.http, s.url),
		keyquorumv1connect.NewTokenServiceClient(s.h2c(t), s.url, connect.WithGRPC()),
		keyquorumv1connect.NewTokenServiceClient(s.http, s.url, connect.WithGRPCWeb()),
	} {
		for field, req := range map[string]*v1.IssueRequest{
			"ttl":             {User: "ada", Ttl: &durationpb.Duration{Seconds: 1, Nanos: -1}},
			"claims.a":        {User: "ada", Claims: claim(structpb.NewNumberValue(math.NaN()))},
			"claims.a[0]":     {User: "ada", Claims: claim(structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{structpb.NewNumberValue(math.Inf(-1))}}))},
			"claims.a[0][0]…": {User: "ada", Claims: claim(deep)},
			"claims.a.b":      {User: "ada", Claims: claim(structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{"b": {}}}))},
		} {
			_, err := client.Issue(t.Context(), req)
			violation, _ := detailOf[*v1.FieldViolation](t, err)
			start, more := strings.CutSuffix(field, "…")
			if connect.CodeOf(err) != connect.CodeInvalidArgument || violation.GetField() != field && !(more && strings.HasPrefix(violation.GetField(), start)) {
				t.Errorf("got %v, want the field %s", err, field)
			}
		}
		_, err := client.Issue(t.Context(), &v1.IssueRequest{User: "ada"})
		if err != nil {
			t.Error(err)
		}
	}
	if asked := s.node.requests(); len(asked) != 3 {
		t.Errorf("the requests %v reached the node", asked)
	}
}

func TestAnInvalidBinaryBodyIsRefused(t *testing.T) {
	s := serve(t, nil)
	got := s.post(t, issue, "\xff\xff\xff", "Content-Type: application/proto")
	f := got.failure(t)
	if f.Code != "invalid_argument" || !strings.Contains(f.Message, "keyquorum.v1.IssueRequest") || f.detail(t, "RequestInfo") == nil {
		t.Errorf("got %s", got.body)
	}
	if len(s.node.requests()) != 0 {
		t.Error("the request reached the node")
	}
}

// A body that cannot be decoded is marked with an unknown field. A caller who sends such a field cannot cause that error.
func TestABinaryRequestCannotFakeADecodingError(t *testing.T) {
	s := serve(t, nil)
	body := "\x0a\x03ada" + "\xfa\xff\xff\xff\x0f\x03\x0a\x01x"
	if got := s.post(t, sessions, body, "Content-Type: application/proto"); got.status != 200 {
		t.Errorf("got %d %s", got.status, got.body)
	}
}

func TestAVeryLongLifetimeIsReportedAsTooLong(t *testing.T) {
	s := serve(t, nil)
	_, err := keyquorumv1connect.NewTokenServiceClient(s.http, s.url).Issue(t.Context(),
		&v1.IssueRequest{User: "ada", Ttl: &durationpb.Duration{Seconds: 315576000000}})
	if err == nil || !strings.HasSuffix(err.Error(), "ttl: is too long") {
		t.Errorf("got %v", err)
	}
}

// The names of claims come from the caller, so a long path is cut in the error.
func TestALongPathIsCutInTheError(t *testing.T) {
	s := serve(t, nil)
	name := strings.Repeat("ä", 20000)
	got := s.post(t, issue, `{"user":"ada","claims":{"`+name+`":9007199254740993}}`)
	f := got.failure(t)
	field, _ := f.detail(t, "FieldViolation")["field"].(string)
	if f.Code != "invalid_argument" || !strings.HasPrefix(field, "claims") || len(f.Message) > 500 || !strings.HasPrefix(f.Message, field) {
		t.Errorf("got %d %.600s", got.status, got.body)
	}
}

func TestAnErrorFromAPeerWithoutACodeIsInternal(t *testing.T) {
	s := serve(t, nil)
	s.node.fail = fmt.Errorf("dial: %w", errors.New("refused"))
	if f := s.post(t, sessions, `{"user":"ada"}`).failure(t); f.Code != "internal" {
		t.Errorf("got %+v", f)
	}
}
