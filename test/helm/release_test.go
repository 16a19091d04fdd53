package helm

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/internal/image"
)

func TestMain(m *testing.M) { os.Exit(testkit.RealTime(m)) }

// release is an installation of the chart.
type release struct {
	*kubelet

	manifest manifest
	nodes    [3]*pod
	gateway  *pod
}

func (r *release) apply(m manifest) { r.manifest, r.configMaps = m, all[*core.ConfigMap](m) }

// startNode does what the StatefulSet's controller and the cluster's DNS do for one pod.
func (r *release) startNode(i int) {
	set := one[*apps.StatefulSet](r.T, r.manifest)
	if set.Spec.PodManagementPolicy != apps.ParallelPodManagement {
		r.Fatal("the other nodes would wait for the first, which is not ready without them")
	}
	name, spec, domain := fmt.Sprint(set.Name, "-", i), set.Spec.Template.Spec.DeepCopy(), ""
	for _, s := range all[*core.Service](r.manifest) {
		if s.Name == set.Spec.ServiceName && s.Spec.ClusterIP == core.ClusterIPNone && s.Spec.PublishNotReadyAddresses {
			domain = s.Name + "." + s.Namespace + ".svc.cluster.local"
		}
	}
	for _, claim := range set.Spec.VolumeClaimTemplates {
		source := &core.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name + "-" + name}
		spec.Volumes = append(spec.Volumes, core.Volume{
			Name: claim.Name, VolumeSource: core.VolumeSource{PersistentVolumeClaim: source},
		})
	}
	r.nodes[i] = r.start(name, domain, *spec)
}

func (r *release) startGateway() {
	r.gateway = r.start("gateway", "", one[*apps.Deployment](r.T, r.manifest).Spec.Template.Spec)
}

func (r *release) startFounder(more ...string) *pod {
	spec := one[*batch.Job](r.T, r.manifest).Spec.Template.Spec.DeepCopy()
	spec.Containers[0].Args = append(spec.Containers[0].Args, more...)
	return r.start("founder", "", *spec)
}

// operate runs the pod of "helm test", with another command if there is one. A busy machine causes elections, so it
// repeats a command that got no answer, and the pod's own status until that is healthy.
func (r *release) operate(args ...string) string {
	spec := one[*core.Pod](r.T, r.manifest).Spec.DeepCopy()
	if len(args) > 0 {
		spec.Containers[0].Args = args
	}
	var p *pod
	if !testkit.Poll(time.Second, stepTimeout, func() bool {
		p = r.start("operator", "", *spec)
		if code := r.docker("wait", p.id); code == "0" || code != "3" && len(args) > 0 {
			return true
		}
		r.Log(r.finish(p, false))
		return false
	}) {
		r.Fatalf("%s did not succeed within %s", spec.Containers[0].Args, stepTimeout)
	}
	return r.finish(p, true)
}

func (r *release) expect(got, want string) {
	r.Helper()
	if !strings.Contains(got, want) {
		r.Fatalf("got %q, want %q in it", got, want)
	}
}

func TestTheLifeOfARelease(t *testing.T) {
	repository, tag, _ := strings.Cut(image.Build(t, "keyquorum-helm:test"), ":")
	values := []string{fmt.Sprintf("image: {repository: %s, tag: %s}", repository, tag), options}
	r := &release{kubelet: newKubelet(t)}
	ca := createSecrets(t, r.secrets)

	t.Log("install")
	r.apply(mustRender(t, install, values...))
	founder := r.startFounder()
	for i := range r.nodes {
		r.startNode(i)
	}
	r.startGateway()
	founded := r.finish(founder, true)
	r.expect(founded, "Founded cluster")
	already := "in cluster " + regexp.MustCompile(`[0-9a-f-]{36}`).FindString(founded) + " already"
	r.awaitReady(append(r.nodes[:], r.gateway)...)
	token := regexp.MustCompile(`eyJ\S+`).FindString(r.operate("issue", "ada", "--ttl=1h"))
	r.checkGateway(token)
	for _, p := range append(r.nodes[:], r.gateway) {
		r.await(p, one[*serviceMonitor](t, r.manifest).Spec.Endpoints[0].Port, "/metrics", "")
	}

	t.Log("back up")
	r.finish(r.start("backup-1", "", one[*batch.CronJob](t, r.manifest).Spec.JobTemplate.Spec.Template.Spec), true)
	backup, err := os.ReadFile(filepath.Join(r.claims, "backups", "backup-1.backup"))
	must(t, err)
	r.expect(string(backup), "shop") // the founding's setting

	t.Log("found again")
	r.expect(r.finish(r.startFounder(), true), already)

	t.Log("upgrade, to certificates of cert-manager")
	r.apply(mustRender(t, upgrade, append(values, certManager, "nodes: {args: [--json]}")...))
	r.replaceCertificates(ca)
	r.roll(token)

	t.Log("reinstall, without the first node's volume")
	for _, p := range append(r.nodes[:], r.gateway) {
		r.delete(p)
	}
	must(t, os.Rename(filepath.Join(r.claims, "data-keyquorum-0"), filepath.Join(r.claims, "lost")))
	r.apply(mustRender(t, install, append(values, certManager)...))
	r.startNode(0)
	r.await(r.nodes[0], "probes", "/livez", "")
	r.expect(r.finish(r.startFounder("--wait=1s"), false), "nothing was founded")
	founder = r.startFounder()
	r.startNode(1)
	r.startNode(2)
	r.startGateway()
	r.expect(r.finish(founder, true), already)
	r.awaitReady(append(r.nodes[:], r.gateway)...)
	r.verifyAt(r.nodes[0], token)
	r.checkGateway(token)
}

func (r *release) checkGateway(token string) {
	r.await(r.gateway, "http", "/auth/private", token)
	for path, want := range map[string]int{"/auth/open": http.StatusOK, "/auth/private": http.StatusUnauthorized} {
		if status, body := r.gateway.get("http", path, ""); status != want {
			r.Fatalf("a guest at %s: %d %s", path, status, body)
		}
	}
}

func (r *release) verifyAt(node *pod, token string) {
	r.operate("verify", token, "--addr="+node.host+":7400", "--timeout=1m")
}

func (r *release) replaceCertificates(ca string) {
	old, err := filepath.Glob(filepath.Join(r.secrets, "*-tls"))
	must(r.T, err)
	for _, dir := range old {
		must(r.T, os.RemoveAll(dir))
	}
	for _, c := range all[*certificate](r.manifest) {
		issue(r.T, c, ca, r.secrets)
	}
}

// roll replaces the nodes as a StatefulSet does: from the last to the first, each once the one before is ready.
func (r *release) roll(token string) {
	for i, old := range slices.Backward(r.nodes[:]) {
		r.delete(old)
		r.verifyAt(r.nodes[(i+1)%len(r.nodes)], token)
		r.startNode(i)
		r.awaitReady(r.nodes[:]...)
		r.verifyAt(r.nodes[i], token)
		r.checkGateway(token)
	}
	r.awaitReady(r.nodes[:]...)
	r.expect(r.operate(), "healthy")
}
