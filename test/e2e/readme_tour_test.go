//go:build unix

package e2e_test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// tour runs the commands that README.md and docs/guides/go-client.md tell a newcomer to type, block by block. Only the addresses are changed.
type tour struct {
	t *testing.T
	// dir is the folder with the binary.
	dir string
	// dev and shop are the addresses of the node and of the newcomer's service.
	dev, shop string
}

func newTour(t *testing.T) *tour {
	t.Helper()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("the README asks for curl, which is not here")
	}
	return &tour{t, built(t), e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1")}
}

// blocks returns the code blocks of a kind (sh, go, json) in a section of a document.
func (o *tour) blocks(document, heading, kind string, want int) []string {
	o.t.Helper()
	text, err := os.ReadFile(filepath.Join(o.root(), document))
	if err != nil {
		o.t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	section = strings.NewReplacer("127.0.0.1:7400", o.dev, "127.0.0.1:8000", o.shop).Replace(section)
	var blocks []string
	for _, block := range regexp.MustCompile("(?s)```"+kind+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, block[1])
	}
	if len(blocks) != want {
		o.t.Fatalf("%s has %d blocks of %s under %q, want %d", document, len(blocks), kind, heading, want)
	}
	return blocks
}

// startDev runs the README's command that starts a node, with the tour's address.
func (o *tour) startDev() {
	o.t.Helper()
	background(o.t, o.dir, "export KEYQUORUM_LISTEN="+o.dev+"\n"+o.blocks("README.md", "## A first token", "sh", 3)[0])
	o.await("http://" + o.dev + "/readyz")
}

// await waits until the URL answers without a server error.
func (o *tour) await(url string) {
	o.t.Helper()
	e2e.Await(o.t, url+" to answer", func() bool {
		req, err := http.NewRequestWithContext(o.t.Context(), http.MethodGet, url, http.NoBody)
		if err != nil {
			o.t.Fatal(err)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return false
		}
		res.Body.Close()
		return res.StatusCode < http.StatusInternalServerError
	})
}

func (o *tour) root() string {
	o.t.Helper()
	root, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		o.t.Fatal(err)
	}
	return root
}

func TestTheReadmesFirstTokenWorks(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	o := newTour(t)
	o.startDev()
	commands := o.blocks("README.md", "## A first token", "sh", 3)
	said := foreground(t, o.dir, commands[1])
	for _, field := range regexp.MustCompile(`"\w+":`).FindAllString(o.blocks("README.md", "## A first token", "json", 1)[0], -1) {
		if !strings.Contains(said, field) {
			t.Errorf("there is no %s in\n%s", field, said)
		}
	}
	// The last command ends with exit code 1, as the README says.
	said = foreground(t, o.dir, "export KEYQUORUM_ADDR="+o.dev+"\nset +e\n"+commands[2]+"\ntest $? = 1")
	_, said, issued := strings.Cut(said, "\nvalid\n")
	_, said, revoked := strings.Cut(said, "\nada: 1 session ended")
	if !issued || !revoked || !strings.Contains(said, "\ninvalid: KEY_NOT_FOUND") {
		t.Errorf("in the end it says\n%s", said)
	}
}

// The test creates the service in a new folder beside a clone of this repository, with the modules that are already downloaded.
func TestTheFirstServiceWorks(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	const document, heading = "docs/guides/go-client.md", "## A first service"
	o := newTour(t)
	o.startDev()
	parent := t.TempDir()
	clone := filepath.Join(parent, "clone") // not the repository itself, since the test may not write to its parent folder
	if err := os.Mkdir(clone, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(o.root(), filepath.Join(parent, "keyquorum")); err != nil {
		t.Fatal(err)
	}
	offline := "export GOSUMDB=off GOWORK=off KEYQUORUM_ADDR=" + o.dev + "\n" // the checksums are those of this module, which has been downloaded
	commands := o.blocks(document, heading, "sh", 3)
	foreground(t, clone, offline+commands[0])
	dir := filepath.Join(parent, "shop")
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(o.blocks(document, heading, "go", 1)[0]), 0o600); err != nil {
		t.Fatal(err)
	}
	// Compiling can take minutes on a busy machine, and must not count as the service's start.
	foregroundFor(t, 5*e2e.Timeout, dir, offline+strings.Replace(commands[1], "go run", "go run -exec true", 1))
	background(t, dir, offline+commands[1])
	o.await("http://" + o.shop + "/cart")
	said := foreground(t, dir, commands[2])
	_, said, known := strings.Cut(said, "\nthe cart of ada\n")
	if !known || !strings.Contains(said, "\nHTTP/1.1 401 ") || !strings.Contains(said, `error="invalid_token"`) {
		t.Errorf("in the end it says\n%s", said)
	}
}
