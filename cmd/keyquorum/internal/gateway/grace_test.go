package gateway_test

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// inGrace returns a gateway whose cluster is gone, and a token that it has cached.
func inGrace(t *testing.T, methodFrom gateway.MethodSource) (r *rig, token string) {
	t.Helper()
	r = start(t, "rules: [{path: /admin, grace: never}, {path: /graphql, grace: all}]", withApp, func(c *gateway.Config) {
		c.Client.Grace, c.URLFrom, c.MethodFrom = time.Hour, gateway.FromPath, methodFrom
	})
	token = r.issue("shop", "ada", nil)
	testkit.Await(t, "the token to be cached", func() bool {
		if res := r.ask("GET", "/auth/", "", "Cookie", "session="+token); res.Code != 200 || res.Header().Get("X-Auth-Grace") != "" {
			t.Fatalf("with a cluster: %s", dump(res))
		}
		return !r.hasMetric("keyquorum_gateway_hits_total 0")
	})
	r.cluster.Stop(0)
	testkit.Await(t, "grace", func() bool {
		return r.ask("GET", "/auth/graphql", "", "Cookie", "session="+token).Header().Get("X-Auth-Grace") == "true"
	})
	return r, token
}

func (r *rig) hasMetric(line string) bool {
	return strings.Contains(r.ask("GET", "/metrics", "").Body.String(), "\n"+line+"\n")
}

func TestOnlyReadsAndChosenPagesHaveGrace(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	r, token := inGrace(t, gateway.FromRequest)
	for _, c := range []struct {
		method, url string
		header      []string
		want        int
	}{
		{"GET", "/auth/", nil, 200},
		{"HEAD", "/auth/?page=2", nil, 200},
		{"POST", "/auth/graphql", nil, 200},
		{"POST", "/auth/", nil, 503},
		{"POST", "/auth/graphql/../cart", nil, 503},
		{"GET", "/auth/admin", nil, 503},
		{"GET", "/auth/?_method=DELETE", nil, 503},
		{"GET", "/auth/", []string{"X-Http-Method-Override", "DELETE"}, 503},
		{"GET", "/auth/", []string{"Sec-Websocket-Version", "13"}, 503},
		{"GET", "/auth/", []string{"X_Auth_Grace", ""}, 403},
		{"GET", "/watch", nil, 503},
		{"GET", "/readyz", nil, 503},
	} {
		res := r.ask(c.method, c.url, "", append(c.header, "Cookie", "session="+token)...)
		if res.Code != c.want || (res.Header().Get("X-Auth-Grace") == "true") != (c.want == 200) {
			t.Errorf("%v: %s", c, dump(res))
		}
	}
	for _, url := range []string{"/introspect", "/revoke"} {
		if res := r.postToken(url, token); res.Code != 503 {
			t.Errorf("%s: %s", url, dump(res))
		}
	}
	if res := r.ask("GET", "/auth/", "", "Cookie", "session="+token); res.Code != 503 {
		t.Errorf("after an attempt to log out: %s", dump(res))
	}
}

func TestRevokingWorksAsUsualWithGrace(t *testing.T) {
	t.Parallel()
	r := start(t, "", func(c *gateway.Config) { c.Client.Grace = time.Hour })
	token := r.issue("shop", "ada", nil)
	for _, shown := range []string{"rubbish", token} {
		if res := r.postToken("/revoke", shown); res.Code != 200 {
			t.Error(dump(res))
		}
	}
	if res := r.ask("GET", "/auth", "", "Cookie", "session="+token); res.Code != 401 {
		t.Error(dump(res))
	}
}

func (r *rig) postToken(url, token string) *httptest.ResponseRecorder {
	return r.ask("POST", url, "client_id=shop&client_secret="+secret+"&token="+token, "Content-Type", "application/x-www-form-urlencoded")
}

func TestAnUnknownMethodIsNoRead(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	r, token := inGrace(t, "")
	if res := r.ask("GET", "/auth/", "", "Cookie", "session="+token, "X-Forwarded-Method", "GET"); res.Code != 503 {
		t.Error(dump(res))
	}
}

func TestTheApplicationAsksForGrace(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	r, token := inGrace(t, gateway.FromRequest)
	if a := r.call("authenticate", fields{"cookie": "session=" + token, "grace": true}); !strings.Contains(a.text, `"inGrace":true`) {
		t.Error(a.text)
	}
	unknown := token[:len(token)-8] + "AAAAAAAA"
	for _, f := range []fields{{"cookie": "session=" + token}, {"cookie": "session=" + unknown, "grace": true}} {
		if a := r.call("authenticate", f); a.User != nil || a.Guest || a.Refusal.Status != 503 {
			t.Error(a.text)
		}
	}
	if a := r.try("devices", asJSON(fields{"token": token})); a.status != 503 {
		t.Error(a.text)
	}
	for grace, want := range map[bool]string{true: `"refusal":null`, false: `"status":503`} {
		r.contains(r.call("demand", fields{"token": token, "grace": grace}).text, want)
	}
	if a := r.try("authenticate", `{"grace": "yes"}`); a.Error.Field != "grace" {
		t.Error(a.text)
	}
	for line, want := range map[string]bool{
		"active 1": true, `requests_total{result="served"} 3`: true, `requests_total{result="missed"} 0`: false, "remaining_seconds 0": false,
	} {
		if r.hasMetric("keyquorum_gateway_grace_"+line) != want {
			t.Errorf("%s: want %t", line, want)
		}
	}
	r.cluster.Start(0)
	testkit.Await(t, "grace to end", func() bool {
		return strings.Contains(r.call("authenticate", fields{"cookie": "session=" + token, "grace": true}).text, `"inGrace":false`)
	})
	if !r.hasMetric("keyquorum_gateway_grace_active 0") {
		t.Error("the metric still shows grace")
	}
}
