package docs_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/keyquorum/keyquorum/internal/testkit"
	_ "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1" // registers the RPCs
)

// repository has the files that commands and code in the manual are compared with.
type repository struct {
	// build is the Makefile, and the compose files to which it passes its variables.
	build string
	// sources has the Go files by their paths.
	sources map[string]string
}

func readRepository(t *testing.T) *repository {
	t.Helper()
	r := &repository{sources: map[string]string{}}
	for _, name := range testkit.Files(t) {
		isSource := path.Ext(name) == ".go"
		if !isSource && name != "Makefile" && !strings.HasSuffix(name, "compose.yml") {
			continue
		}
		text, err := os.ReadFile(testkit.Root(name))
		switch {
		case err != nil:
			t.Fatal(err)
		case isSource:
			r.sources[name] = string(text)
		default:
			r.build += string(text)
		}
	}
	return r
}

// source returns the code of a package, or of all packages that a pattern such as node/... matches.
func (r *repository) source(pattern string, withTests bool) string {
	var all strings.Builder
	for name, text := range r.sources {
		tree, isTree := strings.CutSuffix(pattern, "...")
		matches := path.Dir(name) == pattern || isTree && strings.HasPrefix(name, tree)
		if matches && (withTests || !strings.HasSuffix(name, "_test.go")) {
			all.WriteString(text)
		}
	}
	return all.String()
}

// values returns the arguments of a flag, which can be repeated.
func values(args []string, names ...string) (all []string) {
	for i, arg := range args {
		if name, value, joined := strings.Cut(arg, "="); joined && slices.Contains(names, name) {
			all = append(all, value)
		} else if slices.Contains(names, arg) && i+1 < len(args) {
			all = append(all, args[i+1])
		}
	}
	return all
}

// hasKey returns an error with the message if a YAML file lacks the nested keys.
func hasKey(file string, keys []string, message string) error {
	text, err := os.ReadFile(testkit.Root(file))
	if err != nil {
		return err
	}
	var value any
	if err := yaml.Unmarshal(text, &value); err != nil {
		return err
	}
	for _, key := range keys {
		object, _ := value.(map[string]any)
		if len(object) == 0 { // the file leaves the keys to its user
			return nil
		}
		if _, found := object[key]; !found {
			return fmt.Errorf("%s has %s", file, message)
		}
		value = object[key]
	}
	return nil
}

func (s *script) cd(args []string) error {
	if to := path.Join(args...); to != "keyquorum" { // that is the new clone, and so the root
		s.dir = path.Join(s.dir, to)
	}
	return nil
}

func (s *script) makeTool(args []string) error {
	for _, arg := range args {
		name, _, isVariable := strings.Cut(arg, "=")
		switch name = regexp.QuoteMeta(name); {
		case isVariable && !regexp.MustCompile(`\$[({]`+name+`\b`).MatchString(s.repository.build):
			return fmt.Errorf("the Makefile uses no variable %s", name)
		case !isVariable && arg[0] != '-' && !regexp.MustCompile(`(?m)^([\w-]+ )*`+name+`( [\w-]+)*:`).MatchString(s.repository.build):
			return fmt.Errorf("the Makefile has no target %s", name)
		}
	}
	return nil
}

// goTestFlags are those of the go command. Any other must be a flag of the tested package.
var goTestFlags = strings.Fields(`bench benchmem benchtime c count cpu cpuprofile failfast fuzz fuzzminimizetime fuzztime
	json memprofile o overlay p parallel race run skip tags timeout v vet`)

var testFunction = regexp.MustCompile(`\nfunc ((?:Test|Benchmark|Fuzz|Example)\w*)\(`)

func (s *script) goTool(args []string) error {
	var packages []string
	for _, arg := range args {
		if strings.HasPrefix(arg, "./") {
			if !s.has(strings.TrimSuffix(arg, "...")) {
				return fmt.Errorf("there is no %s", arg)
			}
			packages = append(packages, path.Join(s.dir, arg))
		}
	}
	if len(packages) == 0 || args[0] != "test" {
		return nil
	}
	var code strings.Builder
	for _, name := range packages {
		code.WriteString(s.repository.source(name, true))
	}
	return checkTestFlags(args, code.String())
}

