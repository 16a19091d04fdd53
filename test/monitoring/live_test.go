//go:build unix

package monitoring_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

const (
	loopback = "127.0.0.1"
	patience = 3 * time.Minute
)

func TestPrometheusAnswersEveryQueryAboutARealCluster(t *testing.T) {
	binary := testkit.Program(t, "prometheus")
	t.Parallel()
	cluster := e2e.New(t, 3)
	targets := map[string]string{"gateway": e2e.FreeAddress(loopback)}
	for _, n := range cluster.Nodes {
		targets[n.Name] = e2e.FreeAddress(loopback)
		n.Flags = []string{"--probe-listen", targets[n.Name]}
	}
	prom := startPrometheus(t, binary, targets)
	cluster.Found()
	app := startApplication(t, cluster, targets["gateway"])

	eventually(t, func() error { return prom.expect(`count(up == 1) == 4`) })
	d := readDashboard(t)
	variables := prom.variables(t, d)
	var queries []query
	for _, s := range selectors(t) { // a fallback such as "or vector(0)" must not hide a wrong label
		queries = append(queries, query{expr: "count(" + variables.Replace(s) + ")"})
	}
	for _, panel := range d.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, query{variables.Replace(target.Expr), target.LegendFormat})
		}
	}
	eventually(t, func() error {
		faults := []error{app.visit(t.Context())} // it may fail on a busy machine, and is repeated
		queries = slices.DeleteFunc(queries, func(q query) bool {
			err := prom.draw(q)
			faults = append(faults, err)
			return err == nil
		})
		if len(queries) == 0 {
			return nil
		}
		return errors.Join(faults...)
	})

	// The example configuration loads the rules, and its job names suit them.
	cluster.Nodes[2].Kill()
	down := fmt.Sprintf(`ALERTS{alertname="KeyquorumNodeDown", instance=%q}`, targets["n3"])
	eventually(t, func() error { return prom.expect(down) })
}

// eventually repeats try twice a second until it succeeds.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	var err error
	if !testkit.Poll(500*time.Millisecond, patience, func() bool { err = try(); return err == nil }) {
		t.Fatalf("after %s:\n%v", patience, err)
	}
}

var web = http.Client{Timeout: time.Minute}

// prometheus is the URL of a running server.
type prometheus string

// startPrometheus runs the example configuration, with shorter intervals and the given address for each host.
func startPrometheus(t *testing.T, binary string, targets map[string]string) prometheus {
	t.Helper()
	config := strings.ReplaceAll(read(t, folder+"prometheus.yml"), "_interval: 15s", "_interval: 2s")
	config = regexp.MustCompile(`\S+:\d+`).ReplaceAllStringFunc(config, func(target string) string {
		address, ok := targets[strings.TrimSuffix(target, ".internal:7403")]
		if !ok {
			t.Fatalf("the test has no server for the target %s", target)
		}
		return address
	})
	dir, address := t.TempDir(), e2e.FreeAddress(loopback)
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "alerts.yml"), []byte(read(t, folder+"alerts.yml")), 0o600))
	process.Start(t, process.Command(binary, "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", address))
	return prometheus("http://" + address)
}

type sample struct {
	Metric map[string]string
	Value  [2]json.RawMessage // the time, and the value as a string
}

// finite returns the samples of a query that a panel could draw. It is an error if there is none.
func (p prometheus) finite(expr string) ([]sample, error) {
	res, err := web.PostForm(string(p)+"/api/v1/query", url.Values{"query": {expr}})
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	var answer struct {
		Error string
		Data  struct{ Result []sample }
	}
	if err := json.NewDecoder(res.Body).Decode(&answer); err != nil {
		return nil, fmt.Errorf("%s: %s: %w", expr, res.Status, err)
	}
	samples := slices.DeleteFunc(answer.Data.Result, func(s sample) bool {
		value, err := strconv.ParseFloat(strings.Trim(string(s.Value[1]), `"`), 64)
		return err != nil || math.IsNaN(value) || math.IsInf(value, 0)
	})
	if len(samples) == 0 {
		return nil, fmt.Errorf("%s: no data %s", expr, answer.Error)
	}
	return samples, nil
}

func (p prometheus) expect(expr string) error { return p.draw(query{expr: expr}) }

type query struct{ expr, legend string }

var legendLabel = regexp.MustCompile(`\{\{(\w+)\}\}`)

// draw checks that a query has data, with the labels that its legend names.
func (p prometheus) draw(q query) error {
	samples, err := p.finite(q.expr)
	if err != nil {
		return err
	}
	for _, label := range legendLabel.FindAllStringSubmatch(q.legend, -1) {
		if samples[0].Metric[label[1]] == "" {
			return fmt.Errorf("%s: no label for the legend %s", q.expr, q.legend)
		}
	}
	return nil
}

var labelValues = regexp.MustCompile(`^label_values\((.+), (\w+)\)$`)

// variables resolves the dashboard's variables as Grafana does, with "All" selected.
func (p prometheus) variables(t *testing.T, d dashboard) *strings.Replacer {
	t.Helper()
	pairs := []string{"$__rate_interval", "5m"}
	for _, v := range d.Templating.List {
		if v.Type == "datasource" {
			continue
		}
		call := labelValues.FindStringSubmatch(strings.NewReplacer(pairs...).Replace(v.Query))
		if call == nil {
			t.Fatalf("$%s: the test knows only label_values(SERIES, LABEL)", v.Name)
		}
		var samples []sample
		eventually(t, func() (err error) {
			samples, err = p.finite(fmt.Sprintf("group by (%s) (%s)", call[2], call[1]))
			return err
		})
		var values []string
		for _, s := range samples {
			values = append(values, s.Metric[call[2]])
		}
		if !v.Multi {
			values = values[:1]
		}
		pairs = append(pairs, "$"+v.Name, strings.Join(values, "|"))
	}
	return strings.NewReplacer(pairs...)
}

// application logs users in with the Go client, and checks their requests at a gateway.
type application struct {
	kq      *client.Client
	gateway string
}

func startApplication(t *testing.T, cluster *e2e.Cluster, probes string) application {
	t.Helper()
	address := e2e.FreeAddress(loopback)
	gateway := process.Command(testkit.Binary(t), "gateway", "--listen", address, "--probe-listen", probes)
	gateway.Env = cluster.Environ()
	process.Start(t, gateway)
	return application{cluster.Application(), "http://" + address}
}

// visit logs a user in, requests two pages, logs out, and requests another.
func (a application) visit(ctx context.Context) error {
	token, err := a.kq.Issue(ctx, "ada", nil, client.WithRefresh(0, 0))
	if err != nil {
		return err
	}
	return errors.Join(a.auth(token), a.auth(token), a.kq.RevokeUser(ctx, "ada"), a.auth(token))
}

func (a application) auth(token *client.Token) error {
	req, err := http.NewRequest(http.MethodGet, a.gateway+"/auth", http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+token.Reveal())
	res, err := web.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	_, err = io.Copy(io.Discard, res.Body)
	return err
}
