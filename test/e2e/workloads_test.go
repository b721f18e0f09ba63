package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// fault breaks the delivery to one workload. says is part of what `why` then reports for its subject.
type fault struct {
	subject, says string
	begin, repair func()
}

// The test reads only the counts and findings of the check of workloads, so no other finding can make it pass.
func TestWorkloadsAreJudgedWhateverTheCause(t *testing.T) {
	t.Parallel()
	w := startWorkloadSite(t, 3)
	node := w.startNode("n1")
	faults, restartAgents := w.startVictims(node)
	const healthy = 2 // the bystanders that go on renewing
	stopBystanders := w.startBystanders(node)
	w.await("every workload is current", status.Workloads{
		Current: len(faults) + healthy + bystanders, Unobserved: -1, Complete: true,
	})

	stopBystanders()
	for _, f := range faults {
		f.begin()
	}
	broken := status.Workloads{Current: healthy, Invalid: len(faults), Complete: true}
	texts := []string{"critical workload.stale 5 workloads", "critical agent.undelivered 4 workloads", "restart"}
	w.await("only the victims are reported", broken, texts...)
	for _, f := range faults {
		if got := w.delivery(f.subject); !strings.Contains(got, f.says) {
			t.Errorf("why %s lacks %q: %s", f.subject, f.says, got)
		}
	}
	for _, s := range w.servers {
		Eventually(t, waitTimeout, "each replica's metric has the same result", func() error {
			got := s.Metric(t, "chancery_server_workloads")
			if !slices.Contains(got, fmt.Sprintf(`chancery_server_workloads{state="invalid"} %d`, len(faults))) {
				return fmt.Errorf("%q", got)
			}
			return nil
		})
	}

	// Only the connected agents can be judged while a replica is silent.
	w.servers[2].Kill()
	Eventually(t, waitTimeout, "the others are unknown", func() error {
		if got, findings := w.check(); got.Complete || got.Unknown < 3 || got.Invalid > len(faults)-4 {
			return fmt.Errorf("%#v: %s", got, findings)
		}
		return nil
	})
	w.servers[2].Start(t)
	w.servers[1].Kill()
	w.servers[1].Start(t)
	pkitest.Must(0, w.servers[0].Stop(t, waitTimeout))
	w.servers[0].Start(t)
	restartAgents()
	w.await("the findings outlast the restarts", broken, texts...)

	for _, f := range faults {
		f.repair()
	}
	// The volume of the pod that is still starting is renewed again too.
	w.await("the repairs end them", status.Workloads{Current: len(faults) + healthy + 1, Complete: true})
}

// startVictims starts a workload for each fault. The function restarts some of their agents.
func (w *workloadSite) startVictims(node *csiNode) (all []fault, restartAgents func()) {
	s := w.servers[0]
	freeze := func(subject, says string, p func() *Process) {
		signal := func(sig syscall.Signal) func() { return func() { pkitest.Must(0, p().Signal(sig)) } }
		all = append(all, fault{subject, says, signal(syscall.SIGSTOP), signal(syscall.SIGCONT)})
	}
	block := func(subject, says string, r *relay) {
		all = append(all, fault{subject, says, func() { r.to("") }, func() { r.to(s.Listen) }})
	}

	node.publish(w.pod("volume", "n1", ""))
	all = append(all, fault{"default/volume", "volume tls is missing or has expired (the CSI driver is not connected)",
		func() { node.driver.Kill() }, node.startDriver})

	p, proxied := w.sidecarAgent("frozen-proxy")
	envoy := StartServerEnvoy(w, EnvoyConfig{
		Name: "envoy", SDSSocket: proxied.Socket, PeerURI: p.SPIFFEID(trustDomain), Upstream: "127.0.0.1:1",
	})
	envoy.WaitReady(w)
	freeze("default/frozen-proxy", "restart pod default/frozen-proxy", func() *Process { return envoy.Process })

	_, frozen := w.sidecarAgent("frozen-agent")
	w.watch(frozen.Socket)
	freeze("default/frozen-agent", "pod default/frozen-agent expired", func() *Process { return frozen.Process })

	network := startRelay(w, s.Listen)
	_, cutOff := w.sidecarAgent("cut-off", network.addr)
	w.watch(cutOff.Socket)
	block("default/cut-off", "its agent is connected to no replica", network)

	p, stale := w.sidecarAgent("stale-token")
	w.watch(stale.Socket)
	token := w.token(p)
	all = append(all, fault{"default/stale-token", "the SVID of pod default/stale-token",
		func() { WriteToken(w, stale.TokenFile, token[:len(token)-8]+"AAAAAAAA") },
		func() { WriteToken(w, stale.TokenFile, token) }})

	_, reloading := w.sidecarAgent("failing-reload")
	flag := filepath.Join(SocketDir(w), "broken")
	w.watch(reloading.Socket, "--", "test", "!", "-e", flag)
	all = append(all, fault{"default/failing-reload", "it has not accepted what it was sent",
		func() { writeFile(w, flag, "", 0o600) }, func() { pkitest.Must(0, os.Remove(flag)) }})

	machine := joinMachineAgent(w.T, s, "vm1")
	writer := w.watch(machine.socket)
	freeze("vm1", "on machine vm1", func() *Process { return writer })

	p = w.pod("sidecar", "n2", sidecarMark)
	network = startRelay(w, s.Listen)
	StartPilotAgent(w, PilotAgentConfig{
		Pod: p, Token: w.token(p), CAAddr: network.addr, CARootFile: s.Roots, SecretTTL: shortTTL,
		Server: &EnvoyConfig{PeerURI: p.SPIFFEID(trustDomain), Upstream: "127.0.0.1:1"},
	}).Envoy.WaitReady(w)
	block("default/sidecar", "restart pod default/sidecar", network)

	ambient := w.pod("ambient", "n2", ambientMark)
	stopped := w.renew(Ask{Token: w.token(w.pod("ztunnel", "n2", "")), Identity: ambient.SPIFFEID(trustDomain)})
	all = append(all, fault{"default/ambient", "restart the ztunnel pod on node n2",
		func() { stopped.Store(true) }, func() { stopped.Store(false) }})

	return all, func() {
		node.agent.Kill()
		node.startAgent()
		machine.Kill()
		machine.start(w.T)
		for _, a := range []*Agent{proxied, stale, reloading} {
			pkitest.Must(0, a.Stop(w, waitTimeout))
			a.Start(w)
		}
	}
}

