package main

import (
	"fmt"
	"go/scanner"
	"go/token"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// quotation is a command line in a page or a message.
type quotation struct {
	invocation
	where string
	// partial is set for a mention in a sentence, which may leave out what the command requires.
	partial bool
}

func quotationsIn(code, where string, partial bool) (found []quotation) {
	for _, call := range invocationsIn(code) {
		whole := len(call.args)
		call.args = slices.DeleteFunc(call.args, func(arg string) bool { return arg == "…" || arg == "..." })
		found = append(found, quotation{call, where, partial || len(call.args) < whole})
	}
	return found
}

var codeSpan = regexp.MustCompile("`([^`]+)`")

// quotationsOfPage returns the command lines in a page's shell blocks, and those in its sentences and tables.
func quotationsOfPage(page testkit.Page) (found []quotation) {
	for _, block := range page.Blocks {
		code := block.Text
		if block.Language == "console" { // only the lines with a prompt are commands
			lines := slices.Collect(strings.Lines(strings.ReplaceAll(code, "\\\n", "")))
			code = strings.Join(slices.DeleteFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "$ ") }), "")
		} else if !slices.Contains([]string{"", "sh", "bash", "shell"}, block.Language) {
			continue
		}
		found = append(found, quotationsIn(code, fmt.Sprintf("%s:%d", page.Path, block.Line), false)...)
	}
	for _, at := range codeSpan.FindAllStringSubmatchIndex(page.Prose, -1) {
		code := strings.NewReplacer("\n", " ", `\|`, "|").Replace(page.Prose[at[2]:at[3]])
		if strings.Contains(code, " ") && code != salt {
			where := fmt.Sprintf("%s:%d", page.Path, 1+strings.Count(page.Prose[:at[0]], "\n"))
			found = append(found, quotationsIn(code, where, true)...)
		}
	}
	return found
}

// salt is a constant of the stored format, which only looks like a command line.
const salt = "keyquorum seal 1"

var (
	// placeholder matches a value that the reader has to replace, such as ID, NAME=VALUE or 4af6….
	placeholder = regexp.MustCompile(`(^|[=/:,@])[A-Z][A-Z_]+($|[=/:,])|…`)
	// fileFault matches the faults about files, which need not exist here.
	fileFault = regexp.MustCompile(`no such file|permission denied`)
	// omission matches the faults that only say that something is left out.
	omission = regexp.MustCompile(`^expected |missing flags|must not be empty|needs a value|required|used together$|` +
		`name one|name USER|name a rule file|give --host|needs --|add --refresh|accept that`)
)

// checker parses command lines with the real grammar, and runs none.
type checker struct {
	cluster string // a folder of setup, whose settings files stand in for those that a command line names
	faults  map[string][]string
}

func newChecker(t *testing.T) *checker {
	c := &checker{filepath.Join(t.TempDir(), "cluster"), map[string][]string{}}
	(&shell{t: t}).must(0, "setup", c.cluster)
	return c
}

// check returns what is wrong with a command line.
func (c *checker) check(q quotation) []string {
	key := fmt.Sprintf("%q", q.invocation)
	if _, known := c.faults[key]; !known {
		c.faults[key] = c.parse(q.invocation)
	}
	return slices.DeleteFunc(slices.Clone(c.faults[key]), func(fault string) bool {
		return fileFault.MatchString(fault) || q.partial && omission.MatchString(fault) || blamesPlaceholder(fault, q.args)
	})
}

func (c *checker) parse(call invocation) []string {
	standIn := func(file string) string {
		if strings.HasSuffix(file, "serve.yaml") || slices.Contains(call.args, "serve") {
			return filepath.Join(c.cluster, "n1", "serve.yaml")
		}
		return filepath.Join(c.cluster, "operator", "client.yaml")
	}
	args, sh := slices.Clone(call.args), shell{env: map[string]string{}}
	for name, value := range call.env {
		if name == "KEYQUORUM_CONFIG" {
			sh.env[name] = standIn(value)
		} else if !placeholder.MatchString(value) {
			sh.env[name] = value
		}
	}
	for i, arg := range args {
		if file, ok := strings.CutPrefix(arg, "--config="); ok {
			args[i] = "--config=" + standIn(file)
		} else if i > 0 && args[i-1] == "--config" {
			args[i] = standIn(arg)
		} else if arg == "COMMAND" {
			args[i] = "status"
		}
	}
	if _, _, err := sh.session(io.Discard, io.Discard).Parse(new(commands), args); err != nil {
		return strings.Split(err.Error(), "\n")
	}
	return nil
}

// blamesPlaceholder reports whether a fault is about a value that is a placeholder.
func blamesPlaceholder(fault string, args []string) bool {
	for i, arg := range args {
		if !placeholder.MatchString(arg) {
			continue
		}
		name, _, _ := strings.Cut(arg, "=")
		if strings.HasPrefix(fault, name+": ") && (placeholder.MatchString(name) || !strings.Contains(fault, "is not a setting")) ||
			strings.Contains(fault, strconv.Quote(arg)) ||
			i > 0 && strings.HasPrefix(fault, args[i-1]+": ") {
			return true
		}
	}
	return false
}

