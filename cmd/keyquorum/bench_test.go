package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/run"
)

// smallBench returns a command line that is limited by its counts, however slow the machine is.
func smallBench(more ...string) []string {
	return append(strings.Fields("bench --users 20 --callers 4 --duration 1m --timeout 1m --json"), more...)
}

func benchReportOf(t *testing.T, r result) (report run.BenchReport, steps []string) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.out), &report); err != nil {
		t.Fatal(err)
	}
	for _, s := range report.Steps {
		steps = append(steps, fmt.Sprint(s.Name, " ", s.Calls))
	}
	return report, steps
}

func wantNoBenchUsers(t *testing.T, sh *shell) {
	t.Helper()
	if left := sh.must(0, "sessions", "--json").out; strings.Contains(left, "bench-") {
		t.Errorf("sessions are left:\n%s", left)
	}
}

func TestBenchMeasuresEachStepAndRemovesOnlyItsUsers(t *testing.T) {
	t.Parallel()
	sh := atDev(t)
	token := sh.must(0, "issue", "ada").out
	report, steps := benchReportOf(t, sh.must(0, smallBench("--audience", "shop")...))
	want := []string{
		"issue 20", "first verify 20", "cached verify 4000", "issue with refresh 20", "refresh 20", "revoke 20",
	}
	if !slices.Equal(steps, want) || report.CacheHitRatio == 0 || report.Users != 20 {
		t.Errorf("got %+v, want the steps %q and cache hits", report, want)
	}
	wantNoBenchUsers(t, sh)
	sh.pipe(0, token, "verify")

	// The time limit ends the steps early, so some users are left for the removal.
	r := sh.pipe(0, "", "bench --users 100000 --callers 4 --duration 1ms --timeout 1m --user-prefix shop:")
	wants(t, r.out, "PER SECOND", "\nrevoke ", "named shop:bench-")
	if strings.Contains(r.out, "100000, named") {
		t.Errorf("the time limit was ignored:\n%s", r.out)
	}
	wantNoBenchUsers(t, sh)
}

// benchThrough runs smallBench through a proxy without streams. fault sees the method of each call, and can refuse it.
func benchThrough(ctx context.Context, t *testing.T, fault func(method string) error) (r result, direct *shell) {
	t.Helper()
	node, _ := startDev(t)
	target, _ := url.Parse(node)
	proxy := &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(target) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := path.Base(r.URL.Path)
		err := fault(method)
		if method == "Stream" || method == "Members" { // so that the client cannot go around the proxy
			w.Header().Set("Connection", "close")
			err = refusal(connect.CodeUnimplemented, "not here")
		}
		if err != nil {
			_ = connect.NewErrorWriter().Write(w, r, err)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return at(t, s.URL).runContext(ctx, smallBench()...), at(t, node)
}

func TestBenchRemovesItsUsersAfterAnInterruptOrAnError(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var issues atomic.Int64
	r, sh := benchThrough(ctx, t, func(method string) error {
		if strings.HasPrefix(method, "Issue") && issues.Add(1) == 3 {
			interrupt()
		}
		return nil
	})
	if wants(t, r.errors, "interrupted: its users were removed"); r.code != 3 || r.out != "" {
		t.Errorf("after an interrupt: %+v", r)
	}
	wantNoBenchUsers(t, sh)

	r, sh = benchThrough(t.Context(), t, func(method string) error {
		if strings.HasPrefix(method, "Refresh") {
			return refusal(connect.CodePermissionDenied, "no more")
		}
		return nil
	})
	if wants(t, r.errors, "no more"); r.code != 1 || r.out != "" {
		t.Errorf("after an error: %+v", r)
	}
	wantNoBenchUsers(t, sh)
}

func TestBenchNamesTheUsersThatItCannotRemove(t *testing.T) {
	t.Parallel()
	var issued atomic.Bool
	r, _ := benchThrough(t.Context(), t, func(method string) error {
		if strings.HasPrefix(method, "Login") {
			issued.Store(true)
		}
		if method == "Revoke" && issued.Load() {
			return refusal(connect.CodePermissionDenied, "no more")
		}
		return nil
	})
	if wants(t, r.errors, "20 users whose names begin with bench-"); r.code != 1 || r.out != "" {
		t.Errorf("%+v", r)
	}
}

func TestBenchSkipsRefreshesInAnOldFormat(t *testing.T) {
	t.Parallel()
	r, sh := benchThrough(t.Context(), t, func(method string) error {
		if strings.HasPrefix(method, "Login") {
			return refusal(connect.CodeFailedPrecondition, "the format is too old")
		}
		return nil
	})
	report, steps := benchReportOf(t, r)
	if len(steps) != 4 || steps[3] != "revoke 20" || report.RefreshSkipped != "the format is too old" {
		t.Errorf("%+v", report)
	}
	wantNoBenchUsers(t, sh)
}

func TestBenchRefusesLoadsWithoutBounds(t *testing.T) {
	sh := at(t, nobody())
	wants(t, sh.pipe(2, "", "bench --users 1000001 --callers 1025 --duration 2m").errors,
		"--users: use at most", "--callers: use at most", "--duration: use at most")
	wants(t, sh.pipe(2, "", "bench --users 0 --callers 0").errors, "--users: ", "--callers: ")
}