// bystanders is the number of workloads that startBystanders starts, and later stops renewing.
const bystanders = 8

// startBystanders starts what must never be a finding. The function ends the renewals of all but two.
func (w *workloadSite) startBystanders(node *csiNode) (stop func()) {
	var steps []func()
	s := w.servers[0]
	sidecar := func(name, node string, then func(Pod)) {
		p := w.pod(name, node, sidecarMark)
		stopped := w.renew(Ask{Token: w.token(p)})
		steps = append(steps, func() { stopped.Store(true); then(p) })
	}
	sidecar("finished", "n2", func(p Pod) { w.kube.SetPodPhase(w, p, corev1.PodSucceeded) })
	sidecar("terminating", "n2", func(p Pod) {
		slowly := metav1.NewDeleteOptions(3600)
		pkitest.Must(0, w.kube.Client.CoreV1().Pods(p.Namespace).Delete(w.Context(), p.Name, *slowly))
	})
	sidecar("revoked", "n2", func(p Pod) { MustRun(w, "revoke", p.SPIFFEID(trustDomain), "-c", s.Config) })
	sidecar("shut-down", "n3", func(p Pod) {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: p.Node}}
		n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute}}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
		pkitest.Must(w.kube.Client.CoreV1().Nodes().Create(w.Context(), n, metav1.CreateOptions{}))
	})

	starting := w.pod("starting", "n1", "")
	w.kube.SetPodPhase(w, starting, corev1.PodPending)
	node.publish(starting)

	_, a := w.sidecarAgent("stopped-watch")
	MustRun(w, "svid", "fetch", "--socket", a.Socket, "--write", filepath.Join(SocketDir(w), "once"))
	writer := w.watch(a.Socket)
	steps = append(steps, func() { pkitest.Must(0, writer.Stop(w, waitTimeout)) })

	p, revoked := w.sidecarAgent("revoked-agent")
	w.watch(revoked.Socket)
	steps = append(steps, func() { MustRun(w, "revoke", p.SPIFFEID(trustDomain), "-c", s.Config) })

	w.watch(joinMachineAgent(w.T, s, "evicted").socket)
	steps = append(steps, func() { MustRun(w, "machine", "evict", "evicted", "-c", s.Config) })

	w.pod("other-ca", "n2", sidecarMark)
	for name, mark := range map[string]string{"gateway": gatewayMark, "called-once": ""} {
		pkitest.Must(Ask{Token: w.token(w.pod(name, "n2", mark))}.Create(w.Context(), s.Dial(w)))
	}
	w.renew(Ask{Token: w.token(w.pod("moving", "n2", sidecarMark))})
	_, slow := w.sidecarAgent("slow-reload")
	w.watch(slow.Socket, "--reload-timeout", "2m", "--", "sleep", "40")
	return func() {
		for _, step := range steps {
			step()
		}
	}
}

func TestAProxyUnderAStolenRootIsCriticalUntilItRenews(t *testing.T) {
	t.Parallel()
	w := startWorkloadSite(t, 1)
	s := w.servers[0]
	ambient := w.pod("ambient", "n1", ambientMark)
	ask := Ask{Token: w.token(w.pod("ztunnel", "n1", "")), Identity: ambient.SPIFFEID(trustDomain), Seconds: 3600}
	pkitest.Must(ask.Create(t.Context(), s.Dial(t)))
	current := status.Workloads{Current: 1, Complete: true}
	w.await("the pod is current", current)

	MustRun(t, "rotate", "start", "--root", "--reason", "compromised", "--deadline", "5s", "-c", s.Config)
	invalid := status.Workloads{Invalid: 1, Complete: true}
	w.await("its key is tainted", invalid, "critical workload.stale 1 workload")
	s.awaitPhase(t, "done")
	s.Kill()
	s.Start(t)
	w.await("its root is removed", invalid,
		"the SVID of pod default/ambient is under a removed root", "restart the ztunnel pod on node n1")

	pkitest.Must(ask.Create(t.Context(), s.Dial(t)))
	w.await("it has renewed", current)
}
