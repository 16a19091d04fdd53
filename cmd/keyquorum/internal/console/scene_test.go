package console

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

func TestMain(m *testing.M) { os.Exit(testkit.Search(m)) }

// kind is a kind of session.
type kind string

const (
	unnamed    kind = "unnamed"
	plain      kind = "plain"
	refreshing kind = "refreshing"
	adopted    kind = "adopted"
)

// label tells the session from a later one with its id.
const label = "first-device"

// scene is a cluster in virtual time with one session, and everything that reports on it.
type scene struct {
	*testing.T
	cluster *cluster.Cluster
	ahead   atomic.Int64 // of the node's clock
	metrics *prometheus.Registry
	api     *rpcclient.Client
	app     *client.Client
	browser *http.Client
	console http.Handler

	access, refresh string
	user            *client.Verified
	watched         context.Context //nolint:containedctx // it is what is tested
	// streamed gets the status and body of the gateway's watch when that ends.
	streamed chan string
}

func newScene(t *testing.T, e event, k kind) *scene {
	s := &scene{T: t, streamed: make(chan string, 1)}
	s.cluster = cluster.New(t, 1, cluster.Options{
		Wall: func(string) func() time.Time {
			return func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }
		},
		Config: func(cfg *node.Config) { s.metrics = prometheus.NewRegistry(); cfg.Registry = s.metrics },
	})
	s.connect()
	if e.before != nil {
		e.before(s)
	}
	s.begin(e, k)
	var err error
	s.user, err = s.app.Verify(t.Context(), s.access)
	s.must(err)
	s.watch()
	return s
}

func (s *scene) watch() {
	s.watched, _ = s.app.Watch(s.Context(), s.user)
	go func() { s.streamed <- s.atGateway("/watch") }()
	time.Sleep(3 * time.Second) // until both have leases
}

func (s *scene) connect() {
	dial, addrs := s.cluster.Net.Dialer("app"), []string{"http://n1:7400"}
	transport := &http.Transport{DialContext: dial}
	s.Cleanup(transport.CloseIdleConnections)
	cfg := client.Config{Addrs: addrs, WrapTransport: func(http.RoundTripper) http.RoundTripper { return transport }}
	var err error
	s.api, err = rpcclient.New(addrs, rpcclient.WithDialer(dial))
	s.must(err)
	s.Cleanup(s.api.Close)
	s.app, err = client.New(cfg)
	s.must(err)
	s.Cleanup(s.app.Close)
	none, err := rules.Parse()
	s.must(err)
	g, err := gateway.New(gateway.Config{
		Client: cfg, Rules: none, MaxWatches: 1, Log: slog.New(slog.DiscardHandler),
	})
	s.must(err)
	s.Cleanup(func() { g.Drain(); g.Close() })
	listener, err := s.cluster.Net.Listen("gateway:7480")
	s.must(err)
	server := &http.Server{Handler: g, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	s.Cleanup(func() { _ = server.Close() })
	s.browser = &http.Client{Transport: transport}
	m := newMonitor(config{})
	m.current.Store(&snapshot{clients: []*rpcclient.Client{s.api}, timeout: time.Second, polled: time.Now()})
	close(m.polled)
	s.console = (&Console{monitor: m}).routes()
}

func (s *scene) begin(e event, k kind) {
	ttl := cmp.Or(e.ttl, time.Hour)
	if k == adopted {
		s.set(&v1.Settings{AdoptUntil: timestamppb.New(time.Now().Add(time.Hour))})
		res, err := s.api.Adopt(s.Context(), &v1.AdoptRequest{
			User: "ada", LegacyHash: make([]byte, 32), Ttl: durationpb.New(ttl), Label: new(label),
			LegacyExpiresAt: timestamppb.New(time.Now().Add(cmp.Or(e.max, 24*time.Hour))),
		})
		s.must(err)
		s.access, s.refresh = res.GetToken(), res.GetRefreshToken()
		return
	}
	options := map[kind][]client.IssueOption{
		plain: {client.InSession("tab")}, refreshing: {client.InSession("tab"), client.WithRefresh(e.idle, e.max)},
	}[k]
	token := s.issue(append(options, client.WithTTL(ttl), client.WithLabel(label))...)
	s.access, s.refresh = token.Reveal(), token.RevealRefresh()
}

func (s *scene) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *scene) done(_ any, err error) {
	s.Helper()
	s.must(err)
}

func (s *scene) issue(options ...client.IssueOption) *client.Token {
	s.Helper()
	token, err := s.app.Issue(s.Context(), "ada", nil, options...)
	s.must(err)
	return token
}

func (s *scene) set(settings *v1.Settings) {
	s.Helper()
	s.done(s.api.UpdateSettings(s.Context(), &v1.UpdateSettingsRequest{Settings: settings}))
}

func (s *scene) setClocks(ahead time.Duration) {
	s.ahead.Store(int64(ahead))
	time.Sleep(2 * time.Second) // until the node has measured them
}

// awaitListedEnd waits until the time at which the user's list says that the session ends.
func (s *scene) awaitListedEnd() {
	res, err := s.api.UserSessions(s.Context(), &v1.UserSessionsRequest{User: "ada"})
	s.must(err)
	detail := res.GetSessions()[0]
	end := endOf(detail.GetSession(), time.Now())
	if time.Until(end.Time) > time.Minute || detail.GetKeys()[0].GetLastTokenExpiresAt().AsTime().After(end.Time) {
		s.Errorf("the session ends within a minute of %v, and is listed as %v", time.Now(), detail)
	}
	time.Sleep(min(time.Until(end.Time), time.Minute))
}

