package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// workloadSite is an installation for testing the workloads status check. Its pods are in the namespace default.
type workloadSite struct {
	*testing.T
	kube    *Kube
	servers []*Server
}

const shortTTL = 30 * time.Second

func startWorkloadSite(t *testing.T, replicas int) *workloadSite {
	w := &workloadSite{T: t, kube: StartKube(t)}
	cluster := w.kube.Cluster(w.kube.AdminKubeconfig)
	cluster.NodeAgents = []string{"default/agent", "default/ztunnel"}
	cluster.MaxRenewalAge = "1s"
	key := filepath.Join(SocketDir(t), "key")
	for i := range replicas {
		s := writeServer(t, serverYAML{
			Clusters: []clusterYAML{cluster}, IssuanceLog: "log",
			Profile: map[string]string{"defaultTTL": shortTTL.String()},
			State: map[string]any{
				"kubernetes": map[string]any{"namespace": "default", "kubeconfig": w.kube.AdminKubeconfig},
				"sealingKey": key, "replica": fmt.Sprint("chancery-", i),
			},
		})
		if i == 0 {
			MustRun(t, "authority", "init", "-c", s.Config)
		}
		w.servers = append(w.servers, s)
		s.Roots = w.servers[0].Roots
		s.Start(t)
		s.WaitReady(t)
	}
	return w
}

const (
	sidecarMark = `{"sidecar.istio.io/status": "{}"}`
	gatewayMark = `{"sidecar.istio.io/status": "{}", "inject.istio.io/templates": "gateway"}`
	ambientMark = `{"ambient.istio.io/redirection": "enabled"}`
)

// pod runs a pod with a service account of its name. annotations is a JSON object, or empty.
func (w *workloadSite) pod(name, node, annotations string) Pod {
	p := w.kube.RunPod(w, "default", name, name, node)
	if annotations != "" {
		w.patch(p, `{"annotations": `+annotations+`}`)
	}
	return p
}

func (w *workloadSite) patch(p Pod, metadata string) {
	pkitest.Must(w.kube.Client.CoreV1().Pods(p.Namespace).Patch(w.Context(), p.Name, types.MergePatchType,
		[]byte(`{"metadata": `+metadata+`}`), metav1.PatchOptions{}))
}

func (w *workloadSite) token(p Pod) string { return w.kube.BoundToken(w, p, time.Hour, audience) }

// sidecarAgent runs a pod with an agent of its own, which asks the given servers or else all.
func (w *workloadSite) sidecarAgent(name string, servers ...string) (Pod, *Agent) {
	p := w.pod(name, "n2", "")
	if servers == nil {
		servers = collect.Map(w.servers, func(s *Server) string { return s.Listen })
	}
	a := StartAgent(w, w.servers[0], AgentConfig{Pod: p, Token: w.token(p), TTL: shortTTL, Servers: servers})
	a.WaitSVID(w)
	return p, a
}

// watch runs `svid watch --write`, and waits for the first files.
func (w *workloadSite) watch(socket string, more ...string) *Process {
	dir := SocketDir(w)
	args := []string{"svid", "watch", "--socket", socket, "--write", "tls"}
	p := StartChancery(w, "writer", dir, append(args, more...)...)
	p.WaitFor(w, waitTimeout, "writes its files", func() error {
		_, err := os.Stat(filepath.Join(dir, "tls/svid.pem"))
		return err
	})
	return p
}

// renew keeps requesting certificates from each replica in turn, as a proxy without an agent may. It pauses while the
// returned flag is set.
func (w *workloadSite) renew(ask Ask) (stopped *atomic.Bool) {
	stopped = new(atomic.Bool)
	ask.FailFast = true
	var conns []*grpc.ClientConn
	for _, s := range w.servers {
		conns = append(conns, s.Dial(w))
	}
	pkitest.Must(ask.Create(w.Context(), conns[0]))
	go func() {
		for i := 1; clock.Sleep(w.Context(), shortTTL/6); i++ {
			if !stopped.Load() {
				_, _ = ask.Create(w.Context(), conns[i%len(conns)]) // a replica may be down
			}
		}
	}()
	return stopped
}

// csiNode is a node agent and its CSI driver. They share a mount namespace, in which the driver is in the agent's pod.
// Its memory limit is in the file memory.max of dir.
type csiNode struct {
	site          *workloadSite
	dir           string
	namespace     *Process
	agent, driver *Process
}

