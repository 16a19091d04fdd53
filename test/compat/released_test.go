//go:build unix

// Package compat compares this tree's program with that of the latest release. Run it with "make compat", which also
// compares the Go API and the protos.
package compat

import (
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

// surface is a set of names that users' programs can depend on.
type surface map[string]bool

// tree is a checkout, and the binary that was built from it.
type tree struct{ dir, binary string }

func release(t *testing.T, version string) tree {
	c := released.Get(t, version)
	return tree{c.Dir, c.Binary}
}

func current(t *testing.T) tree { return tree{testkit.Root(), testkit.Binary(t)} }

func TestNothingReleasedIsGone(t *testing.T) {
	latest := release(t, released.Latest())
	for _, c := range []struct {
		name string
		list func(tree, *testing.T, surface)
		// samples are part of the release. They prove that list finds each kind of name.
		samples []string
	}{
		{"command line", tree.commandLine, []string{
			"api-token create --ttl", "serve --data-dir as a variable and in a file", "settings max-ttl",
		}},
		{"served metrics", tree.servedMetrics, []string{
			"keyquorum_sessions gauge", "keyquorum_gateway_requests_total{status}",
		}},
		{"declared metrics", tree.declaredMetrics, []string{`"keyquorum_certificate_days_left"`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			before, now := surface{}, surface{}
			c.list(latest, t, before)
			c.list(current(t), t, now)
			for _, name := range c.samples {
				if !before[name] {
					t.Errorf("%s was not found in the release", name)
				}
			}
			for _, name := range slices.Sorted(maps.Keys(before)) {
				if !now[name] {
					t.Errorf("%s was released and is gone: keep it, and add its successor beside it", name)
				}
			}
			t.Logf("%d released, %d now", len(before), len(now))
		})
	}
}

func (tr tree) command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), tr.binary, args...)
	cmd.Env = []string{}
	return cmd
}

func (tr tree) output(t *testing.T, args string) string {
	t.Helper()
	out, err := tr.command(t, strings.Split(args, " ")...).Output()
	if err != nil {
		t.Fatalf("%s: keyquorum %s: %v", tr.dir, args, err)
	}
	return string(out)
}

// captures returns the first group of each match. ^ matches at the start of each line.
func captures(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

// commandLine lists all commands with their flags and variables, and the names of the cluster's settings.
func (tr tree) commandLine(t *testing.T, s surface) {
	for queue := []string{""}; len(queue) > 0; queue = queue[1:] {
		command := queue[0]
		for _, word := range captures(`^(\w\S*)\t`, tr.output(t, "completion words -- "+command)) {
			queue = append(queue, command+word+" ")
		}
		for _, name := range captures(`^(--\S+)\t`, tr.output(t, "completion words -- "+command+"-")) {
			s[command+name] = true
		}
		_, settings, _ := strings.Cut(tr.output(t, strings.TrimSpace("help "+command)), "Also as variables")
		for _, name := range captures(`^  (--\S+)`, settings) {
			s[command+name+" as a variable and in a file"] = true
		}
	}
	for _, name := range captures(`^    ([a-z-]+)`, tr.output(t, "help settings")) {
		s["settings "+name] = true
	}
}

// servedMetrics lists the metrics of a running node and gateway, with their types and labels.
func (tr tree) servedMetrics(t *testing.T, s surface) {
	node := tr.serve(t, "dev")
	gateway := tr.serve(t, "gateway", "--addr", node)
	tr.output(t, "issue ada --addr "+node)
	tr.output(t, "revoke ada --addr "+node)
	text := get(node+"/metrics") + get(gateway+"/metrics")
	for _, typed := range captures(`^# TYPE (keyquorum_.*)`, text) {
		s[typed] = true
	}
	for _, series := range captures(`^(keyquorum_\w+\{.*)`, text) {
		name, labels, _ := strings.Cut(series, "{")
		for _, label := range captures(`(\w+)="`, labels) {
			s[name+"{"+label+"}"] = true
		}
	}
}

// serve runs a server until the test ends, and returns its URL once it is ready.
func (tr tree) serve(t *testing.T, args ...string) string {
	address := e2e.FreeAddress("127.0.0.1")
	cmd := tr.command(t, append(args, "--listen", address)...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	testkit.Await(t, args[0]+" to be ready", func() bool { return get("http://"+address+"/readyz") != "" })
	return "http://" + address
}

// get returns the body of a successful response, or nothing.
func get(url string) string {
	res, err := http.Get(url)
	if err != nil {
		return ""
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return ""
	}
	body, _ := io.ReadAll(res.Body)
	return string(body)
}

// declaredMetrics lists the metric names in the source. Some are served only with TLS, a disk or several voters.
func (tr tree) declaredMetrics(t *testing.T, s surface) {
	files := os.DirFS(tr.dir)
	for _, top := range []string{"cmd", "internal", "node", "rpc"} {
		err := fs.WalkDir(files, top, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := fs.ReadFile(files, path)
			for _, name := range captures(`("keyquorum_\w+")`, string(text)) {
				s[name] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