// atGateway returns the status and the body.
func (s *scene) atGateway(path string) string {
	r, _ := http.NewRequestWithContext(s.Context(), http.MethodGet, "http://gateway:7480"+path, nil)
	r.Header.Set("Authorization", "Bearer "+s.access)
	res, err := s.browser.Do(r)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return res.Status + " " + string(body)
}

// page returns a page of the console. With a token, it posts that.
func (s *scene) page(path, token string) string {
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.Context(), http.MethodGet, path, nil)
	if token != "" {
		r.Method, r.PostForm = http.MethodPost, url.Values{"token": {token}}
	}
	s.console.ServeHTTP(w, r)
	return w.Body.String()
}

func (s *scene) gauge(name string) int {
	all, err := s.metrics.Gather()
	s.must(err)
	for _, family := range all {
		if family.GetName() == name {
			return int(family.GetMetric()[0].GetGauge().GetValue())
		}
	}
	return -1
}

// accepts reports whether err is nil, and fails unless it is a verdict.
func (s *scene) accepts(err error) bool {
	s.Helper()
	if err != nil && !errors.Is(err, client.ErrInvalidToken) {
		s.Errorf("no verdict: %v", err)
	}
	return err == nil
}

func (s *scene) agree(when, what string, want bool, reports map[string]bool) {
	s.Helper()
	for name, got := range reports {
		if got != want {
			s.Errorf("%s, %s says that %s: %t", when, name, what, got)
		}
	}
}

// check asks everything that reports on the session without changing it.
func (s *scene) check(want survivors, when string) {
	s.Helper()
	verdict, err := s.api.Verify(s.Context(), &v1.VerifyRequest{Token: s.access})
	s.must(err)
	_, err = s.app.Verify(s.Context(), s.access)
	explained := s.page("/token", s.access)
	s.agree(when, "the token is valid", want.token, map[string]bool{
		"the node": verdict.GetValid(), "the client": s.accepts(err),
		"the gateway": strings.HasPrefix(s.atGateway("/auth"), "200"),
		"the console": strings.Contains(explained, "<h2>Valid"),
	})
	if verdict.GetReason() == v1.VerifyResponse_KEY_NOT_FOUND && !strings.Contains(explained, "<tbody>") {
		s.Errorf("%s, the console has no record of what ended the token", when)
	}
	s.agree(when, "the watch is open", want.watch, map[string]bool{
		"Watch": s.accepts(context.Cause(s.watched)), "Check": s.accepts(s.app.Check(s.watched)),
		"the gateway": len(s.streamed) == 0,
	})
	if len(s.streamed) > 0 {
		if got := <-s.streamed; !strings.HasPrefix(got, "401") && !strings.HasSuffix(got, "data: ended\n\n") {
			s.Errorf("%s, the gateway's watch has sent %q", when, got)
		}
	}
	s.checkLists(want, when)
}

func (s *scene) checkLists(want survivors, when string) {
	s.Helper()
	own, err := s.app.Sessions(s.Context(), "ada")
	s.must(err)
	details, err := s.api.UserSessions(s.Context(), &v1.UserSessionsRequest{User: "ada"})
	s.must(err)
	all, err := s.api.ListSessions(s.Context(), &v1.SessionServiceListRequest{})
	s.must(err)
	has := func(m proto.Message) bool { b, _ := proto.Marshal(m); return strings.Contains(string(b), label) }
	list := s.page("/sessions", "")
	reports := map[string]bool{
		"Sessions":                   slices.ContainsFunc(own, func(one client.Session) bool { return one.Label == label }),
		"UserSessions":               has(details),
		"the console's page of ada":  strings.Contains(s.page("/user?name=ada", ""), label),
		"the console's list of them": strings.Contains(list, label) && !strings.Contains(list, "no valid token"),
	}
	reports["the label on the console's page of the token"] = strings.Contains(s.page("/token", s.access), label)
	if s.refresh != "" {
		page := s.page("/token", s.refresh)
		reports["the console's page of the refresh token"] = strings.Contains(page, "can refresh")
		reports["the label on that page"] = strings.Contains(page, label)
	}
	s.agree(when, "the session lives", want.session, reports)
	s.agree(when, "the session exists", want.session || want.stored, map[string]bool{"List": has(all)})

	status, err := s.api.Status(s.Context())
	s.must(err)
	n, dormant := len(own), 0
	if want.stored {
		n++
	}
	for _, one := range own {
		if one.ExpiresAt.IsZero() {
			dormant++
		}
	}
	got := []int{int(status.GetSessions()), s.gauge("keyquorum_sessions"), s.gauge("keyquorum_sessions_dormant")}
	if !slices.Equal(got, []int{n, n, dormant}) {
		s.Errorf("%s, there are %d sessions, %d dormant, and status and metrics count %v", when, n, dormant, got)
	}
}

func (s *scene) checkRefresh(want survivors) {
	s.Helper()
	if s.refresh != "" {
		_, err := s.app.Refresh(s.Context(), s.refresh)
		s.agree("afterwards", "the session lives", want.session, map[string]bool{"Refresh": s.accepts(err)})
	}
}
