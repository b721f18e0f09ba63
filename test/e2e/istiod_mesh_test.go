package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corepb "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/structpb"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

const (
	istioSystem  = "istio-system"
	meshApps     = "apps"
	istiodName   = "istiod.istio-system.svc"
	injectorName = "istio-sidecar-injector"
)

// istiodValues are the Helm values of istiod that concern its CA.
type istiodValues struct {
	Global struct {
		CAAddress string `json:"caAddress"`
	} `json:"global"`
	Env map[string]string `json:"env"`
}

// istioMesh is a real API server, istiod and sidecars. The test stands in for kubelets, DNS and Istio's chart.
type istioMesh struct {
	*Kube
	t          *testing.T
	values     istiodValues
	istiod     *Process
	istiodPod  Pod
	xds, https string // istiod's addresses
	chancery   *Server
	addresses  map[string]string // of Chancery, by the Service names that its chart configures
	echo       string
	migrates   bool // clients also accept otherDomain, and make a handshake for each request
	pods       int
	parent     map[string]any // in Chancery's config
	initArgs   []string       // of `authority init`
}

func newIstioMesh(t *testing.T) *istioMesh {
	t.Helper()
	for _, tool := range []string{"pilot-discovery", "pilot-agent", "envoy"} {
		Tool(t, tool)
	}
	needMountNamespace(t)
	return newIstioCluster(t)
}

// newIstioCluster is newIstioMesh for tests that run neither istiod nor sidecars.
func newIstioCluster(t *testing.T) *istioMesh {
	t.Helper()
	Tool(t, "kubernetes")
	m := &istioMesh{Kube: StartKube(t), t: t, xds: process.FreeAddr(t), https: process.FreeAddr(t), echo: StartEcho(t)}
	for _, ns := range []string{istioSystem, meshApps, "chancery", "chancery-state"} {
		m.EnsureNamespace(t, ns)
	}
	m.ServiceAccount(t, istioSystem, "istiod")
	_, err := m.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(t.Context(),
		&admissionv1.MutatingWebhookConfiguration{
			ObjectMeta: metav1.ObjectMeta{Name: injectorName, Labels: map[string]string{"istio.io/rev": "default"}},
			Webhooks: []admissionv1.MutatingWebhook{{ // without rules it is never called, but istiod sets its caBundle
				Name: "sidecar-injector.istio.io", AdmissionReviewVersions: []string{"v1"},
				ClientConfig: admissionv1.WebhookClientConfig{URL: new("https://" + m.https + "/inject")},
				SideEffects:  new(admissionv1.SideEffectClassNone),
			}},
		}, metav1.CreateOptions{})
	m.check(err)
	return m
}

func (m *istioMesh) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *istioMesh) podName(prefix string) string {
	m.pods++
	return fmt.Sprintf("%s-%d", prefix, m.pods)
}

// rollIstiod replaces istiod's pod with one that has the current values.
func (m *istioMesh) rollIstiod() {
	t := m.t
	t.Helper()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: m.podName("istiod"), Labels: map[string]string{"app": "istiod"}},
		Spec: corev1.PodSpec{
			ServiceAccountName: "istiod", Containers: []corev1.Container{{Name: "discovery",
				Image: "example.invalid/pilot"}},
		},
	}
	env := []string{
		"POD_NAMESPACE=" + istioSystem, "POD_NAME=" + pod.Name, "REVISION=default", "CLUSTER_ID=Kubernetes",
		"CLOUD_PLATFORM=none",
	}
	for name, value := range m.values.Env {
		env = append(env, name+"="+value)
		pod.Spec.Containers[0].Env = append(pod.Spec.Containers[0].Env, corev1.EnvVar{Name: name, Value: value})
	}
	_, err := m.Client.CoreV1().Pods(istioSystem).Create(t.Context(), pod, metav1.CreateOptions{})
	m.check(err)
	if m.istiod != nil {
		m.istiod.Kill()
		m.DeletePod(t, m.istiodPod)
	}
	dir := t.TempDir()
	ready := process.FreeAddr(t)
	mountVolume(t, filepath.Join(dir, "etc/cacerts"), m.secretFiles(istioSystem, "cacerts"))
	mountVolume(t, filepath.Join(dir, "var/run/secrets/istiod/tls"), m.secretFiles(istioSystem, "istiod-tls"))
	mountVolume(t, filepath.Join(dir, "var/run/secrets/istiod/ca"), m.configMapFiles(istioSystem, "istio-ca-root-cert"))
	writeFile(t, filepath.Join(dir, "var/lib/istio/inject/config"), "templates: {sidecar: 'spec: {}'}\n", 0o600)
	writeFile(t, filepath.Join(dir, "var/lib/istio/inject/values"), "{}\n", 0o600)
	m.istiodPod = Pod{Namespace: istioSystem, Name: pod.Name}
	m.istiod = StartProcess(t, ProcessConfig{
		Name: pod.Name, Path: Tool(t, "pilot-discovery"), Dir: dir, Env: env,
		Args: []string{
			"discovery", "--kubeconfig=" + m.AdminKubeconfig, "--secureGRPCAddr=" + m.xds, "--httpsAddr=" + m.https,
			"--httpAddr=" + ready, "--grpcAddr=", "--monitoringAddr=", "--ctrlz_address=127.0.0.1", "--ctrlz_port=0",
		},
	})
	m.istiod.WaitHTTP(t, waitTimeout, "http://"+ready+"/ready")
}

