//go:build linux

package gateways_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

type kongService struct {
	URL    string
	Routes []struct {
		Paths []string
		Strip *bool `yaml:"strip_path"`
	}
	Plugins []struct {
		Name   string
		Config map[string][]string
	}
}

// kong follows kong/router, which prefers a regular expression to a prefix, and normalizes the path for it.
func kong(r *rig) http.Handler {
	services := documents[struct{ Services []kongService }](r, "kong.yaml")[0].Services
	device, route := services[0], services[0].Routes[0]
	pattern, ok := strings.CutPrefix(route.Paths[0], "~")
	r.modelled(ok && route.Strip != nil && !*route.Strip && len(device.Plugins) == 0, "a plain service for a pattern")
	r.modelled(len(services) == 2 && slices.Equal(services[1].Routes[0].Paths, []string{"/"}), "a service for all paths")
	paths := regexp.MustCompile("^" + pattern)
	matches := func(req *http.Request) bool { return paths.MatchString(path.Clean(req.URL.EscapedPath())) }
	return likeNginx(true, routed(matches, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		req.URL.Path, req.URL.RawPath = path.Clean(req.URL.Path), ""
		upstream(device.URL).ServeHTTP(w, req)
	}), services[1].withPlugin(r)))
}

// withPlugin runs the service's Lua code for each request, through testdata/kong.lua.
func (s kongService) withPlugin(r *rig) http.Handler {
	lua, plugin := testkit.Program(r, "lua5.3"), s.Plugins[0]
	r.modelled(plugin.Name == "pre-function", "the plugin pre-function")
	args := []string{"testdata/kong.lua"}
	for _, phase := range []string{"access", "header_filter"} {
		r.write(phase, strings.Join(plugin.Config[phase], "\n"))
		args = append(args, r.dir+"/"+phase)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		cmd := exec.CommandContext(r.Context(), lua, args...)
		cmd.Stderr = r.Output()
		results, _ := cmd.StdinPipe()
		calls, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			r.Error(err)
			return
		}
		replaced := make(headerValues)
		exit := serveKongCalls(calls, results, req, w.Header(), replaced)
		w = &lateWriter{w, replaced.apply}
		if err := cmd.Wait(); err != nil {
			r.Errorf("the plugin: %v", err)
		} else if exit != 0 {
			w.WriteHeader(exit)
		} else {
			upstream(s.URL).ServeHTTP(w, req)
		}
	})
}

// serveKongCalls returns the status with which the plugin ends the request, or 0. It fills added and replaced with the
// changes to the response.
func serveKongCalls(calls io.Reader, results io.Writer, req *http.Request, added http.Header, replaced headerValues) (exit int) {
	send := func(h http.Header, lines ...string) {
		fmt.Fprintln(results, strings.Join(lines, "\n"))
		_ = h.Write(results)
		fmt.Fprintln(results)
	}
	send(req.Header, req.Method, req.Host, req.URL.RequestURI())
	header, lines := make(http.Header), bufio.NewScanner(calls)
	lines.Buffer(nil, 2*http.DefaultMaxHeaderBytes)
	for lines.Scan() {
		switch call := strings.SplitN(lines.Text(), "\t", 3); call[0] {
		case "header":
			header.Set(call[1], call[2])
		case "ask":
			sub, _ := http.NewRequestWithContext(req.Context(), call[1], call[2], nil)
			sub.Header = header
			status, got := ask(sub)
			send(got, strconv.Itoa(status))
		case "upstream":
			req.Header.Set(call[1], call[2])
		case "add":
			added.Add(call[1], call[2])
		case "set":
			replaced[call[1]] = call[2]
		case "clear":
			replaced[call[1]] = ""
		case "exit":
			exit, _ = strconv.Atoi(call[1])
		}
	}
	return exit
}
