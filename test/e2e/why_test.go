package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
)

// whySite is a server that watches a real API server, with the service account "agent" in nodeAgents.
type whySite struct {
	*Server
	kube       *Kube
	ns         string
	inspection adminv1.InspectionClient
}

func startWhySite(t *testing.T) *whySite {
	k := SharedKube(t)
	s := &whySite{kube: k, ns: k.Namespace(t, "why")}
	cluster := k.Cluster(k.ServerKubeconfig(t))
	cluster.NodeAgents = []string{s.ns + "/agent"}
	s.Server = NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, IssuanceLog: "log", Policy: map[string]any{"files": []string{t.TempDir()}},
	})
	s.Start(t)
	s.WaitReady(t)
	conn, err := client.Dial(t.Context(), filepath.Join(s.Dir, "admin.sock"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	s.inspection = adminv1.NewInspectionClient(conn)
	return s
}

// why waits until the command exits with the code, and prints all the texts.
func (s *whySite) why(t *testing.T, subject string, code int, texts ...string) {
	t.Helper()
	Eventually(t, waitTimeout, fmt.Sprintf("why %s exits with %d and prints %q", subject, code, texts), func() error {
		out, stderr, err := Run(t, "", "why", subject, "-c", s.Config)
		got := 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			got = exit.ExitCode()
		} else if err != nil {
			return err
		}
		if got != code || slices.ContainsFunc(texts, func(x string) bool { return !strings.Contains(out+stderr, x) }) {
			return fmt.Errorf("exit code %d\n%s%s", got, out, stderr)
		}
		t.Log(out + stderr)
		return nil
	})
}

// pod runs a pod with a service account and a node of its own name, and returns it with its NAMESPACE/NAME.
func (s *whySite) pod(t *testing.T, name string) (Pod, string) {
	return s.kube.RunPod(t, s.ns, name, name, s.ns+"-"+name), s.ns + "/" + name
}

func (s *whySite) token(t *testing.T, p Pod) string {
	return s.kube.BoundToken(t, p, time.Hour, audience)
}

func (s *whySite) sidecar(t *testing.T, p Pod) *Agent {
	a := StartAgent(t, s.Server, AgentConfig{Pod: p, Token: s.token(t, p), TTL: time.Hour, Labels: map[string]string{}})
	a.WaitHTTP(t, waitTimeout, "http://"+a.WaitAddresses(t, filepath.Join(a.dir, "addrs"))["metrics"]+"/readyz")
	return a
}

func (s *whySite) nodeAgent(t *testing.T, account, node string) *Process {
	dir := SocketDir(t)
	WriteToken(t, filepath.Join(dir, "token"), s.token(t, s.kube.RunPod(t, s.ns, account, account+"-1", node)))
	writeFile(t, filepath.Join(dir, "agent.yaml"), fmt.Sprintf(`{server: %q, serverRoots: %q, trustDomain: %s,
  tokenFile: token, socket: s/a.sock, metrics: "127.0.0.1:0", cache: {keyFile: cache.key}, node: {stateDir: state}}`,
		s.Listen, s.Roots, trustDomain), 0o600)
	return StartChancery(t, account, dir, "agent", "-c", "agent.yaml")
}

// lists checks that ListIdentities has a pod's certificate.
func (s *whySite) lists(t *testing.T, p Pod, via string) *adminv1.IdentityInUse {
	t.Helper()
	var found *adminv1.IdentityInUse
	Eventually(t, waitTimeout, "ListIdentities has "+p.Name, func() error {
		resp, err := s.inspection.ListIdentities(t.Context(), &adminv1.ListIdentitiesRequest{})
		for _, x := range resp.GetIdentities() {
			if x.Pod == s.ns+"/"+p.Name && x.SpiffeId == p.SPIFFEID(trustDomain) && x.Node == p.Node && x.Via == via &&
				len(x.Issuer) > 0 {
				found = x
				return nil
			}
		}
		return fmt.Errorf("%v, %w", resp, err)
	})
	return found
}

func TestWhy(t *testing.T) {
	t.Parallel()
	s := startWhySite(t)
	t.Run("cases", func(t *testing.T) {
		for name, test := range map[string]func(*testing.T){
			"pods": s.testPods, "node agent": s.testNodeAgent, "direct client": s.testDirectClient,
			"NACK": s.testNACK, "machine": s.testMachine, "crashing proxy": s.testCrashingProxy,
		} {
			t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
		}
	})
	t.Run("sidecar", s.testSidecar) // last, because it starts a rotation
}

func (s *whySite) testPods(t *testing.T) {
	s.why(t, s.ns+"/nobody", 1, "has no usable identity: there is no such pod")
	s.why(t, s.ns+"/../nobody", 1, "neither NAMESPACE/POD")
	s.why(t, s.ns+"/No?body", 1, "invalid pod name")
	s.kube.RunPod(t, s.ns, "waiting", "waiting", "")
	s.why(t, s.ns+"/waiting", 1, "not scheduled")
	job, name := s.pod(t, "job")
	s.kube.SetPodPhase(t, job, corev1.PodSucceeded)
	s.why(t, name, 1, "has terminated (phase Succeeded)")
}