// checkTestFlags finds flags that the tests do not have, and patterns with which go test would silently run nothing.
func checkTestFlags(args []string, code string) error {
	for _, arg := range args {
		arg, _, _ = strings.Cut(arg, "=")
		name, isFlag := strings.CutPrefix(arg, "-")
		if isFlag && !slices.Contains(goTestFlags, name) && !regexp.MustCompile(`flag\.\w+\((&\w+, )?"`+regexp.QuoteMeta(name)+`"`).MatchString(code) {
			return fmt.Errorf("the tests have no flag %s", arg)
		}
	}
	for _, pattern := range values(args, "-run", "-bench", "-fuzz") {
		pattern, _, _ = strings.Cut(pattern, "/")
		wanted, err := regexp.Compile(pattern)
		if err != nil {
			return err
		}
		matches := func(function []string) bool { return wanted.MatchString(function[1]) }
		isPlaceholder := pattern == strings.ToUpper(pattern) // NAME, and ^$ for no test
		if !isPlaceholder && !slices.ContainsFunc(testFunction.FindAllStringSubmatch(code, -1), matches) {
			return fmt.Errorf("no function of the tests matches %s", pattern)
		}
	}
	return nil
}

// composeService matches the service in the arguments of docker compose.
var composeService = regexp.MustCompile(`^compose .*?\b(?:run|exec|logs|up|start|stop|restart|kill|build)(?: -\S+)* ([a-z][\w-]*)(?: |$)`)

func (s *script) docker(args []string) error {
	if len(args) == 0 || args[0] != "compose" {
		return nil
	}
	file := path.Join(s.dir, cmp.Or(append(values(args[:min(2, len(args)-1)+1], "-f", "--file"), "docker-compose.yml")...))
	if match := composeService.FindStringSubmatch(strings.Join(args, " ")); match != nil {
		return hasKey(file, []string{"services", match[1]}, "no service "+match[1])
	}
	return hasKey(file, []string{"services"}, "no services")
}

func (*script) helm(args []string) error {
	for _, list := range values(args, "--set", "--set-string", "--set-file") {
		for setting := range strings.SplitSeq(list, ",") {
			name, _, _ := strings.Cut(setting, "=")
			name, _, _ = strings.Cut(name, "[")
			if err := hasKey("deploy/helm/keyquorum/values.yaml", strings.Split(name, "."), "no value "+name); err != nil {
				return err
			}
		}
	}
	return nil
}

var (
	rpcPath = regexp.MustCompile(`/(keyquorum\.v1\.\w+)/(\S+)`)
	urlPath = regexp.MustCompile(`^(?:https?://|localhost|127\.0\.0\.1)[^/]*(/[^?]*)`)
)

// curl checks that the route is an RPC, another route of a node or the gateway, or one of the page's own program.
func (s *script) curl(args []string) error {
	for _, arg := range args {
		if match := rpcPath.FindStringSubmatch(arg); match != nil {
			return checkRPC(match[1], match[2], values(args, "-d", "--data", "--json"))
		}
		match := urlPath.FindStringSubmatch(arg)
		if match == nil {
			continue
		}
		servers := s.repository.source("cmd/...", false) + s.repository.source("node/...", false) + s.repository.source("rpc", false)
		if !strings.Contains(servers+s.code(), match[1]+`"`) {
			return fmt.Errorf("there is no route %s", match[1])
		}
	}
	return nil
}

func checkRPC(service, method string, bodies []string) error {
	name := service + "." + method
	if method[0] == '$' { // the argument of a shell function
		name = service
	}
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return fmt.Errorf("there is no RPC %s/%s", service, method)
	}
	rpc, isMethod := found.(protoreflect.MethodDescriptor)
	if !isMethod || len(bodies) == 0 || !strings.HasPrefix(bodies[0], "{") {
		return nil
	}
	var request map[string]any
	if err := json.Unmarshal([]byte(bodies[0]), &request); err != nil {
		return err
	}
	for field := range request {
		if rpc.Input().Fields().ByJSONName(field) == nil {
			return fmt.Errorf("%s has no field %s", method, field)
		}
	}
	return nil
}
