//go:build unix

package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// disaster is a cluster with an operator's shell.
type disaster struct {
	*e2e.Cluster
	t         testing.TB
	dir       string
	env       []string
	addresses []string
}

func newDisaster(t testing.TB, nodes int) *disaster { return disasterOf(t, e2e.Start(t, nodes)) }

func disasterOf(t testing.TB, c *e2e.Cluster) *disaster {
	d := &disaster{Cluster: c, t: t, dir: t.TempDir()}
	for _, n := range d.Nodes {
		d.addresses = append(d.addresses, n.Addr())
	}
	d.env = []string{
		"PATH=" + filepath.Dir(testkit.Binary(t)) + ":" + os.Getenv("PATH"),
		"KEYQUORUM_ADDR=" + strings.Join(d.addresses, ","),
	}
	for name, value := range d.Env() {
		d.env = append(d.env, name+"="+value)
	}
	return d
}

func (d *disaster) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(d.t.Context(), "sh", "-c", line)
	cmd.Dir, cmd.Env, cmd.Stderr = d.dir, d.env, d.t.Output()
	return cmd
}

func (d *disaster) sh(line string) string {
	d.t.Helper()
	out, err := d.command(line).Output()
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (d *disaster) newClient() (app *client.Client, apiTokenID string) {
	secret := d.sh("keyquorum api-token create --role issuer,verifier,revoker --ttl 1h")
	app, err := client.New(client.Config{Addrs: d.addresses, CAFile: d.Env()["KEYQUORUM_TLS_CA"], APIToken: secret})
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(app.Close)
	apiTokenID, _, _ = identity.ParseAPIToken(secret)
	return app, apiTokenID
}

// startGateway returns a function that gets the gateway's status code for a token; 0 if there is no response.
func (d *disaster) startGateway() func(token string) int {
	address := e2e.FreeAddress("127.0.0.1")
	cmd := d.command("exec keyquorum gateway --listen " + address)
	if err := cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { cmd.Wait() })
	status := func(token string) int {
		req, _ := http.NewRequestWithContext(d.t.Context(), http.MethodGet, "http://"+address+"/auth", http.NoBody)
		req.Header.Set("Authorization", "Bearer "+token)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return 0
		}
		defer res.Body.Close()
		return res.StatusCode
	}
	testkit.Await(d.t, "the gateway to listen", func() bool { return status("none") != 0 })
	return status
}

var completeBefore = regexp.MustCompile(`complete before +(\S+)`)

// followRunbook recovers nodes that run without the package, and returns the time that the backup has printed.
func (d *disaster) followRunbook(survivor *e2e.Node, apiTokenID string, keepSessions bool) time.Time {
	page := testkit.ReadPage(d.t, "docs/runbooks/recover-cluster.md")
	backUp, steps := page.Code(d.t, "Without the package", "sh")[0], page.Code(d.t, "Runbook", "sh")
	for _, n := range d.Nodes {
		if n.Running() {
			n.Terminate()
		}
	}
	paths := strings.NewReplacer("dir data", "dir "+survivor.Dir, "--keyring keyring", "--keyring "+d.Keyring())
	printed := completeBefore.FindStringSubmatch(d.sh(paths.Replace(backUp)))[1]
	for _, n := range d.Nodes {
		d.sh("mv " + n.Dir + " " + n.Dir + ".old")
		n.Start()
	}
	found := strings.Replace(steps[len(steps)-1], "--keep-all-api-tokens", "--keep-api-token "+apiTokenID, 1)
	if !keepSessions {
		found = strings.Replace(found, "--keep-sessions --accept-loss-after TIME", "", 1)
	}
	d.t.Log(d.sh(strings.Replace(found, "TIME", printed, 1)))
	cutoff, err := time.Parse(time.RFC3339, printed)
	if err != nil {
		d.t.Fatal(err)
	}
	return cutoff
}

// visit is a login, and possibly its logout, that the cluster had confirmed at a time.
type visit struct {
	token     string
	loggedOut bool
	confirmed time.Time
}

// wipeUnderLoad destroys the leader and two followers while users log in and out. It returns a survivor.
func (d *disaster) wipeUnderLoad(app *client.Client) (survivor *e2e.Node, visits []visit) {
	ctx, stop := context.WithCancel(d.t.Context())
	defer stop()
	var mu sync.Mutex
	load := e2e.StartLoad(d.t, 4, func(_ context.Context, caller, count int) error {
		user, logOut := fmt.Sprint("user-", caller, "-", count), count%2 == 0
		token, err := app.Issue(ctx, user, nil)
		if err == nil {
			_, err = app.Verify(ctx, token.Reveal())
		}
		if err == nil && logOut {
			err = app.RevokeUser(ctx, user)
		}
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			visits = append(visits, visit{token.Reveal(), logOut, time.Now()})
		}
		return nil // calls fail once the nodes are gone
	})
	testkit.Await(d.t, "sessions that are well before the loss", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(visits) > 20 && visits[len(visits)-1].confirmed.Sub(visits[20].confirmed) > 5*time.Second
	})
	nodes := append([]*e2e.Node{d.Leader()}, d.Followers()...)
	for _, n := range nodes[:3] {
		n.Kill()
		n.Empty()
	}
	stop()
	load.Stop()
	return nodes[3], visits
}

func TestRunbookWithoutSessions(t *testing.T) { testRunbook(t, false) }
func TestRunbookWithSessions(t *testing.T)    { testRunbook(t, true) }

