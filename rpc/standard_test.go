package rpc_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/rpc"
)

func nobody(context.Context, string) (rpc.Bearer, error) {
	return rpc.Bearer{}, fault.ErrUnauthenticated
}

func TestAnybodyCanCheckHealth(t *testing.T) {
	node := &fakeNode{}
	config := func() rpc.Config {
		return configOf(node, func(cfg *rpc.Config) { cfg.Bearer, cfg.OmitProbes = nobody, true })
	}
	for _, h := range []http.Handler{rpc.NewHandler(config()), rpc.ProbeHandler(config())} {
		for _, c := range []struct {
			ready      error
			body, want string
		}{
			{nil, `{}`, `_STATUS_SERVING"`},
			{nil, `{"service":"keyquorum.v1.TokenService"}`, `_STATUS_SERVING"`},
			{errors.New("cut off"), `{}`, `NOT_SERVING"`},
			{nil, `{"service":"other"}`, "not_found"},
			{nil, strings.Repeat(" ", 2000) + `{}`, "resource_exhausted"},
		} {
			node.ready = c.ready
			w := httptest.NewRecorder()
			r := httptest.NewRequest(http.MethodPost, "/grpc.health.v1.Health/Check", strings.NewReader(c.body))
			r.Header.Set("Content-Type", "application/json")
			if h.ServeHTTP(w, r); !strings.Contains(w.Body.String(), c.want) {
				t.Errorf("%.50s: got %d %s, want %s", c.body, w.Code, w.Body, c.want)
			}
		}
	}
}

func TestABrowserIsToldOfTheConsole(t *testing.T) {
	w := httptest.NewRecorder()
	w.Header().Set("Keyquorum-Cluster", "c-1") // as a node does
	h := rpc.NewHandler(configOf(&fakeNode{}, func(cfg *rpc.Config) { cfg.Bearer = nobody }))
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", http.NoBody))
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "keyquorum console") ||
		w.Header().Get("Keyquorum-Cluster") != "" {
		t.Errorf("got %d %v %s", w.Code, w.Header(), w.Body)
	}
}

// opener opens a reflection stream with an API token.
type opener func(token string) *grpcreflect.ClientStream

// withReflection runs a test in a bubble. The API token "known" is valid until the test calls revoke.
func withReflection(t *testing.T, limits rpc.Limits, test func(s *server, open opener, revoke func())) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		valid, revoke := context.WithCancel(t.Context())
		defer revoke()
		s, p := serveInBubble(t, 0, func(cfg *rpc.Config) {
			cfg.Limits = limits
			cfg.Bearer = func(ctx context.Context, token string) (rpc.Bearer, error) {
				if token != "known" || valid.Err() != nil {
					return nobody(ctx, token)
				}
				return rpc.Bearer{ID: "shop", Roles: []identity.Role{identity.Viewer}}, nil
			}
		})
		client := grpcreflect.NewClient(over(t, p, "shop", true), s.url, connect.WithGRPC())
		var opened []*grpcreflect.ClientStream
		test(s, func(token string) *grpcreflect.ClientStream {
			header := http.Header{"Authorization": {"Bearer " + token}}
			opened = append(opened, client.NewStream(t.Context(), grpcreflect.WithRequestHeaders(header)))
			return opened[len(opened)-1]
		}, revoke)
		for _, stream := range opened {
			stream.Close()
		}
	})
}

func wantListing(t *testing.T, stream *grpcreflect.ClientStream, want connect.Code) {
	t.Helper()
	if _, err := stream.ListServices(); (err == nil) != (want == 0) || err != nil && connect.CodeOf(err) != want {
		t.Errorf("got %v, want code %v", err, want)
	}
}

func TestReflectionIsForKnownCallers(t *testing.T) {
	withReflection(t, rpc.Limits{}, func(_ *server, open opener, revoke func()) {
		wantListing(t, open("unknown"), connect.CodeUnauthenticated)
		stream := open("known")
		names, err := stream.ListServices()
		if err != nil || !slices.Contains(names, "keyquorum.v1.TokenService") {
			t.Errorf("got %v, %v", names, err)
		}
		for _, name := range names {
			if _, err := stream.FileContainingSymbol(name); err != nil || name.Parent() != "keyquorum.v1" {
				t.Errorf("%s: %v", name, err)
			}
		}
		revoke()
		wantListing(t, stream, connect.CodeUnauthenticated)
	})
}

func TestReflectionHasLimits(t *testing.T) {
	withReflection(t, rpc.Limits{Streams: 1}, func(s *server, open opener, _ func()) {
		idle := open("known")
		wantListing(t, idle, 0)
		wantListing(t, open("known"), connect.CodeResourceExhausted)
		time.Sleep(time.Minute)
		if _, err := idle.ListServices(); !errors.Is(err, io.EOF) || strings.Contains(s.logs.String(), `"WARN"`) {
			t.Errorf("an idle stream: got %v, log %s", err, s.logs)
		}
		_, err := open("known").FileByFilename(strings.Repeat("x", 5000))
		if connect.CodeOf(err) != connect.CodeResourceExhausted {
			t.Errorf("a long question: got %.100v", err)
		}
	})
	withReflection(t, rpc.Limits{CallerRate: 2}, func(_ *server, open opener, _ func()) {
		stream := open("known")
		wantListing(t, stream, 0)
		wantListing(t, stream, connect.CodeResourceExhausted)
	})
}
