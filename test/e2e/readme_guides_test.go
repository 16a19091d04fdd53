//go:build unix

package e2e_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// These tests follow the guides to which the README sends a newcomer.

const firstToken = "docs/guides/first-token.md"

func (o *tour) startDev() {
	o.t.Helper()
	background(o.t, o.dir, o.atDev()+o.on(firstToken).command("Start a development node")).Await(o.t, "Ctrl-C")
}

func TestTheFirstTokenWorks(t *testing.T) {
	testkit.Program(t, "curl")
	o := newTour(t, firstToken)
	o.startDev()
	said := foreground(t, o.dir, o.command("Issue a token over HTTP"))
	for _, field := range regexp.MustCompile(`"\w+":`).FindAllString(o.blocks("Issue a token over HTTP", "json", 1)[0], -1) {
		if !strings.Contains(said, field) {
			t.Errorf("there is no %s in\n%s", field, said)
		}
	}
	// The last command ends with exit code 1, as the page says.
	said = foreground(t, o.dir, o.atDev()+"set +e\n"+o.command("Verify and revoke a token")+"test $? = 1")
	_, said, issued := strings.Cut(said, "\nvalid\n")
	_, said, revoked := strings.Cut(said, "\nada: 1 session ended")
	if !issued || !revoked || !strings.Contains(said, "\ninvalid: KEY_NOT_FOUND") {
		t.Errorf("in the end it says\n%s", said)
	}
}

func TestTheGuidesToLongLoginsWork(t *testing.T) {
	testkit.Program(t, "curl")
	o := newTour(t, "docs/guides/refresh-tokens.md")
	o.startDev()
	if said := foreground(t, o.dir, o.atDev()+o.command("Try it on the command line")); !strings.Contains(said, "\neyJ") {
		t.Errorf("the refresh says\n%s", said)
	}
}

func TestTheLoginWithoutAPackageWorks(t *testing.T) {
	testkit.Program(t, "curl")
	o := newTour(t, "docs/guides/gateway-login.md")
	dev := background(t, o.dir, o.atDev()+o.on(firstToken).command("Start a development node"))
	variables := dev.Await(t, `export KEYQUORUM_APP_URL=.*\n`)[0]
	said := foreground(t, o.dir, variables+o.command("Log in"))
	cookie := regexp.MustCompile(`"Set-Cookie", ?"(__Host-refresh=[^;]+);`).FindStringSubmatch(said)
	if cookie == nil {
		t.Fatalf("the login says\n%s", said)
	}
	said = foreground(t, o.dir, variables+strings.Replace(o.command("Log out"), "COOKIE", cookie[1], 1))
	if !regexp.MustCompile(`"sessions": ?1\b`).MatchString(said) {
		t.Errorf("the logout says\n%s", said)
	}
}

// The test creates the service in a new folder beside a clone of this repository, with the modules that are already downloaded.
func TestTheFirstServiceWorks(t *testing.T) {
	testkit.Program(t, "curl")
	o := newTour(t, "docs/guides/go-client.md")
	o.startDev()
	parent := t.TempDir()
	clone := filepath.Join(parent, "clone") // not the repository itself, since the test may not write to its parent folder
	if err := os.Mkdir(clone, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(testkit.Root(), filepath.Join(parent, "keyquorum")); err != nil {
		t.Fatal(err)
	}
	offline := o.atDev() + "export GOSUMDB=off GOWORK=off\n" // the checksums are those of this module, which has been downloaded
	foreground(t, clone, offline+o.command("Create a module"))
	dir := filepath.Join(parent, "shop")
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(o.blocks("Write the service", "go", 1)[0]), 0o600); err != nil {
		t.Fatal(err)
	}
	background(t, dir, offline+o.command("Write the service"))
	testkit.Await(t, "the service", func() bool {
		return strings.Contains(o.load(o.moved("http://127.0.0.1:8000/cart"), nil), "Unauthorized")
	})
	said := foreground(t, dir, o.command("Log in and out"))
	_, said, known := strings.Cut(said, "\nthe cart of ada\n")
	if !known || !strings.Contains(said, "\nHTTP/1.1 401 ") || !strings.Contains(said, `error="invalid_token"`) {
		t.Errorf("in the end it says\n%s", said)
	}
}

// test/release covers the section on the package, and test/browser the console's logout.
func TestTheDurableNodeWorks(t *testing.T) {
	o := newTour(t, "docs/guides/durable-node.md")
	command := func(heading string) string {
		return strings.ReplaceAll(strings.TrimSpace(o.command(heading)), "~/", o.dir+"/")
	}
	background(t, o.dir, command("Start the node")+" --port "+e2e.FreeStartPort()).Await(t, "Keyquorum is ready")
	o.logInToTheExample(command("Run the example application"))
	background(t, o.dir, command("Log out from the console")).Await(t, `http://127\.0\.0\.1:\d+/`)
}

func TestTheLocalClusterWorks(t *testing.T) {
	o := newTour(t, "docs/guides/local-cluster.md")
	foreground(t, o.dir, o.command("Create keys and settings"))
	o.moveSettings()
	background(t, o.dir, o.command("Start the nodes")+"wait")
	said := foreground(t, o.dir, o.command("Found the cluster")+o.command("Use a token at every node"))
	if !strings.Contains(said, "Founded cluster") || strings.Count(said, "\nvalid\n") != 3 {
		t.Errorf("in the end it says\n%s", said)
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		if !regexp.MustCompile(`(?m)^` + name + ` +(leader|voter) +yes`).MatchString(said) {
			t.Errorf("%s is not shown as ready:\n%s", name, said)
		}
	}

	example := o.on("docs/examples/webapp/README.md").blocks("With a real cluster", "sh", 2)
	foreground(t, o.dir, example[0])
	o.logInToTheExample(strings.ReplaceAll(example[1], "=cluster/", "="+o.dir+"/cluster/"))
}

// moveSettings replaces the addresses in the settings files that setup has written.
func (o *tour) moveSettings() {
	o.t.Helper()
	files, err := filepath.Glob(filepath.Join(o.dir, "*", "*", "*.yaml"))
	if err != nil || len(files) != 4 {
		o.t.Fatalf("there are the settings %q, %v", files, err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, []byte(o.moved(string(text))), 0o600)
		}
		if err != nil {
			o.t.Fatal(err)
		}
	}
}
