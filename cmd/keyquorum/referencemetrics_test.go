package main

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/internal/certs/certstest"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// The page lists what a real node with TLS and a real gateway serve.
func TestReferenceOfMetricsIsCurrent(t *testing.T) {
	if !*writeReference {
		testkit.Full(t)
	}
	t.Parallel()
	node, operator := referenceNode(t)
	log, ended := new(testkit.Log), make(chan int)
	go func() {
		args := []string{"gateway", "--listen", "127.0.0.1:0", "--addr", node.rpc}
		ended <- runWith(t.Context(), args, nil, io.Discard, log, gatewayEnv)
	}()
	t.Cleanup(func() { <-ended })
	gateway := log.Await(t, `the gateway answers" at=(\S+)`)[1]

	page := newReferencePage("Metrics", "[Monitoring](../operating/monitoring.md) explains how to collect them. "+
		"Nodes and gateways also serve the standard `go_*` and `process_*` metrics.")
	columns := []string{"name", "type", "labels", "meaning"}
	page.table("Node", "At `/metrics` of `keyquorum serve`.", columns...)
	page.metrics(awaitMetrics(t, node.probes, "../../node", "../../rpc", "../../internal"))
	page.table("Gateway", "At `/metrics` of `keyquorum gateway`.", columns...)
	page.metrics(awaitMetrics(t, gateway, "internal/gateway"))
	page.check(t, "reference/metrics.md")

	// settings.md takes the cluster's defaults from the help.
	var settings result
	testkit.Await(t, "the settings", func() bool { settings = operator.run("settings"); return settings.code == 0 })
	for line := range strings.Lines(settings.out) {
		wants(t, new(admin.Settings).Help(), strings.TrimSpace(line)+": ")
	}
}

// referenceNode returns the second node of a cluster with TLS: a node alone measures no round trips.
func referenceNode(t *testing.T) (node *served, operator *shell) {
	t.Helper()
	dir, ca := t.TempDir(), certstest.New(t)
	client := ca.Client(t, "operator", identity.Operator)
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	serve := func(name string, more ...string) *served {
		own := ca.Node(t, name, "127.0.0.1")
		return serveNode(t, dir, name, append(more,
			"--insecure=false", "--tls-cert", own.Certificate, "--tls-key", own.Key, "--tls-ca", own.CA)...)
	}
	first := serve("n1")
	operator = &shell{t: t, env: map[string]string{
		"KEYQUORUM_ADDR": first.rpc, "KEYQUORUM_TLS_CA": client.CA,
		"KEYQUORUM_TLS_CERT": client.Certificate, "KEYQUORUM_TLS_KEY": client.Key,
	}}
	operator.must(0, "init", "--wait", "2m")
	return serve("n2", "--join", first.gossip), operator
}

// awaitMetrics scrapes a server until it has each metric that the source folders name. A metric without series is not
// served, and would silently be missing from the page.
func awaitMetrics(t *testing.T, address string, sources ...string) (served map[string]*dto.MetricFamily) {
	t.Helper()
	missing := metricsNamedIn(t, sources)
	named := slices.Clone(missing)
	var err error
	if !testkit.Within(testkit.Timeout, func() bool {
		served, err = scrapeFamilies(address)
		missing = slices.DeleteFunc(slices.Clone(named), func(name string) bool { return served[name] != nil })
		return err == nil && len(missing) == 0
	}) {
		t.Fatalf("the code names %q, which are not served: give each a series from the start (error: %v)", missing, err)
	}
	return served
}

func metricsNamedIn(t *testing.T, folders []string) (names []string) {
	t.Helper()
	literal := regexp.MustCompile(`"(keyquorum_[a-z_]+)"`)
	for _, folder := range folders {
		err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			source, err := os.ReadFile(path)
			for _, found := range literal.FindAllSubmatch(source, -1) {
				names = append(names, string(found[1]))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return names
}

// scrapeFamilies returns Keyquorum's own metrics by name.
func scrapeFamilies(address string) (map[string]*dto.MetricFamily, error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+address+"/metrics", http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept",
		"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited")
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	families := map[string]*dto.MetricFamily{}
	for body := bufio.NewReader(res.Body); ; {
		family := new(dto.MetricFamily)
		switch err := protodelim.UnmarshalFrom(body, family); {
		case errors.Is(err, io.EOF):
			return families, nil
		case err != nil:
			return nil, err
		case strings.HasPrefix(family.GetName(), "keyquorum_"):
			families[family.GetName()] = family
		}
	}
}

func (p *referencePage) metrics(families map[string]*dto.MetricFamily) {
	for _, name := range slices.Sorted(maps.Keys(families)) {
		f := families[name]
		p.row(codeCell(name), strings.ToLower(f.GetType().String()), labelsCell(f), plainCell(f.GetHelp()))
	}
}

// openLabels get new values at run time, so the page does not list them.
var openLabels = []string{"code", "endpoint", "procedure", "status", "voter"}

func labelsCell(f *dto.MetricFamily) string {
	var labels []string
	for i, label := range f.GetMetric()[0].GetLabel() {
		cell := codeCell(label.GetName())
		if !slices.Contains(openLabels, label.GetName()) {
			var values []string
			for _, series := range f.GetMetric() {
				values = append(values, series.GetLabel()[i].GetValue())
			}
			slices.Sort(values)
			cell += " (" + strings.Join(slices.Compact(values), ", ") + ")"
		}
		labels = append(labels, cell)
	}
	return strings.Join(labels, ", ")
}