func (w *workloadSite) startNode(name string) *csiNode {
	if out, err := exec.CommandContext(w.Context(), "unshare", "--mount", "true").CombinedOutput(); err != nil {
		testenv.Missing(w, "cannot create a mount namespace: %v: %s", err, out)
	}
	n := &csiNode{site: w, dir: SocketDir(w)}
	own := w.pod("agent", name, "")
	WriteToken(w, filepath.Join(n.dir, "token"), w.token(own))
	writeFile(w, filepath.Join(n.dir, "cgroup"), "0::/kubepods/pod"+own.UID+"/csi\n", 0o600)
	writeFile(w, filepath.Join(n.dir, "mountinfo"), "1 1 0:1 / "+n.dir+" rw - cgroup2 cgroup2 rw\n", 0o600)
	servers := collect.Map(w.servers[:min(2, len(w.servers))], func(s *Server) string { return s.Listen })
	writeFile(w, filepath.Join(n.dir, "agent.yaml"), fmt.Sprintf(`{servers: %s, serverRoots: %q, trustDomain: %s,
  tokenFile: token, socket: run/agent.sock, metrics: "127.0.0.1:0", node: {stateDir: state},
  cache: {keyFile: cache.key}}`,
		pkitest.Must(json.Marshal(servers)), w.servers[0].Roots, trustDomain), 0o600)
	for _, dir := range []string{"run", "kubelet/plugins_registry"} {
		pkitest.Must(0, os.MkdirAll(filepath.Join(n.dir, dir), 0o755))
	}
	n.namespace = StartProcess(w, ProcessConfig{
		Name: "mounts", Path: "unshare", Args: []string{"--mount", "sh", "-c", "echo entered; exec sleep infinity"},
	})
	n.namespace.WaitLog(w, waitTimeout, "entered")
	n.startAgent()
	n.startDriver()
	return n
}

func (n *csiNode) start(name, script string) *Process {
	return StartProcess(n.site, ProcessConfig{Name: name, Path: "nsenter", Args: []string{
		"--mount", "--target", fmt.Sprint(n.namespace.PID()), "sh", "-c", `cd "$1" && ` + script,
		ChanceryBinary(n.site), n.dir,
	}})
}

func (n *csiNode) startAgent() { n.agent = n.start("node-agent", `exec "$0" agent -c agent.yaml`) }

func (n *csiNode) startDriver() {
	n.driver = n.start("driver", `mount --bind cgroup /proc/$$/cgroup && mount --bind mountinfo /proc/$$/mountinfo &&
		exec "$0" csi --node n1 --socket-dir "$1/run" --kubelet-dir "$1/kubelet"`)
}

// volume returns the path of a pod's volume in the node's mount namespace.
func (n *csiNode) volume(p Pod) string {
	return filepath.Join(n.dir, "kubelet/pods", p.UID, "volumes/kubernetes.io~csi/tls/mount")
}

// kubelet makes a call to the driver until it succeeds.
func (n *csiNode) kubelet(what string, call func(csi.NodeClient) error) {
	conn := pkitest.Must(grpc.NewClient("unix:"+filepath.Join(n.dir, "kubelet/plugins_registry/csi.chancery.dev.sock"),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	Eventually(n.site, waitTimeout, what, func() error { return call(csi.NewNodeClient(conn)) })
}

// publish does what the kubelet does for a pod's volume with `files: pem`.
func (n *csiNode) publish(p Pod) { n.publishWith(p, map[string]string{"files": "pem"}) }

func (n *csiNode) publishWith(p Pod, attributes map[string]string) {
	n.kubelet("the volume is published", func(driver csi.NodeClient) error {
		_, err := driver.NodePublishVolume(n.site.Context(), &csi.NodePublishVolumeRequest{
			TargetPath: n.volume(p), Readonly: true, VolumeContext: attributes,
			VolumeCapability: &csi.VolumeCapability{
				AccessType: &csi.VolumeCapability_Mount{Mount: new(csi.VolumeCapability_MountVolume)},
			},
		})
		return err
	})
}

// check returns the result of the check of workloads alone: its counts, and its findings in one text.
func (w *workloadSite) check() (status.Workloads, string) {
	out, _, _ := Run(w, "", "status", "-o", "json", "-c", w.servers[0].Config) // other findings may fail it
	var r status.Report
	if json.Unmarshal([]byte(out), &r) != nil || r.Installation == nil {
		return status.Workloads{}, out
	}
	var findings strings.Builder
	for _, f := range r.Findings {
		if f.ID == "workload.stale" || f.ID == "agent.undelivered" {
			fmt.Fprintln(&findings, f.Severity, f.ID, f.Subject, f.Problem)
		}
	}
	return *r.Installation.Workloads, findings.String()
}

// await waits for counts, and for findings with some texts. Without texts, there must be none. A negative count of
// unobserved workloads matches any.
func (w *workloadSite) await(when string, want status.Workloads, texts ...string) {
	w.Helper()
	Eventually(w, waitTimeout+3*shortTTL, when, func() error {
		got, findings := w.check()
		if want.Unobserved < 0 {
			got.Unobserved = want.Unobserved
		}
		lacks := func(text string) bool { return !strings.Contains(findings, text) }
		if got != want || slices.ContainsFunc(texts, lacks) || (len(texts) == 0 && findings != "") {
			time.Sleep(time.Second)
			return fmt.Errorf("got %#v, want %#v and %q:\n%s", got, want, texts, findings)
		}
		return nil
	})
}

// delivery returns the problems that `chancery why` reports from the workloads check.
func (w *workloadSite) delivery(subject string) (problems string) {
	out, _, _ := Run(w, "", "why", subject, "-o", "json", "-c", w.servers[0].Config)
	var r why.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		w.Fatalf("why %s: %v: %s", subject, err, out)
	}
	for _, c := range r.Checks {
		if c.Name == "delivery" && c.Status == why.Problem {
			problems += c.Text + "\n"
		}
	}
	return problems
}
