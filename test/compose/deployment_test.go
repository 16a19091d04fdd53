//go:build linux

package compose

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/image"
)

const (
	// project separates the containers of this test from all others.
	project = "keyquorum-test"
	// timeout limits each command, and each wait for a condition.
	timeout = 60 * time.Second
)

var (
	nodes = []string{"node1", "node2", "node3"}
	// servers are the services that keep running.
	servers = append([]string{"gateway"}, nodes...)
	once    = []string{"setup", "founder"}
)

func TestMain(m *testing.M) { os.Exit(testkit.RealTime(m)) }

// interrupted ends commands in progress, so that an interrupted test still cleans up.
var interrupted, _ = signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)

// deployment is docker-compose.yml, started with the name of project. Its methods fail the test if docker fails.
type deployment struct {
	*testing.T
	image, keyquorum, file string
	compose                []string
	env                    []string
	// addresses are the addresses at which this machine reaches the nodes.
	addresses map[string]string
	// operator has the command-line flags with the operator's credentials.
	operator []string
	// issued has all tokens issued so far.
	issued []string
	began  time.Time
	// last is the result of the last command.
	last result
}

// deploy removes the remains of a killed run, and makes sure that this run leaves none.
func deploy(t *testing.T) *deployment {
	d := &deployment{T: t, image: image.Build(t, project), addresses: map[string]string{}, began: time.Now()}
	d.env = append(os.Environ(), "KEYQUORUM_IMAGE="+d.image)
	d.file, d.keyquorum = testkit.Root("docker-compose.yml"), testkit.Binary(t)
	d.compose = append(composeCommand(t), "-p", project, "-f", d.file)
	for i, node := range nodes {
		d.addresses[node] = e2e.FreeAddress("127.0.0.1")
		_, port, _ := strings.Cut(d.addresses[node], ":")
		d.env = append(d.env, fmt.Sprintf("NODE%d_PORT=%s", i+1, port))
	}
	d.clean()
	t.Cleanup(func() { d.clean("--rmi", "all") })
	t.Cleanup(d.explain)
	return d
}

// composeCommand returns docker compose, or the older docker-compose.
func composeCommand(t *testing.T) []string {
	if exec.CommandContext(t.Context(), "docker", "compose", "version").Run() == nil {
		return []string{"docker", "compose"}
	}
	return []string{testkit.Program(t, "docker-compose")}
}

// clean removes everything with the project's name, also after an interrupt.
func (d *deployment) clean(more ...string) {
	command := slices.Concat(d.compose, []string{"down", "--volumes", "--remove-orphans"}, more)
	r := d.run(context.WithoutCancel(interrupted), "", command...)
	if r.code != 0 {
		d.Errorf("cleaning up exits %d: %s", r.code, r.errors)
	}
}

// explain prints the containers' output if the test has failed.
func (d *deployment) explain() {
	if !d.Failed() {
		return
	}
	for _, what := range [][]string{{"ps"}, {"logs", "--no-color"}} {
		r := d.run(context.WithoutCancel(interrupted), "", slices.Concat(d.compose, what)...)
		d.Logf("%s\n%s%s", what[0], r.out, r.errors)
	}
}

// step prints the next step, with the time.
func (d *deployment) step(what string) {
	d.Logf("%5.1f s  %s", time.Since(d.began).Seconds(), what)
}

// result is the result of a command.
type result struct {
	code        int
	out, errors string
}

// run runs a command, and waits for its end, for at most timeout.
func (d *deployment) run(ctx context.Context, stdin string, command ...string) result {
	d.Helper()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var out, errors bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = d.env, strings.NewReader(stdin), &out, &errors
	err := cmd.Run()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		d.Fatalf("%s: %v, %v", strings.Join(command, " "), err, context.Cause(ctx))
	}
	d.last = result{cmd.ProcessState.ExitCode(), out.String(), errors.String()}
	return d.last
}

// must runs a command that must exit with 0, and returns its output.
func (d *deployment) must(command ...string) string {
	d.Helper()
	r := d.run(interrupted, "", command...)
	if r.code != 0 {
		d.Fatalf("%s exits %d: %s", strings.Join(command, " "), r.code, r.errors)
	}
	return r.out
}

func (d *deployment) docker(args ...string) string {
	d.Helper()
	return d.must(append([]string{"docker"}, args...)...)
}

func (d *deployment) composed(args ...string) string {
	d.Helper()
	return d.must(slices.Concat(d.compose, args)...)
}

// await waits for a condition.
func (d *deployment) await(what string, ok func() bool) {
	d.Helper()
	if !testkit.Poll(100*time.Millisecond, timeout, ok) {
		d.Fatalf("not within %v: %s; the last command exits %d: %s", timeout, what, d.last.code, d.last.errors)
	}
}

// container is a container as described by docker.
type container struct {
	ID    string `json:"Id"`
	State struct {
		Status, StartedAt string
		ExitCode, Pid     int
		Health            struct{ Status string }
	}
	Config     struct{ User string }
	HostConfig struct {
		ReadonlyRootfs, Privileged bool
		CapAdd, CapDrop            []string
		SecurityOpt                []string
	}
	Mounts []struct {
		Destination string
		RW          bool
	}
	NetworkSettings struct {
		Networks map[string]struct{ IPAddress string }
		Ports    map[string][]struct {
			HostIP string `json:"HostIp"`
		}
	}
}

// container returns the only container of a service, whether or not it runs.
func (d *deployment) container(service string) container {
	d.Helper()
	ids := strings.Fields(d.docker("ps", "--all", "--quiet", "--no-trunc",
		"--filter", "label=com.docker.compose.project="+project, "--filter", "label=com.docker.compose.service="+service))
	if len(ids) != 1 {
		d.Fatalf("%s has the containers %q, want one", service, ids)
	}
	return d.inspect(ids[0])
}

func (d *deployment) inspect(id string) container {
	d.Helper()
	var found []container
	if err := json.Unmarshal([]byte(d.docker("inspect", id)), &found); err != nil {
		d.Fatal(err)
	}
	return found[0]
}

// takeOperator copies an operator's certificate from its volume.
func (d *deployment) takeOperator() {
	d.Helper()
	dir := d.TempDir()
	d.docker("cp", d.container("setup").ID+":/setup/operator/.", dir)
	for flag, name := range map[string]string{"--tls-ca": "ca.crt", "--tls-cert": "tls.crt", "--tls-key": "tls.key"} {
		path := filepath.Join(dir, name)
		if err := os.Chown(path, os.Getuid(), os.Getgid()); err != nil {
			d.Fatal(err)
		}
		d.operator = append(d.operator, flag, path)
	}
}

// awaitHealthy waits until docker reports the servers as healthy, and the one-shot services have ended.
func (d *deployment) awaitHealthy() {
	d.Helper()
	for _, server := range servers {
		d.await(server+" healthy", func() bool { return d.container(server).State.Health.Status == "healthy" })
	}
	for _, service := range once {
		d.await(service+" done", func() bool { return d.container(service).State.Status == "exited" })
		if code := d.container(service).State.ExitCode; code != 0 {
			d.Fatalf("%s exits %d", service, code)
		}
	}
}