// chart renders Chancery's chart.
func (m *istioMesh) chart(set ...string) (all []*unstructured.Unstructured) {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), filepath.Join(Tool(m.t, "kubernetes"), "bin/helm"), "template",
		"chancery",
		filepath.Join(repoRoot(m.t), "deploy/helm/chancery"), "-n", "chancery", "--no-hooks",
		"--set", "image=example.invalid/chancery,agent.enabled=false")
	for _, value := range set {
		flag := "--set"
		if strings.HasSuffix(value, "=[]") { // only JSON has an empty list
			flag = "--set-json"
		}
		cmd.Args = append(cmd.Args, flag, value)
	}
	cmd.Stderr = m.t.Output()
	out, err := cmd.Output()
	m.check(err)
	for text := range strings.SplitSeq(string(out), "\n---\n") {
		o := new(unstructured.Unstructured)
		if m.check(yaml.Unmarshal([]byte(text), &o.Object)); o.Object != nil {
			all = append(all, o)
		}
	}
	return all
}

// installChancery applies the chart and runs one server with its permissions and its publishing settings.
func (m *istioMesh) installChancery(set ...string) {
	t := m.t
	t.Helper()
	objects := m.chart(append(set, "server.config.publishing.kubeletSync=2s", "server.config.publishing.reread=2s")...)
	for _, o := range objects {
		m.check(m.tryApply(t, o))
	}
	var file corev1.ConfigMap
	one(t, objects, "ConfigMap", "chancery", &file)
	dir := t.TempDir()
	var config struct {
		serverYAML
		ServerNames []string `json:"serverNames"`
	}
	m.check(yaml.Unmarshal([]byte(strings.ReplaceAll(file.Data["server.yaml"], "/etc/chancery/cacerts", dir)), &config))
	mountVolume(t, dir, m.secretFiles("chancery", "cacerts"))
	token, err := m.RequestToken(t.Context(), "chancery", "chancery", authenticationv1.TokenRequestSpec{})
	m.check(err)
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	m.check(m.WriteKubeconfig(kubeconfig, &clientcmdapi.AuthInfo{Token: token}))
	m.chancery = NewServer(t, serverYAML{
		Clusters: []clusterYAML{m.Cluster(kubeconfig)}, Issuer: config.Issuer, Publishing: config.Publishing,
		Profile: map[string]string{"maxTTL": "20s"}, IssuanceLog: "log", Parent: m.parent, Siblings: config.Siblings,
	}, m.initArgs...)
	m.chancery.Start(t)
	m.chancery.WaitHTTP(t, waitTimeout, "http://"+m.chancery.Metrics+"/readyz")
	m.addresses = map[string]string{}
	for _, name := range config.ServerNames {
		m.addresses[name+config.Listen] = m.chancery.Listen
	}
}

// meshPod is a pod with a sidecar, which is a server in front of the echo or a client under load.
type meshPod struct {
	*PilotAgent
	pod  Pod
	load *Load
}

// sidecar starts a pod as injected with the current values: a client of server, or a server if that is nil.
func (m *istioMesh) sidecar(account string, server *meshPod) *meshPod {
	m.t.Helper()
	if server == nil {
		return m.sidecarWith(account, nil, &EnvoyConfig{Upstream: m.echo})
	}
	client := &EnvoyConfig{Upstream: server.Envoy.Listen, PeerURI: server.pod.SPIFFEID(trustDomain)}
	if m.migrates {
		client.OtherURIs = []string{server.pod.SPIFFEID(otherDomain)}
		client.MaxRequests = 1
	}
	return m.sidecarWith(account, client, nil)
}

// sidecarWith starts a pod whose Envoy is a client or a server.
func (m *istioMesh) sidecarWith(account string, client, server *EnvoyConfig) *meshPod {
	t := m.t
	t.Helper()
	_, port, err := net.SplitHostPort(m.xds)
	m.check(err)
	pod := m.RunPod(t, meshApps, account, m.podName(account), "node-a")
	cfg := PilotAgentConfig{
		Pod: pod, Token: m.BoundToken(t, pod, time.Hour, audience), Client: client, Server: server,
		Discovery: "localhost:" + port, // for this host the agent expects istiod's usual name
		Roots:     m.configMapFiles(meshApps, "istio-ca-root-cert"), CRLs: m.configMapFiles(meshApps, "istio-ca-crl"),
	}
	cfg.CAAddr = cfg.Discovery
	if m.values.Global.CAAddress != "" {
		cfg.CAAddr = m.addresses[m.values.Global.CAAddress]
		if cfg.CAAddr == "" {
			t.Fatalf("caAddress %s is not among the chart's addresses %v", m.values.Global.CAAddress, m.addresses)
		}
	}
	p := &meshPod{PilotAgent: StartPilotAgent(t, cfg), pod: pod}
	p.Envoy.WaitReady(t)
	return p
}

