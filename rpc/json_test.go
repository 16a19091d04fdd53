package rpc_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/rpc"
)

const (
	issue       = "/keyquorum.v1.TokenService/Issue"
	verify      = "/keyquorum.v1.TokenService/Verify"
	verifyBatch = "/keyquorum.v1.TokenService/VerifyBatch"
	rotate      = "/keyquorum.v1.SessionService/Rotate"
	revoke      = "/keyquorum.v1.TokenService/Revoke"
	everybody   = "/keyquorum.v1.SessionService/RevokeEverybody"
	sessions    = "/keyquorum.v1.TokenService/Sessions"
	list        = "/keyquorum.v1.SessionService/List"
	initialize  = "/keyquorum.v1.ClusterService/Init"
	status      = "/keyquorum.v1.ClusterService/Status"
	members     = "/keyquorum.v1.ClusterService/Members"
	remove      = "/keyquorum.v1.ClusterService/Remove"
	transfer    = "/keyquorum.v1.ClusterService/TransferLeadership"
	settings    = "/keyquorum.v1.SettingsService/GetSettings"
	update      = "/keyquorum.v1.SettingsService/UpdateSettings"
	peerClock   = "/keyquorum.peer.v1.ClockService/Clock"
	join        = "/keyquorum.peer.v1.MembershipService/Join"
)

func TestTheAnswerForAnInvalidTokenHasOnlyTheReason(t *testing.T) {
	s := serve(t, nil)
	s.node.do = func(ctx context.Context) { rpc.AnswerHeader(ctx).Set(rpc.NodeHeader, "n1") }
	got := s.post(t, verify, `{"token":"x"}`)
	if want := `{"valid":false,"reason":"EXPIRED"}`; got.status != http.StatusOK || got.body != want {
		t.Errorf("got %d %s, want %s", got.status, got.body, want)
	}
	if node := got.header.Get("Keyquorum-Node"); node != "n1" {
		t.Errorf("the header names the node %q", node)
	}
}

func TestEveryProcedureAnswersJSON(t *testing.T) {
	s := serve(t, nil)
	for procedure, body := range map[string]string{
		issue:       `{"user":"ada","ttl":"900s","audience":["api"],"claims":{"name":"Ada"}}`,
		verify:      `{"token":"x"}`,
		verifyBatch: `{"tokens":["x"]}`,
		rotate:      `{"user":"ada"}`,
		revoke:      `{"user":"ada"}`,
		everybody:   `{}`,
		sessions:    `{"user":"ada"}`,
		list:        `{"pageSize":1000}`,
		initialize:  `{}`,
		status:      `{}`,
		members:     `{}`,
		remove:      `{"node":"n2"}`,
		transfer:    `{}`,
		settings:    `{}`,
		update:      `{"settings":{"mode":"STRICT"}}`,
		peerClock:   `{}`,
		join:        `{"member":{"nodeId":"i","name":"n","rpcAddress":"h:1","raftAddress":"h:2"},"keyringProof":"AAAA"}`,
	} {
		for _, contentType := range []string{"application/json", "application/json; charset=utf-8", "application/json;charset=UTF-8"} {
			got := s.post(t, procedure, body, "Content-Type: "+contentType)
			if got.status != http.StatusOK || !strings.HasPrefix(got.body, "{") {
				t.Errorf("%s as %s: %d %s", procedure, contentType, got.status, got.body)
			}
		}
	}
	if asked := len(s.node.requests()); asked != 3*17 {
		t.Errorf("%d requests reached the node", asked)
	}
}

func TestADecodingErrorHasFieldAndPosition(t *testing.T) {
	s := serve(t, nil)
	for _, c := range []struct{ body, field, description string }{
		{`{"user":"ada","audiense":["api"]}`, "audiense", "unknown field: there are user, session, ttl, audience, claims, renewsKeyId, label (line 1, column 15)"},
		{`{"user":"ada","ttl":"15"}`, "ttl", `must be seconds as a number, or a duration such as "900s", "1h30m" or "30d" (line 1, column 21)`},
		{`{"user":"ada","user":"bob"}`, "user", "is given twice (line 1, column 15)"},
		{`{"claims":{"a":` + strings.Repeat("[", 64<<9) + `}}`, "", "nested deeper than 64 levels (line 1, column 78)"},
	} {
		got := s.post(t, issue, c.body)
		f := got.failure(t)
		if got.status != http.StatusBadRequest || f.Code != "invalid_argument" || !strings.HasSuffix(f.Message, c.description) {
			t.Errorf("%.40s: got %d %s", c.body, got.status, got.body)
		}
		violation := f.detail(t, "FieldViolation")
		if c.field != "" && (violation["field"] != c.field || violation["description"] != c.description ||
			f.Message != c.field+": "+c.description) {
			t.Errorf("%.40s: got %s", c.body, got.body)
		}
		if f.detail(t, "RequestInfo")["requestId"] != got.header.Get(rpc.RequestIDHeader) {
			t.Errorf("%.40s: no request id in %s", c.body, got.body)
		}
	}
	for _, body := range []string{"", "{", `{"user":"ada"} {}`, "[]", "{\"subject\":\"\xff\"}"} {
		got := s.post(t, issue, body)
		if f := got.failure(t); f.Code != "invalid_argument" || !strings.Contains(f.Message, "(line 1, column ") {
			t.Errorf("%q: got %d %s", body, got.status, got.body)
		}
	}
	if asked := s.node.requests(); len(asked) != 0 {
		t.Errorf("the requests %v reached the node", asked)
	}
}