func testRunbook(t *testing.T, keepSessions bool) {
	testkit.Full(t)
	t.Parallel()
	d := newDisaster(t, 5)
	app, kept := d.newClient()
	unnamed, _ := d.newClient()
	gateway := d.startGateway()
	expect := func(token string, valid bool) {
		t.Helper()
		status, want := http.StatusOK, error(nil)
		if !valid {
			status, want = http.StatusUnauthorized, client.ErrInvalidToken
		}
		if _, err := app.Verify(t.Context(), token); !errors.Is(err, want) {
			t.Fatalf("the client: got %v, want %v", err, want)
		}
		if got := gateway(token); got != status {
			t.Fatalf("the gateway: got %d, want %d", got, status)
		}
	}
	cachedLogin := func(user string) string {
		token, hits := d.sh("keyquorum issue "+user), app.Stats().Hits
		testkit.Await(t, "cache hits", func() bool { expect(token, true); return app.Stats().Hits > hits+5 })
		return token
	}
	logins, early := d.logInForWeeks(), cachedLogin("early")
	survivor, visits := d.wipeUnderLoad(app)
	cutoff := d.followRunbook(survivor, kept, keepSessions)

	late := cachedLogin("late")
	expect(early, keepSessions)
	d.checkRefreshTokens(app, logins, keepSessions)
	checked := 0
	for _, v := range visits {
		if !keepSessions || v.confirmed.Before(cutoff) {
			expect(v.token, keepSessions && !v.loggedOut)
			checked++
		}
	}
	if t.Logf("checked %d of %d sessions", checked, len(visits)); checked < 20 {
		t.Error("too few sessions are from before the printed time")
	}
	if _, err := unnamed.Verify(t.Context(), late); err == nil || !strings.Contains(err.Error(), "API token") {
		t.Errorf("an API token that was not named: %v", err)
	}
	d.verifyAudit(survivor, keepSessions)
	d.wakeOldNode(survivor)
	d.sh("keyquorum revoke late")
	expect(late, false)
}

func (d *disaster) verifyAudit(survivor *e2e.Node, keepSessions bool) {
	for _, n := range d.Nodes {
		testkit.Await(d.t, n.Name+" to have the audit chain", func() bool {
			return d.command("keyquorum audit verify "+n.Dir+"/audit").Run() == nil
		})
	}
	first := d.sh("grep -h CLUSTER_RECOVERED " + survivor.Dir + "/audit/*.jsonl")
	if !strings.HasPrefix(first, `{"sequence":1,`) || strings.Contains(first, "acceptLossAfter") != keepSessions {
		d.t.Errorf("the first record: %s", first)
	}
	head := regexp.MustCompile(`"(\d+:[0-9a-f]{64})"`).FindStringSubmatch(first)[1]
	d.sh("keyquorum audit verify --head " + head + " " + survivor.Dir + ".old/audit")
}

// wakeOldNode starts a survivor's old directory beside the new member of the same name.
func (d *disaster) wakeOldNode(survivor *e2e.Node) {
	before := fmt.Sprint(d.Members())
	old := d.Add()
	old.Name, old.Dir = survivor.Name, survivor.Dir+".old"
	if log := old.Refuses(); !strings.Contains(log, "was replaced by cluster") {
		d.t.Errorf("the old node does not say why it ends:\n%s", log)
	}
	if after := fmt.Sprint(d.Members()); after != before {
		d.t.Errorf("the members changed from %s to %s", before, after)
	}
}

func TestInitFromSurvivesSIGKILL(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	d := newDisaster(t, 1)
	n, token := d.Nodes[0], d.sh("keyquorum issue alice")
	n.Terminate()
	restore := d.backUpAndEmpty(n)
	snapshots := func() bool {
		found, _ := filepath.Glob(n.Dir + "/snapshots/*")
		return len(found) > 0
	}
	logged := func(file, text string) func() bool {
		return func() bool {
			content, _ := os.ReadFile(file)
			return strings.Contains(string(content), text)
		}
	}
	interrupt := func(moment func() bool) {
		cmd := d.command("exec " + restore + " 2>progress")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()
		for deadline := time.Now().Add(testkit.Timeout); !moment(); <-time.After(200 * time.Microsecond) {
			if time.Now().After(deadline) {
				t.Fatal("the recovery makes no progress")
			}
		}
	}
	interrupt(logged(d.dir+"/progress", "Founding the cluster"))
	for _, moment := range []func() bool{snapshots, func() bool { s, _ := n.Status(); return s.GetClusterId() != "" }} {
		interrupt(func() bool {
			if moment() {
				n.Kill()
			}
			return !n.Running()
		})
		n.Start()
	}
	if first, again := d.sh(restore+" --json"), d.sh(restore+" --json"); first != again {
		t.Errorf("first %s, then %s", first, again)
	}
	d.sh("keyquorum verify " + token)
	d.sh("keyquorum audit verify " + n.Dir + "/audit")
}

// backUpAndEmpty backs up a stopped node, and starts it empty. It returns the command that restores its sessions.
func (d *disaster) backUpAndEmpty(n *e2e.Node) string {
	d.sh("keyquorum backup create --with-sessions --data-dir " + n.Dir + " --keyring " + d.Keyring() + " >last.backup")
	n.Empty()
	n.Start()
	return "keyquorum init --from last.backup --old-cluster-is-off --wait 1m --keep-sessions --accept-loss-after " +
		completeBefore.FindStringSubmatch(d.sh("keyquorum backup show last.backup"))[1]
}
