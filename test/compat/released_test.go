//go:build compat && unix

// Package compat compares this tree's program with that of a released commit. Run it with "make compat", which also
// compares the Go API and the protos.
package compat

import (
	"flag"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/test/e2e"
)

var released = flag.String("released", "", "a checkout of the released commit, with bin/keyquorum built")

// surface is a set of names that users' programs can depend on.
type surface map[string]bool

// tree is a checkout with bin/keyquorum built.
type tree string

func TestNothingReleasedIsGone(t *testing.T) {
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
			c.list(tree(*released), t, before)
			c.list("../..", t, now)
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

func (dir tree) command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), filepath.Join(string(dir), "bin", "keyquorum"), args...)
	cmd.Env = []string{}
	return cmd
}

func (dir tree) output(t *testing.T, args string) string {
	t.Helper()
	out, err := dir.command(t, strings.Split(args, " ")...).Output()
	if err != nil {
		t.Fatalf("%s: keyquorum %s: %v", dir, args, err)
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
func (dir tree) commandLine(t *testing.T, s surface) {
	for queue := []string{""}; len(queue) > 0; queue = queue[1:] {
		command := queue[0]
		for _, word := range captures(`^(\w\S*)\t`, dir.output(t, "completion words -- "+command)) {
			queue = append(queue, command+word+" ")
		}
		for _, name := range captures(`^(--\S+)\t`, dir.output(t, "completion words -- "+command+"-")) {
			s[command+name] = true
		}
		_, settings, _ := strings.Cut(dir.output(t, strings.TrimSpace("help "+command)), "Also as variables")
		for _, name := range captures(`^  (--\S+)`, settings) {
			s[command+name+" as a variable and in a file"] = true
		}
	}
	for _, name := range captures(`^    ([a-z-]+)`, dir.output(t, "help settings")) {
		s["settings "+name] = true
	}
}

// servedMetrics lists the metrics of a running node and gateway, with their types and labels.
func (dir tree) servedMetrics(t *testing.T, s surface) {
	node := dir.serve(t, "dev")
	gateway := dir.serve(t, "gateway", "--addr", node)
	dir.output(t, "issue ada --addr "+node)
	dir.output(t, "revoke ada --addr "+node)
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
func (dir tree) serve(t *testing.T, args ...string) string {
	address := e2e.FreeAddress("127.0.0.1")
	cmd := dir.command(t, append(args, "--listen", address)...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	e2e.Await(t, args[0]+" to be ready", func() bool { return get("http://"+address+"/readyz") != "" })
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
func (dir tree) declaredMetrics(t *testing.T, s surface) {
	files := os.DirFS(string(dir))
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
