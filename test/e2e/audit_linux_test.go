package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// auditRig runs the commands of an auditor.
type auditRig struct {
	*testing.T
	env []string
}

func (r auditRig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r auditRig) command(args ...string) *exec.Cmd {
	cmd := process.Command(testkit.Binary(r), args...)
	cmd.Env = r.env
	return cmd
}

// records returns what "audit" prints, without its warnings.
func (r auditRig) records(flags ...string) string {
	r.Helper()
	cmd := r.command(append([]string{"audit", "--json", "--from", "1"}, flags...)...)
	cmd.Stderr = r.Output()
	out, err := cmd.Output()
	r.must(err)
	return string(out)
}

// mark makes a record about a user. It repeats the request until the cluster accepts writes.
func (r auditRig) mark(user string) {
	r.Helper()
	testkit.Await(r, "a token for "+user, func() bool { return r.command("issue", user).Run() == nil })
}

// writeAlways makes records until the end of the test, whenever the cluster accepts writes.
func writeAlways(t *testing.T, c *e2e.Cluster) {
	t.Helper()
	api := c.Client()
	e2e.StartLoad(t, 2, func(_ context.Context, caller, count int) error {
		_, _ = api.Issue(t.Context(), &v1.IssueRequest{User: fmt.Sprint("user-", caller, "-", count)})
		return nil
	})
}

func TestAuditFollowHasNoGapsThroughOutagesAndRestarts(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.Start(t, 3)
	r, cursor := auditRig{t, c.Environ()}, filepath.Join(t.TempDir(), "cursor")
	writeAlways(t, c)
	var runs []*testkit.Log
	start := func() *process.Process {
		cmd, out := r.command("audit", "--follow", "--json", "--cursor-file", cursor), new(testkit.Log)
		cmd.Stdout, runs = out, append(runs, out)
		return process.Start(t, cmd)
	}
	passes := func(user string) {
		r.mark(user)
		runs[len(runs)-1].Await(t, `"subject":"`+user+`"`)
	}
	follower := start()
	for _, n := range c.Nodes {
		n.Kill()
		passes("without-" + n.Name)
		n.Start()
		n.AwaitReady()
	}
	for _, n := range c.Nodes {
		n.Kill()
	}
	follower.Log.Await(t, "no node answers")
	if code := follower.Terminate(); code != 0 {
		t.Errorf("exit code %d after SIGTERM", code)
	}
	follower = start()
	follower.Log.Await(t, "no node answers")
	for _, n := range c.Nodes {
		n.Start()
	}
	passes("after-the-outage")
	follower.Kill()
	r.mark("while-it-is-down")
	start()
	passes("at-the-end")

	var got []string
	for i, out := range runs {
		lines := strings.Split(out.String(), "\n")
		lines = lines[:len(lines)-1]
		var first struct{ Sequence json.Number }
		r.must(json.Unmarshal([]byte(lines[0]), &first))
		from, err := strconv.Atoi(first.Sequence.String())
		r.must(err)
		if repeats := len(got) + 1 - from; repeats < 0 || repeats > []int{0, 0, 1000}[i] {
			t.Fatalf("run %d begins at record %d, after %d", i+1, from, len(got))
		}
		got = append(got[:from-1], lines...)
	}
	testkit.Await(t, "the same records from a node", func() bool { return strings.HasPrefix(r.records(), strings.Join(got, "\n")) })
	t.Logf("%d records", len(got))
}

func TestAuditSurvivesLogrotate(t *testing.T) {
	logrotate := testkit.Program(t, "logrotate")
	t.Parallel()
	c := e2e.Start(t, 3)
	r, dir := auditRig{t, c.Environ()}, t.TempDir()
	rotate := func(how string, nodes ...*e2e.Node) {
		var config string
		for _, n := range nodes {
			config += fmt.Sprintf("%s/audit/*.jsonl {\nrotate 9\n%s\n}\n", n.Dir, how)
		}
		r.must(os.WriteFile(filepath.Join(dir, "config"), []byte(config), 0o600))
		run(t, logrotate, "--force", "--state", filepath.Join(dir, "state"), filepath.Join(dir, "config"))
	}
	writeAlways(t, c)
	for i, how := range []string{"copytruncate", "create", "compress"} {
		n, user := c.Nodes[i], "before-"+how
		r.mark(user)
		hasAll := func() bool {
			all := r.records("--addr", n.Addr()) // it must never fail
			return strings.Contains(all, "CLUSTER_FOUNDED") && strings.Contains(all, user)
		}
		testkit.Await(t, "the record in the file", hasAll)
		rotate(how, n)
		testkit.Await(t, "the records to return after "+how, hasAll)
		testkit.Contains(t, n.Log(), "keep logrotate away")
		testkit.Await(t, "intact files", func() bool { return r.command("audit", "verify", filepath.Join(n.Dir, "audit")).Run() == nil })
	}

	rotate("copytruncate", c.Nodes...) // as with one configuration for all machines
	r.mark("afterwards")
	for _, n := range c.Nodes {
		testkit.Await(t, "a new record at "+n.Name, func() bool { return strings.Contains(r.records("--addr", n.Addr()), "afterwards") })
	}
}

