package docs_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// shellToken matches a comment, a redirection with its file, an operator or a word, in this order.
	shellToken = regexp.MustCompile(`#.*|\d?[<>]+&? *` + shellWord + `|[\n;&|()]|` + shellWord)
	// substitution matches the innermost $(command) or <(command).
	substitution = regexp.MustCompile(`[$<]\(([^()]*)\)`)
	hereDocument = regexp.MustCompile(`(?s)<<-? *['"]?EOF['"]?([^\n]*\n).*?\n\s*EOF\n`)
	assignment   = regexp.MustCompile(`^(\w+)=`)
	function     = regexp.MustCompile(`(\w+)\(\) *\{`)
	quoted       = regexp.MustCompile(`'([^']*)'|"((?:\\.|[^"\\])*)"`)
)

const shellWord = `(?:'[^']*'|"(?:\\.|[^"\\])*"|\$\{[^}]*\}|\\.|[^\s;&|()<>'"\\])+`

// commands splits a script into its simple commands, each with the program first, and without quotes and redirections.
// It knows as much of the shell as a manual should use. The commands in $(…) come first.
func commands(script string) (all [][]string) {
	script = hereDocument.ReplaceAllString(strings.ReplaceAll(script, "\\\n", " "), "$1")
	for substitution.MatchString(script) {
		script = substitution.ReplaceAllStringFunc(script, func(inner string) string {
			all = append(all, commands(inner[2:len(inner)-1])...)
			return "$OUTPUT"
		})
	}
	var words []string
	for _, token := range shellToken.FindAllString(function.ReplaceAllString(script, "")+"\n", -1) {
		switch {
		case strings.ContainsAny(token[:1], "\n;&|()"):
			if words = withoutPrefixes(words); len(words) > 0 {
				all = append(all, words)
			}
			words = nil
		case token[0] != '#' && strings.IndexAny(strings.TrimLeft(token, "012"), "<>") != 0:
			words = append(words, quoted.ReplaceAllString(token, "$1$2"))
		}
	}
	return all
}

// withoutPrefixes removes what stands before the program: keywords, variables, and sudo with its user.
func withoutPrefixes(words []string) []string {
	keywords := []string{"!", "{", "}", "do", "done", "if", "then", "else", "fi", "while", "until", "env", "sudo", "time"}
	for len(words) > 0 {
		switch {
		case words[0] == "for":
			return nil
		case words[0] == "-u" && len(words) > 1:
			words = words[2:]
		case slices.Contains(keywords, words[0]), assignment.MatchString(words[0]):
			words = words[1:]
		default:
			return words
		}
	}
	return nil
}

func TestScriptsAreSplitIntoCommands(t *testing.T) {
	for script, want := range map[string][]string{
		"a 'b; c' \"d\" # it's e\nf \\\n  g":            {"a,b; c,d", "f,g"},
		"X=1 sudo -u me a > out 2>&1 < in | b && (c &)": {"a", "b", "c"},
		`for n in 1 2; do a "$(b $(c))" ${n#x}; done`:   {"c", "b,$OUTPUT", "a,$OUTPUT,${n#x}"},
		"f() {\n  a <<'EOF' | b\nit's text\nEOF\n}\nf":  {"a", "b", "f"},
	} {
		var got []string
		for _, words := range commands(script) {
			got = append(got, strings.Join(words, ","))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", script, got, want)
		}
	}
}
