package docs_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// checks has the programs whose arguments can be compared with the repository.
var checks = map[string]func(*script, []string) error{
	"cd":     (*script).cd,
	"curl":   (*script).curl,
	"docker": (*script).docker,
	"go":     (*script).goTool,
	"helm":   (*script).helm,
	"make":   (*script).makeTool,
}

// otherPrograms says for each other program in the manual which test covers it, or why none can.
var otherPrograms = map[string]string{
	"keyquorum": "a test of cmd/keyquorum parses each line with the real command line",
	"python3":   "TestApplicationsInOtherLanguages runs the example",
	"node":      "client/js/check runs the examples",
	"groupadd":  "no test creates groups; internal/auditfile tests the files' group",
	"usermod":   "as groupadd",
	"npm":       "client/js/check installs the package",
	"apt":       "test/release installs the package, with dpkg",
	"dpkg":      "test/release/operate upgrades the package",
	"dnf":       "no test has a system with dnf; test/release inspects the rpm",
	"systemctl": "no test has systemd; test/release runs the units' commands",
	"kubectl":   "no test has Kubernetes; test/helm gives the commands that create Secrets to a stand-in",
	"cmctl":     "no test has cert-manager",
	"git":       "it works on the reader's clone",
	"ssh":       "test/release/operate runs it between machines",
	"scp":       "test/release/operate copies the package",
	"vault":     "it stands for the reader's secret manager",

	"fetch-keyring": "TestTheKeyringIsFetchedFromVaultAsDocumented runs this script of the manual",

	"chronyc":    "it only shows the state of the reader's machine",
	"iostat":     "it only shows the state of the reader's machine",
	"journalctl": "it only shows the state of the reader's machine",
	"openssl":    "it only shows the reader's certificate",
}

// standardPrograms are those of the shell and of every Unix system. Their arguments are the reader's own files.
var standardPrograms = strings.Fields(`. base64 break cat chmod chown cp date df du echo export grep head install kill ls mkdir mv
	printf rm set sha256sum sleep tail tar tee test umask unset wait`)

// script is one code block, or one command in a page's text.
type script struct {
	repository *repository
	page       testkit.Page
	dir        string // where its commands run, from the repository's root
}

// check returns an error for each command that cannot work.
func (s *script) check(text string) error {
	var faults []error
	for _, words := range commands(text) {
		if err := s.checkCommand(words); err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", strings.Join(words, " "), err))
		}
	}
	return errors.Join(faults...)
}

// sourcePath matches an argument that names source code or an example, unless it has a placeholder such as NAME.
var sourcePath = regexp.MustCompile(`^(\./)?(\.ci|client|cmd|deploy|docs|fsm|internal|node|rpc|test)/[a-z0-9_./-]*$`)

func (s *script) checkCommand(words []string) error {
	for _, word := range words {
		if sourcePath.MatchString(word) && !s.has(strings.TrimSuffix(word, "...")) {
			return fmt.Errorf("there is no %s", word)
		}
	}
	switch program := path.Base(words[0]); {
	case checks[program] != nil:
		return checks[program](s, words[1:])
	case otherPrograms[program] != "", slices.Contains(standardPrograms, program), sourcePath.MatchString(words[0]),
		strings.Contains(s.code(), program+"() {"):
		return nil
	}
	return errors.New("no test knows this program: add it to otherPrograms, or mark the block as text if it is no command")
}

func (s *script) has(name string) bool {
	_, err := os.Stat(testkit.Root(s.dir, name))
	return err == nil
}

// code returns all code on the script's page.
func (s *script) code() string {
	var all strings.Builder
	for _, block := range s.page.Blocks {
		all.WriteString(block.Text)
	}
	return all.String()
}

// isShell reports whether a block has commands. One that names no language counts, so that none escapes the checks.
func isShell(block testkit.Block) bool {
	return slices.Contains([]string{"", "sh", "bash", "shell", "console"}, block.Language)
}

// inlineCommand matches the commands in a sentence that can be checked without their context.
var inlineCommand = regexp.MustCompile("^`(\\w+=\\S+\\s+)*(make|go|curl|docker|helm)\\s")

func TestCommandsNameWhatExists(t *testing.T) {
	repo := readRepository(t)
	for _, page := range readManual(t) {
		check := func(line int, text string) {
			if err := (&script{repository: repo, page: page}).check(text); err != nil {
				t.Errorf("%s:%d: %v", page.Path, line, err)
			}
		}
		for _, block := range page.Blocks {
			if isShell(block) {
				check(block.Line, block.Text)
			}
		}
		for _, at := range inlineCode.FindAllStringIndex(page.Prose, -1) {
			if code := page.Prose[at[0]:at[1]]; inlineCommand.MatchString(code) {
				check(lineAt(page.Prose, at[0]), strings.NewReplacer("`", "", "\n", " ").Replace(code))
			}
		}
	}
}

func TestWrongCommandsAreFound(t *testing.T) {
	repo := readRepository(t)
	for text, want := range map[string]string{
		"frobnicate":                           "no test knows",
		"python3 deploy/gone.py":               "there is no deploy/gone.py",
		"make build gone":                      "no target gone",
		"make build GONE=1":                    "no variable GONE",
		"go run ./gone":                        "there is no ./gone",
		"cd deploy && go build ./cmd/...":      "there is no ./cmd/...",
		"go test ./test/docs -run 'Gone$/sub'": "no function",
		"go test -gone ./test/docs":            "no flag -gone",
		"docker compose run --rm gone":         "no service gone",
		"docker compose -f gone.yml build":     "gone.yml",
		"curl http://localhost/gone/away":      "no route /gone/away",

		"curl $A/keyquorum.v1.TokenService/Gone":                     "no RPC",
		`curl $A/keyquorum.v1.TokenService/Issue -d '{"gone": 1}'`:   "no field gone",
		"helm install a deploy/helm/keyquorum --set image.gone=true": "no value image.gone",
	} {
		if err := (&script{repository: repo}).check(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestShellBlocksHaveValidSyntax(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		bash = testkit.Program(t, "bash") // skips the test, except in CI
	}
	for _, page := range readManual(t) {
		for _, block := range page.Blocks {
			if !isShell(block) {
				continue
			}
			if out, err := exec.CommandContext(t.Context(), bash, "-n", "-c", block.Text).CombinedOutput(); err != nil {
				t.Errorf("%s:%d: %v\n%s", page.Path, block.Line, err, out)
			}
		}
	}
}