// The node runs with the modes of a packaged unit, and the shipper with the manual's drop-in, below a temporary folder.
func TestAShipperReadsTheAuditFilesAndNothingElse(t *testing.T) {
	testkit.Program(t, "setpriv")
	t.Parallel()
	if !inOwnNetwork(t) { // for the usual ports
		return
	}
	const service, shipper, group = 65532, 65533, 65531
	page := testkit.ReadPage(t, "docs/operating/audit-shipping.md")
	setting := strings.Replace(page.Code(t, "Read the files", "yaml")[0], "keyquorum-audit", strconv.Itoa(group), 1)
	bind := regexp.MustCompile(`BindReadOnlyPaths=(.+):(.+)`).FindStringSubmatch(page.Code(t, "Read the files", "ini")[0])
	single := regexp.MustCompile("`keyquorum-single`, the folder is `(.+?)`").FindStringSubmatch(page.Prose)[1]
	for unit, source := range map[string]string{"keyquorum": bind[1], "keyquorum-single": single} {
		t.Run(unit, func(t *testing.T) {
			r, root := auditRig{T: t}, t.TempDir()
			text, err := os.ReadFile(testkit.Root("deploy", "packages", unit+".service"))
			r.must(err)
			value := func(key string) string {
				return string(regexp.MustCompile(`(?m)^` + key + `=(.+)`).FindSubmatch(text)[1])
			}
			state, keyquorum := root+"/var/lib/"+value("StateDirectory"), root+"/keyquorum"
			r.must(os.Chmod(filepath.Dir(root), 0o755))
			run(t, "install", testkit.Binary(t), keyquorum)
			run(t, "install", "-d", root, root+bind[2])
			run(t, "install", "-d", "-o", strconv.Itoa(service), "-g", strconv.Itoa(service), "-m", value("StateDirectoryMode"), state)
			config, connection, args := state+"/n1/serve.yaml", "--config="+state+"/operator/client.yaml", []string{"start", state}
			if unit == "keyquorum" {
				config, connection = root+"/serve.yaml", "--addr=127.0.0.1:7400"
				args = []string{"serve", "--insecure", "--config", config, "--data-dir", state, "--keyring", root + "/keyring"}
				run(t, keyquorum, "keyring", "init", root+"/keyring")
				r.must(os.Chown(root+"/keyring", service, service))
				run(t, "install", "-m", "644", os.DevNull, config)
			}
			asService := func(groups []uint32, args ...string) *exec.Cmd {
				cmd := process.Command("/bin/sh", append([]string{"-c", "umask " + value("UMask") + `; exec "$@"`, "sh", keyquorum}, args...)...)
				cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: service, Gid: service, Groups: groups}}
				return cmd
			}
			start := func(groups ...uint32) *process.Process { return process.Start(t, asService(groups, args...)) }
			succeed := func(args ...string) {
				testkit.Await(t, args[0], func() bool { return asService(nil, append(args, connection)...).Run() == nil })
			}
			ship := func(groups, script string) (string, error) {
				out, err := exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-c", fmt.Sprintf(
					`mount --bind -o ro "$1" "$2" && cd "$2" && exec setpriv --reuid %d --regid %[1]d --groups %s sh -c "$3"`, shipper, groups,
				), "sh", root+source, root+bind[2], script).CombinedOutput()
				return string(out), err
			}

			node := start()
			if unit == "keyquorum" {
				succeed("init")
			}
			succeed("revoke", "before")
			node.Terminate()
			old, err := os.ReadFile(config)
			r.must(err)
			r.must(os.WriteFile(config, append(old, setting...), 0o600))
			if node = start(); node.Wait() == 0 || !strings.Contains(node.Log.String(), "add the node's user to the group") {
				t.Errorf("outside the group:\n%s", node.Log.String())
			}
			start(group)
			reads := func(user string) {
				testkit.Await(t, "the shipper to read of "+user, func() bool {
					out, err := ship(strconv.Itoa(group), "cat *.jsonl")
					return err == nil && strings.Contains(out, strconv.Quote(user))
				})
			}
			succeed("audit")
			reads("before")
			run(t, "find", root+source, "-name", "*.jsonl", "-delete") // so that the node starts a new file
			succeed("revoke", "afterwards")
			reads("afterwards")
			if out, err := ship(strconv.Itoa(shipper), "cat *.jsonl"); err == nil {
				t.Errorf("without the group, a user reads\n%s", out)
			}
			others := strings.Fields(run(t, "find", state, "-type", "f", "!", "-name", "*.jsonl", "!", "-name", "*.crt", "!", "-name", ".gitignore"))
			script := "for file in " + strings.Join(others, " ") + `; do if test -r "$file"; then echo "$file"; fi; done`
			if out, err := ship(strconv.Itoa(group), script); err != nil || out != "" {
				t.Errorf("the shipper can also read %s (%v)", out, err)
			}
		})
	}
}