// client starts a pod that sends requests to server until it is removed.
func (m *istioMesh) client(server *meshPod) *meshPod {
	m.t.Helper()
	p := m.sidecar("web", server)
	p.load = StartLoad(m.t, LoadConfig{Addr: p.Envoy.Listen, Kept: 1, Fresh: 1, Rate: 20, Timeout: time.Minute})
	m.flows(p)
	return p
}

// flows waits until a client has made more handshakes.
func (m *istioMesh) flows(p *meshPod) {
	m.t.Helper()
	before := p.load.Report().FreshOK
	Eventually(m.t, waitTimeout, p.pod.Name+" makes new connections", func() error {
		r := p.load.Report()
		if r.Failed > 0 {
			m.t.Fatalf("%s lost requests: %v", p.pod.Name, r)
		}
		if r.FreshOK < before+10 {
			return errors.New(r.String())
		}
		return nil
	})
}

// remove deletes pods, and fails the test if one has lost a request.
func (m *istioMesh) remove(pods ...*meshPod) {
	m.t.Helper()
	for _, p := range pods {
		if p.load != nil {
			m.flows(p)
			r := p.load.Stop()
			m.t.Logf("%s: %d requests, %d lost, %d client and %d server certificates", p.pod.Name, r.OK+r.Failed,
				r.Failed, len(r.ClientSerials), len(r.ServerSerials))
			if r.Failed > 0 {
				m.t.Errorf("%s lost requests: %v", p.pod.Name, r)
			}
		}
		p.Kill()
		m.SetPodPhase(m.t, p.pod, corev1.PodSucceeded)
	}
}

// reachIstiod makes new connections to istiod, as a proxy does through its agent and as the API server does for
// webhooks, and returns istiod's certificate.
func (m *istioMesh) reachIstiod(p *meshPod) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	conn, err := grpc.NewClient("unix://"+filepath.Join(p.Dir, "etc/istio/proxy/XDS"),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	metadata, _ := structpb.NewStruct(map[string]any{
		"NAMESPACE": meshApps, "SERVICE_ACCOUNT": p.pod.ServiceAccount, "CLUSTER_ID": "Kubernetes",
	})
	stream, err := discoverypb.NewAggregatedDiscoveryServiceClient(conn).StreamAggregatedResources(ctx)
	if err == nil {
		id := fmt.Sprintf("sidecar~10.1.0.1~%s.%s~%[2]s.svc.cluster.local", p.pod.Name, meshApps)
		err = stream.Send(&discoverypb.DiscoveryRequest{
			Node:    &corepb.Node{Id: id, Metadata: metadata},
			TypeUrl: "type.googleapis.com/envoy.config.cluster.v3.Cluster",
		})
	}
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		return nil, fmt.Errorf("xDS: %w", err)
	}
	hook, err := m.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(ctx, injectorName,
		metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: istiodName}
	config.RootCAs.AppendCertsFromPEM(hook.Webhooks[0].ClientConfig.CABundle)
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	resp, err := client.Get("https://" + m.https + "/")
	if err != nil {
		return nil, fmt.Errorf("webhook: %w", err)
	}
	resp.Body.Close()
	return resp.TLS.PeerCertificates[0], nil
}

// waitIstiod waits until istiod is reachable with a certificate from Chancery, or with one of its own.
func (m *istioMesh) waitIstiod(p *meshPod, fromChancery bool) (leaf *x509.Certificate) {
	m.t.Helper()
	Eventually(m.t, waitTimeout, "istiod is reachable", func() (err error) {
		leaf, err = m.reachIstiod(p)
		return err
	})
	if got := fmt.Sprint(leaf.URIs) == "[spiffe://cluster.local/chancery/istiod]"; got != fromChancery {
		m.t.Fatalf("istiod's certificate has the URIs %v; want one from Chancery: %v", leaf.URIs, fromChancery)
	}
	return leaf
}

// watchIstiod connects to istiod again and again until stop is called. Every failure fails the test.
func (m *istioMesh) watchIstiod(p *meshPod) (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for n := 1; ; n++ {
			if _, err := m.reachIstiod(p); err != nil {
				m.t.Errorf("connection %d to istiod: %v", n, err)
				return
			}
			select {
			case <-done:
				m.t.Logf("istiod: %d xDS and webhook connections, 0 failed", n)
				return
			case <-time.After(500 * time.Millisecond):
			}
		}
	})
	return sync.OnceFunc(func() {
		close(done)
		running.Wait()
	})
}