func (c *checker) checkAll(t *testing.T, all []quotation, least int) {
	t.Helper()
	for _, q := range all {
		if faults := c.check(q); len(faults) > 0 {
			t.Errorf("%s: keyquorum %s\n%s", q.where, strings.Join(q.args, " "), strings.Join(faults, "\n"))
		}
	}
	if t.Logf("%d command lines", len(all)); len(all) < least {
		t.Errorf("want at least %d: some are no longer found", least)
	}
}

func TestEveryCommandInTheManualParses(t *testing.T) {
	t.Parallel()
	var all []quotation
	for _, page := range testkit.Pages(t) {
		all = append(all, quotationsOfPage(page)...)
	}
	newChecker(t).checkAll(t, all, 250)
}

var (
	quotedCommand = regexp.MustCompile(`(?:\\?"|` + "`" + `|<code>)(keyquorum [^"\\<` + "`" + `\n]+)[<"\\` + "`]")
	exampleTag    = regexp.MustCompile(`\bexample:"`)
	formatVerb    = regexp.MustCompile(`%(\[\d\])?[a-z]`)
)

// Help texts, error messages, the console's pages and alerts put the commands that they suggest in quotes.
// This also covers the examples of the old commands, which name their replacements.
func TestEveryCommandThatAMessageSuggestsParses(t *testing.T) {
	t.Parallel()
	var all []quotation
	for _, file := range testkit.Files(t) {
		if strings.HasPrefix(file, "test/") || strings.HasSuffix(file, "_test.go") ||
			!slices.Contains([]string{".go", ".html", ".yml", ".yaml", ".txt"}, path.Ext(file)) {
			continue
		}
		source, err := os.ReadFile(testkit.Root(file))
		if err != nil {
			t.Fatal(err)
		}
		text := string(source)
		if path.Ext(file) == ".go" && (strings.Contains(text, "keyquorum ") || exampleTag.MatchString(text)) {
			text = formatVerb.ReplaceAllString(stringsOf(source), computed)
		}
		text = exampleTag.ReplaceAllString(text, `"keyquorum `)
		for _, found := range quotedCommand.FindAllStringSubmatch(text, -1) {
			all = append(all, quotationsIn(found[1], file, true)...)
		}
	}
	newChecker(t).checkAll(t, all, 100)
}

// stringsOf returns the string literals of Go code, one a line. It joins those that the code adds up.
func stringsOf(source []byte) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	var all strings.Builder
	for {
		switch _, kind, literal := s.Scan(); kind {
		case token.EOF:
			return all.String()
		case token.STRING:
			text, _ := strconv.Unquote(literal)
			all.WriteString(text)
		case token.ADD:
		default:
			all.WriteByte('\n')
		}
	}
}

func TestTheCheckOfTheManualFindsWrongCommands(t *testing.T) {
	c := newChecker(t)
	block := func(code string) string { return "```sh\n" + code + "\n```\n" }
	for _, test := range [][2]string{
		{block("keyquorum logout ada"), "is not a command"},
		{block("./keyquorum issue ada \\\n  --tll 5m > token"), "unknown flag --tll"},
		{block("cat token | bin/keyquorum verify --consistency strong 2>&1"), "is none of"},
		{block(`TOKEN="$(keyquorum issue)" # it's a comment`), "USER: must not be empty"},
		{block("sudo -u keyquorum keyquorum remove"), "NODE: must not be empty"},
		{block("KEYQUORUM_TTL=5 keyquorum issue ada"), "is not a duration"},
		{block("until keyquorum health --all; do sleep 1; done"), "unknown flag --all"},
		{block("ssh n1 'keyquorum stat'"), "unexpected argument stat"},
		{block("sh -c 'cd /; keyquorum sessions ada bob'"), "unexpected argument bob"},
		{block("go run ./cmd/keyquorum demo now"), "unexpected argument now"},
		{block("docker compose run --rm cli api-token create --role issuer"), "missing flags: --ttl"},
		{block("docker run --name keyquorum example.com/keyquorum:1 start"), "DIR: must not be empty"},
		{block("docker compose exec node1 /keyquorum settings ttl=DURATION"), "is not a setting"},
		{block("kubectl -n keyquorum exec keyquorum-0 -- /keyquorum status USER"), "unexpected argument USER"},
		{block("cat > f <<EOF\nit's text\nEOF\nkeyquorum init --from FILE"), "--old-cluster-is-off: is required"},
		{"```console\n$ keyquorum version --long\nkeyquorum 0.2.0\n```\n", "unknown flag --long"},
		{"Run `keyquorum backup\nlist` first.", "unexpected argument list"},
		{"Run `keyquorum settings mode=lax`.", "is not a value"},

		{block("keyquorum serve --config /etc/keyquorum/serve.yaml &"), ""},
		{block(`keyquorum keyring drop ring --master-key "$OLD" --tls-ca missing.crt`), ""},
		{block("keyquorum serve --region eu …"), ""},
		{"See `keyquorum init --from`, which needs no arguments in a sentence.", ""},
	} {
		found := quotationsOfPage(testkit.ParsePage("page.md", test[0]))
		if len(found) != 1 {
			t.Errorf("%d command lines in\n%s", len(found), test[0])
		} else if got := strings.Join(c.check(found[0]), "\n"); !strings.Contains(got, test[1]) || test[1] == "" && got != "" {
			t.Errorf("got %q, want %q for\n%s", got, test[1], test[0])
		}
	}
}