func (s *whySite) testNodeAgent(t *testing.T) {
	pod, name := s.pod(t, "db")
	s.why(t, name, 1, "no node agent ("+s.ns+"/agent) runs on node "+pod.Node)
	s.nodeAgent(t, "other", pod.Node)
	s.why(t, name, 1, "is not in nodeAgents", "add "+s.ns+"/other to")
	agent := s.nodeAgent(t, "agent", pod.Node)
	s.why(t, name, 0, "Server and agent agree", "node agent "+s.ns+"/agent-1", "the last that the server issued")
	s.lists(t, pod, "agent")

	id := pod.SPIFFEID(trustDomain)
	MustRun(t, "revoke", id, "-c", s.Config)
	s.why(t, name, 1, "has no usable identity: "+id+" is revoked", "chancery restore "+id, "last renewal failed",
		"the server refused spiffe://"+trustDomain+"/ns/"+s.ns+"/sa/agent")
	refusals, err := s.inspection.ListRefusals(t.Context(), &adminv1.ListRefusalsRequest{})
	if !slices.ContainsFunc(refusals.GetRefusals(), func(r *adminv1.RecentRefusal) bool {
		return r.Pod == name && r.Requested == id && r.Reason == "IDENTITY_REVOKED"
	}) {
		t.Errorf("ListRefusals: %v, %v", refusals, err)
	}
	agent.Kill()
	s.why(t, s.ns+"/other-1", 1, "its node agent is not connected")
}

func (s *whySite) testDirectClient(t *testing.T) {
	pod, name := s.pod(t, "istio")
	leaf, err := Ask{Token: s.token(t, pod)}.Certificate(t.Context(), s.Dial(t))
	if err != nil {
		t.Fatal(err)
	}
	s.why(t, name, 2, "an Istio proxy does not report", fmt.Sprintf("%x", leaf.SerialNumber.Bytes()))
	s.lists(t, pod, "istio")
}

func (s *whySite) testNACK(t *testing.T) {
	pod, name := s.pod(t, "broken")
	StartServerEnvoy(t, EnvoyConfig{
		Name: "broken", SDSSocket: s.sidecar(t, pod).Socket, PeerURI: pod.SPIFFEID(trustDomain), Upstream: StartEcho(t),
		Default: `verify_certificate_hash: ["` + strings.Repeat("z", 64) + `"]`,
	})
	s.why(t, name, 1, "has the identity", "rejected ", "Invalid hex-encoded SHA-256")
}

func (s *whySite) testMachine(t *testing.T) {
	s.why(t, "vm", 1, "Machine vm has no usable identity: it is not enrolled")
	a := joinMachineAgent(t, s.Server, "vm")
	a.register(t, "/backup", fmt.Sprint("uid:", os.Getuid()))
	s.why(t, "vm", 0, "Server and agent agree", "the agent holds, for spiffe://"+trustDomain+"/machine/vm")
	MustRun(t, "svid", "fetch", "--socket", a.socket, "--id", "/backup") // only now does the agent request it
	s.why(t, "vm", 0, " agree", "the agent holds, for spiffe://"+trustDomain+"/backup")
}

func (s *whySite) testSidecar(t *testing.T) {
	pod, name := s.pod(t, "web")
	agent := s.sidecar(t, pod)
	envoy := StartServerEnvoy(t, EnvoyConfig{
		Name: "web", SDSSocket: agent.Socket, PeerURI: pod.SPIFFEID(trustDomain), Upstream: StartEcho(t),
		Extensions: PolicyExtensions,
	})
	first := fmt.Sprintf("%x", s.lists(t, pod, "agent").Serial)
	s.why(t, name, 0, "Server, agent and proxy agree", "has acknowledged SVID "+first, "server, agent and proxy have")
	var report why.Report
	out := MustRun(t, "why", name, "-c", s.Config, "--cluster", "Kubernetes", "-o", "json")
	if err := json.Unmarshal([]byte(out), &report); err != nil || report.Verdict != why.Healthy ||
		report.SPIFFEID != pod.SPIFFEID(trustDomain) {
		t.Errorf("%v\n%s", err, out)
	}

	t.Log("a stuck proxy acknowledges neither a new SVID nor new roots")
	envoy.Signal(syscall.SIGSTOP)
	MustRun(t, "revoke", first, "-c", s.Config)
	s.why(t, name, 1, "the proxy (", ") has not acknowledged ")
	MustRun(t, "rotate", "start", "--root", "-c", s.Config)
	Eventually(t, waitTimeout, "ListLagging names the pod", func() error {
		resp, err := s.inspection.ListLagging(t.Context(), &adminv1.ListLaggingRequest{})
		if !slices.ContainsFunc(resp.GetLaggards(), func(l *adminv1.Laggard) bool {
			return l.Pod == name && l.Connected
		}) {
			return fmt.Errorf("%v, %w", resp, err)
		}
		return nil
	})
	envoy.Signal(syscall.SIGCONT)
	s.why(t, name, 0, "Server, agent and proxy agree")

	t.Log("a stuck agent is unknown")
	agent.Signal(syscall.SIGSTOP)
	defer agent.Signal(syscall.SIGCONT)
	out, _, err := Run(t, "", "why", name, "-c", s.Config)
	if err == nil || !strings.Contains(out, "it did not answer within") {
		t.Errorf("%v\n%s", err, out)
	}
}
