package helm

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	core "k8s.io/api/core/v1"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// stepTimeout limits each command, and each wait for a condition.
const stepTimeout = 3 * time.Minute

// kubelet runs pods as docker containers, on a network of their own.
type kubelet struct {
	*testing.T
	*storage

	network string
	// lastIP is that of the newest pod. As in Kubernetes, a pod that is replaced gets another.
	lastIP netip.Addr
}

// pod is a pod that was started.
type pod struct {
	container core.Container
	spec      core.PodSpec
	id, host  string
	ip        netip.Addr
}

func newKubelet(t *testing.T) *kubelet {
	t.Helper()
	k := &kubelet{T: t, storage: newStorage(t), network: "keyquorum-helm-" + strings.ToLower(rand.Text()[:8])}
	// Docker finds a free subnet, but lets us choose addresses only in one that we have named.
	k.docker("network", "create", "--internal", k.network)
	subnet := k.docker("network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", k.network)
	k.docker("network", "rm", k.network)
	k.docker("network", "create", "--internal", "--subnet", subnet, k.network)
	k.lastIP = netip.MustParsePrefix(subnet).Addr().Next()
	t.Cleanup(func() {
		left := k.docker("ps", "--all", "--format", "{{.Names}}", "--filter", "name="+k.network)
		for id := range strings.FieldsSeq(left) {
			if t.Failed() {
				t.Logf("%s:\n%s", id, k.docker("logs", "--tail", "25", id))
			}
			k.docker("rm", "--force", "--volumes", id)
		}
		k.docker("network", "rm", k.network)
	})
	return k
}

func (k *kubelet) docker(args ...string) string {
	k.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "docker", args...).CombinedOutput()
	if err != nil {
		k.Fatalf("docker %s: %v: %s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// start starts a pod. If it has a domain, other pods find it there.
func (k *kubelet) start(name, domain string, spec core.PodSpec) *pod {
	k.Helper()
	k.lastIP = k.lastIP.Next()
	p := &pod{container: spec.Containers[0], spec: spec, ip: k.lastIP}
	p.id = fmt.Sprintf("%s-%s-%d", k.network, name, p.ip.As4()[3])
	args := []string{"run", "--detach", "--name", p.id, "--network", k.network, "--ip", p.ip.String()}
	args = append(args, "--dns", "127.0.0.1") // so that no query for an unknown name leaves the network
	if args = append(args, "--hostname", name); domain != "" {
		p.host = name + "." + domain
		args = append(args, "--domainname", domain, "--network-alias", p.host)
	}
	args = append(args, confinement(spec)...)
	for _, mount := range p.container.VolumeMounts {
		option := "type=bind,src=" + k.volume(spec, mount.Name) + ",dst=" + mount.MountPath
		args = append(args, "--mount", fmt.Sprintf("%s,readonly=%t", option, mount.ReadOnly))
	}
	var references []string
	for _, v := range p.container.Env {
		if v.ValueFrom != nil {
			v.Value = map[string]string{"metadata.name": name}[v.ValueFrom.FieldRef.FieldPath]
		}
		args, references = append(args, "--env", v.Name+"="+v.Value), append(references, "$("+v.Name+")", v.Value)
	}
	args = append(args, "--pull", "never", p.container.Image)
	for _, arg := range p.container.Args {
		args = append(args, strings.NewReplacer(references...).Replace(arg))
	}
	k.docker(args...)
	return p
}

// confinement returns docker's flags for a pod's security context and memory limit.
func confinement(spec core.PodSpec) []string {
	outer, c := spec.SecurityContext, spec.Containers[0]
	args := []string{
		fmt.Sprintf("--user=%d:%d", *outer.RunAsUser, *outer.RunAsGroup),
		fmt.Sprint("--group-add=", *outer.FSGroup),
		fmt.Sprint("--read-only=", *c.SecurityContext.ReadOnlyRootFilesystem),
		fmt.Sprint("--security-opt=no-new-privileges:", !*c.SecurityContext.AllowPrivilegeEscalation),
		fmt.Sprint("--memory=", c.Resources.Limits.Memory().Value()),
	}
	for _, capability := range c.SecurityContext.Capabilities.Drop {
		args = append(args, "--cap-drop="+string(capability))
	}
	return args
}

// finish waits for a pod's end, checks whether it has succeeded, and returns its log.
func (k *kubelet) finish(p *pod, succeeds bool) string {
	k.Helper()
	code, log := k.docker("wait", p.id), k.docker("logs", p.id)
	if (code == "0") != succeeds {
		k.Fatalf("%s exits with %s: %s", p.id, code, log)
	}
	k.docker("rm", p.id)
	return log
}

// delete ends a pod, which must stop gracefully.
func (k *kubelet) delete(p *pod) {
	k.Helper()
	k.docker("stop", "-t", "120", p.id)
	k.finish(p, true)
}

// awaitReady waits until the probes of each pod succeed, at the pod's address.
func (k *kubelet) awaitReady(pods ...*pod) {
	k.Helper()
	for _, p := range pods {
		c := p.container
		for _, probe := range []*core.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
			k.await(p, probe.HTTPGet.Port.StrVal, probe.HTTPGet.Path, "")
		}
	}
}

// await repeats a request until its status is 200.
func (k *kubelet) await(p *pod, port, path, token string) {
	k.Helper()
	var status int
	var body string
	testkit.Poll(100*time.Millisecond, stepTimeout, func() bool {
		status, body = p.get(port, path, token)
		return status == http.StatusOK || status == 0 && k.docker("inspect", "--format", "{{.State.Running}}", p.id) != "true"
	})
	if status != http.StatusOK {
		k.Fatalf("%s%s: %d %s", p.id, path, status, body)
	}
}

// get sends a request to a named port. Without a response, it returns 0 and the error.
func (p *pod) get(port, path, token string) (status int, body string) {
	address := netip.AddrPortFrom(p.ip, uint16(portOf(p.container, port)))
	req, err := http.NewRequest(http.MethodGet, "http://"+address.String()+path, http.NoBody)
	if err != nil {
		return 0, err.Error()
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute} // without a proxy
	res, err := client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	text, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(text)
}

// portOf returns the number of a named port; 0 if there is none.
func portOf(c core.Container, name string) int32 {
	for _, port := range c.Ports {
		if port.Name == name {
			return port.ContainerPort
		}
	}
	return 0
}
