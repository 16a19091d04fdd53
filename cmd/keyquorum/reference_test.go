package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
)

var writeReference = flag.Bool("write-reference", false, "write docs/reference/settings.md and docs/reference/metrics.md")

// referencePage is a page of the manual that is generated from the code.
type referencePage struct{ strings.Builder }

func newReferencePage(title, introduction string) *referencePage {
	p := new(referencePage)
	p.WriteString("<!-- Generated from the code by `make reference`. Do not edit. -->\n\n")
	fmt.Fprintf(p, "# %s\n\n%s\n", title, introduction)
	return p
}

func (p *referencePage) table(title, introduction string, columns ...string) {
	fmt.Fprintf(p, "\n## %s\n\n%s\n\n", title, introduction)
	p.row(columns...)
	fmt.Fprintf(p, "|%s\n", strings.Repeat("---|", len(columns)))
}

func (p *referencePage) row(cells ...string) { fmt.Fprintf(p, "| %s |\n", strings.Join(cells, " | ")) }

// check compares the page with its file in docs, or writes the file.
func (p *referencePage) check(t *testing.T, name string) {
	t.Helper()
	path := "../../docs/" + name
	if *writeReference {
		if err := os.WriteFile(path, []byte(p.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	stored, err := os.ReadFile(path)
	if err == nil && string(stored) == p.String() {
		return
	}
	t.Errorf(`docs/%s is stale: run "make reference"`, name)
	have := slices.Collect(strings.Lines(string(stored)))
	for line := range strings.Lines(p.String()) {
		if !slices.Contains(have, line) {
			t.Log("it lacks:", line)
		}
	}
}

// plainCell keeps Markdown from interpreting a help text.
var plainCell = strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "__", `\_\_`).Replace

func codeCell(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}

func TestReferenceOfSettingsIsCurrent(t *testing.T) {
	page := newReferencePage("Settings",
		"A flag overrides a variable, and a variable overrides a key in the YAML file that `--config` or\n"+
			"`KEYQUORUM_CONFIG` names. [The command line](cli.md) explains how to write values.")
	columns := []string{"flag", "variable", "key", "default", "meaning"}
	page.table("Node", "For `keyquorum serve`.", columns...)
	page.flags(t, "serve")
	page.table("Gateway", "For `keyquorum gateway`.", columns...)
	page.flags(t, "gateway")
	page.table("Cluster",
		"These are replicated. Set them as `NAME=VALUE` with `keyquorum init` or `keyquorum settings`.",
		"name", "default", "meaning")
	for line := range strings.Lines(new(admin.Settings).Help()) {
		setting, help, _ := strings.Cut(strings.TrimSpace(line), ": ")
		name, value, _ := strings.Cut(setting, "=")
		page.row(codeCell(name), codeCell(value), plainCell(help))
	}
	page.check(t, "reference/settings.md")
}

// flags adds a row for each flag of a command.
func (p *referencePage) flags(t *testing.T, command string) {
	t.Helper()
	all := kong.Must(new(commands), kong.NoDefaultHelp()).Model.Children
	i := slices.IndexFunc(all, func(n *kong.Node) bool { return n.Name == command })
	if i < 0 {
		t.Fatalf("there is no command %s", command)
	}
	for _, f := range all[i].Flags {
		if f.Hidden {
			continue
		}
		variable, key := "KEYQUORUM_"+strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_")), f.Name
		if f.Tag.Has("percall") {
			variable, key = "", ""
		}
		help, value, _ := strings.Cut(f.Help, " Default: ") // a default that is no constant is described
		value = plainCell(strings.TrimSuffix(value, "."))
		switch {
		case f.HasDefault:
			value = codeCell(f.Default)
		case f.IsBool():
			value = codeCell("false")
		}
		p.row(codeCell("--"+f.Name), codeCell(variable), codeCell(key), value, plainCell(help))
	}
}
