package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

// dynamicClient returns a dynamic client with admin credentials.
func (k *Kube) dynamicClient(t *testing.T) dynamic.Interface {
	t.Helper()
	cfg, err := clientcmd.BuildConfigFromFlags("", k.AdminKubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	cfg.QPS = -1
	client, err := dynamic.NewForConfig(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

var (
	crds       = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}
	authzs     = schema.GroupVersionResource{Group: "security.istio.io", Version: "v1", Resource: "authorizationpolicies"}
	validators = schema.GroupVersionResource{Group: "admissionregistration.k8s.io", Version: "v1", Resource: "validatingwebhookconfigurations"}
)

// definePolicies installs Istio's policy CRDs from the istio.io/api module.
func definePolicies(t *testing.T, client dynamic.Interface) {
	t.Helper()
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "istio.io/api").Output()
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "kubernetes", "customresourcedefinitions.gen.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for doc := range strings.SplitSeq(string(data), "\n---\n") {
		o := new(unstructured.Unstructured)
		if err := yaml.Unmarshal([]byte(doc), &o.Object); err != nil {
			t.Fatal(err)
		}
		resource, is := strings.CutSuffix(o.GetName(), ".security.istio.io")
		if !is {
			continue
		}
		if _, err := client.Resource(crds).Create(t.Context(), o, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		names = append(names, resource)
	}
	if len(names) != 3 {
		t.Fatalf("definitions of %q", names)
	}
	for _, name := range names {
		Eventually(t, waitTimeout, name+" are served", func() error {
			_, err := client.Resource(schema.GroupVersionResource{Group: authzs.Group, Version: "v1", Resource: name}).List(t.Context(), metav1.ListOptions{})
			return err
		})
	}
}

// denial makes an AuthorizationPolicy that denies a principal.
func denial(ns, name string, principals ...string) *unstructured.Unstructured {
	var all []any
	for _, p := range principals {
		all = append(all, p)
	}
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": map[string]any{"namespace": ns, "name": name},
		"spec": map[string]any{
			"selector": map[string]any{"matchLabels": map[string]any{"app": "web"}}, "action": "DENY",
			"rules": []any{map[string]any{"from": []any{map[string]any{"source": map[string]any{"principals": all}}}}},
		},
	}}
}

// policyMesh is a server that watches an API server's policies, a workload's Envoy that enforces them, and a client's
// Envoy that calls the workload.
type policyMesh struct {
	t      *testing.T
	k      *Kube
	api    dynamic.Interface
	ns     string
	server *Server
	agent  *Agent
	client *Envoy
	front  Pod
}

func newPolicyMesh(t *testing.T, policy map[string]any) *policyMesh {
	t.Helper()
	Tool(t, "envoy")
	m := &policyMesh{t: t, k: StartKube(t)}
	m.api = m.k.dynamicClient(t)
	definePolicies(t, m.api)
	m.ns = m.k.Namespace(t, "shop")
	web := m.k.RunPod(t, m.ns, "web", "web", "node-a")
	m.front = m.k.RunPod(t, m.k.Namespace(t, "front"), "front", "front", "node-a")
	policy["clusters"] = []any{map[string]any{"name": "Kubernetes"}}
	m.server = NewServer(t, serverYAML{
		Clusters: []clusterYAML{m.k.Cluster(m.k.ServerKubeconfig(t, shippedRules(t, "policy/rbac.yaml", "chancery-policy")...))}, Policy: policy,
	})
	m.server.Start(t)
	m.server.WaitReady(t)
	m.startWorkloads(web, nil, "")
	return m
}

// startWorkloads starts the agents of the workload and of its client, each with an Envoy.
func (m *policyMesh) startWorkloads(web Pod, servers []string, cluster string) {
	t := m.t
	t.Helper()
	agent := func(pod Pod, labels any) *Agent {
		return StartAgent(t, m.server, AgentConfig{Pod: pod, Token: m.k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour, Labels: labels, Servers: servers, Cluster: cluster})
	}
	m.agent = agent(web, map[string]string{"app": "web"})
	inbound := StartServerEnvoy(t, EnvoyConfig{
		Name: "web", SDSSocket: m.agent.Socket, PeerURI: m.front.SPIFFEID(trustDomain), Upstream: StartEcho(t), Extensions: PolicyExtensions,
	})
	inbound.WaitReady(t)
	m.client = StartClientEnvoy(t, EnvoyConfig{Name: "front", SDSSocket: agent(m.front, nil).Socket, PeerURI: web.SPIFFEID(trustDomain), Upstream: inbound.Listen})
	m.client.WaitReady(t)
}

func (m *policyMesh) principal() string {
	return strings.TrimPrefix(m.front.SPIFFEID(trustDomain), "spiffe://")
}

// allowed sends a request and returns nil if it succeeds.
func (m *policyMesh) allowed() error {
	_, err := Request(m.client.Listen, false)
	return err
}

func (m *policyMesh) denied() error {
	_, err := Request(m.client.Listen, false)
	switch {
	case err == nil:
		return errors.New("a request passed")
	case !strings.Contains(err.Error(), "403"):
		return err
	}
	return nil
}

func (m *policyMesh) wait(what string, is func() error) {
	m.t.Helper()
	Eventually(m.t, waitTimeout, what, is)
}

// howLong polls is until it returns nil, and returns the time that took.
func (m *policyMesh) howLong(what string, is func() error) time.Duration {
	m.t.Helper()
	begun := time.Now()
	for {
		err := is()
		took := time.Since(begun)
		if err == nil {
			return took
		}
		if took > 30*time.Second {
			m.t.Fatalf("not within 30 s: %s: %v", what, err)
		}
		time.Sleep(time.Millisecond)
	}
}

func (m *policyMesh) create(o *unstructured.Unstructured) error {
	_, err := m.api.Resource(authzs).Namespace(o.GetNamespace()).Create(m.t.Context(), o, metav1.CreateOptions{})
	return err
}

func (m *policyMesh) remove(name string) {
	m.t.Helper()
	if err := m.api.Resource(authzs).Namespace(m.ns).Delete(m.t.Context(), name, metav1.DeleteOptions{}); err != nil {
		m.t.Fatal(err)
	}
}

// conditions returns a policy's status conditions as TYPE=STATUS.
func (m *policyMesh) conditions(name string) (string, error) {
	o, err := m.api.Resource(authzs).Namespace(m.ns).Get(m.t.Context(), name, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	list, _, _ := unstructured.NestedSlice(o.Object, "status", "conditions")
	var all []string
	for _, c := range list {
		if c, ok := c.(map[string]any); ok {
			all = append(all, fmt.Sprintf("%v=%v", c["type"], c["status"]))
		}
	}
	slices.Sort(all)
	return strings.Join(all, " "), nil
}

// status returns what `chancery policy status` reports for a policy.
func (m *policyMesh) status(name string) (accepted bool, agents, acknowledged int, err error) {
	out, says, err := Run(m.t, "", "policy", "status", m.ns+"/"+name, "-o", "json", "-c", m.server.Config)
	if out == "" {
		return false, 0, 0, fmt.Errorf("%w: %s", err, says)
	}
	var answer struct {
		Policies []struct {
			Accepted     bool `json:"accepted"`
			Agents       int  `json:"agents"`
			Acknowledged int  `json:"acknowledged"`
		} `json:"policies"`
	}
	if err := json.Unmarshal([]byte(out), &answer); err != nil || len(answer.Policies) != 1 {
		return false, 0, 0, fmt.Errorf("%w: %s", err, out)
	}
	p := answer.Policies[0]
	return p.Accepted, p.Agents, p.Acknowledged, nil
}

// TestPolicyFromTheAPIServerToEnvoy checks that a policy created in the API server takes effect in Envoy, using only
// the permissions in deploy/kubernetes, and logs the latency. The policy's status shows the outcome, and enforcement
// continues when the API server, server and agent are killed.
func TestPolicyFromTheAPIServerToEnvoy(t *testing.T) {
	t.Parallel()
	m := newPolicyMesh(t, map[string]any{})
	m.wait("nothing is denied while there is no policy", m.allowed)
	load := StartLoad(t, LoadConfig{Addr: m.client.Listen, Rate: 20})
	var takes, leaves []time.Duration
	const rounds = 20
	for i := range rounds {
		name := fmt.Sprintf("deny-%d", i)
		if err := m.create(denial(m.ns, name, m.principal())); err != nil {
			t.Fatal(err)
		}
		takes = append(takes, m.howLong("a denial takes effect", m.denied))
		m.remove(name)
		leaves = append(leaves, m.howLong("a denial that is gone has no effect", m.allowed))
	}
	load.Stop()
	slices.Sort(takes)
	slices.Sort(leaves)
	t.Logf("from the API server to the effect in Envoy: applied p50 %s, worst of %d %s; deleted p50 %s, worst %s",
		takes[rounds/2].Round(time.Millisecond), rounds, takes[rounds-1].Round(time.Millisecond), leaves[rounds/2].Round(time.Millisecond), leaves[rounds-1].Round(time.Millisecond))

	if err := m.create(denial(m.ns, "deny", m.principal())); err != nil {
		t.Fatal(err)
	}
	m.wait("a denial takes effect", m.denied)
	m.wait("the object says so", func() error {
		got, err := m.conditions("deny")
		if err == nil && got != "Accepted=True Attached=True Programmed=True" {
			err = errors.New(got)
		}
		return err
	})
	m.wait("the server says so", func() error {
		accepted, agents, acknowledged, err := m.status("deny")
		if err == nil && (!accepted || agents != 1 || acknowledged != 1) {
			err = fmt.Errorf("accepted %t, %d of %d", accepted, acknowledged, agents)
		}
		return err
	})
	m.rejects()
	m.survives()
}

// rejects checks that a proxy's NACK shows in the policy's status, in `policy status` and in the findings, and that the
// policy's status recovers once that proxy exits.
func (m *policyMesh) rejects() {
	m.t.Helper()
	wrong := slices.Clone(PolicyExtensions)
	wrong[5].Type = wrong[3].Type // declare the DENY filter with the wrong type
	e := StartServerEnvoy(m.t, EnvoyConfig{Name: "wrong", SDSSocket: m.agent.Socket, PeerURI: m.front.SPIFFEID(trustDomain), Upstream: StartEcho(m.t), Extensions: wrong})
	conditions := func(want string) func() error {
		return func() error {
			got, err := m.conditions("deny")
			if err == nil && got != want {
				err = errors.New(got)
			}
			return err
		}
	}
	m.wait("the object says that a proxy rejects it", conditions("Accepted=True Attached=True Programmed=False"))
	out, says, err := Run(m.t, "", "policy", "status", m.ns+"/deny", "-c", m.server.Config)
	if err == nil || !strings.Contains(out, "REJECTED") || !strings.Contains(out, "chancery.http.deny") || !strings.Contains(says, "proxies reject 1 object") {
		m.t.Errorf("%v: %s%s", err, out, says)
	}
	if out, _, _ := Run(m.t, "", "status", "-c", m.server.Config); !strings.Contains(out, "policy.rejected") {
		m.t.Errorf("status has no finding policy.rejected:\n%s", out)
	}
	e.Kill()
	m.wait("the object says that all have it", conditions("Accepted=True Attached=True Programmed=True"))
}

// survives checks that a DENY policy stays in effect while the API server, server and agent are killed and restarted.
func (m *policyMesh) survives() {
	m.t.Helper()
	still := func(what string) {
		m.t.Helper()
		for range 10 {
			if err := m.denied(); err != nil {
				m.t.Errorf("%s: %v", what, err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	m.k.APIServer().Kill()
	still("the API server is dead")
	m.server.Kill()
	still("the API server and the server are dead")
	m.agent.Kill()
	still("the API server, the server and the agent are dead")
	m.agent.Start(m.t)
	m.server.Start(m.t) // it cannot read policies, and must not send an empty set
	m.server.WaitFor(m.t, waitTimeout, "says what it lacks", func() error {
		out, says, err := Run(m.t, "", "policy", "status", "-c", m.server.Config)
		if err == nil || !strings.Contains(out, "cluster Kubernetes") {
			return fmt.Errorf("%v: %s%s", err, out, says)
		}
		return nil
	})
	still("server and agent have started anew, and the API server is dead")
	m.k.RestartAPIServer(m.t)
	m.server.WaitReady(m.t)
	still("the API server is back")
	m.remove("deny")
	m.wait("what is deleted then has no effect any more", m.allowed)
}

// TestPolicyWebhook checks that an invalid policy denies all traffic to its target if there is no webhook, and is
// rejected once the webhook from deploy/kubernetes is installed. It also checks that the server restores the webhook's
// caBundle.
func TestPolicyWebhook(t *testing.T) {
	t.Parallel()
	m := newPolicyMesh(t, map[string]any{"webhook": map[string]any{"listen": "127.0.0.1:0"}})
	m.wait("nothing is denied while there is no policy", m.allowed)
	bad := denial(m.ns, "bad", m.principal())
	bad.Object["spec"].(map[string]any)["rules"] = []any{map[string]any{"when": []any{map[string]any{"key": "no.such.key", "values": []any{"x"}}}}}
	// Without a webhook, the API server accepts the invalid policy, which then denies all traffic to its target.
	if err := m.create(bad); err != nil {
		t.Fatal(err)
	}
	m.wait("what is not valid denies", m.denied)
	m.wait("the object says so", func() error {
		got, err := m.conditions("bad")
		if err == nil && !strings.Contains(got, "Accepted=False") {
			err = errors.New(got)
		}
		return err
	})
	m.remove("bad")
	m.wait("it denies no more", m.allowed)

	data := readFile(t, filepath.Join(repoRoot(t), "deploy", "kubernetes", "policy", "webhook.yaml"))
	_, text, _ := strings.Cut(data, "\n---\n")
	o := new(unstructured.Unstructured)
	if err := yaml.UnmarshalStrict([]byte(text), &o.Object); err != nil {
		t.Fatal(err)
	}
	addrs, err := process.ReadAddresses(filepath.Join(m.server.Dir, "addrs"))
	if err != nil {
		t.Fatal(err)
	}
	hooks, _, _ := unstructured.NestedSlice(o.Object, "webhooks")
	hook := hooks[0].(map[string]any)
	hook["clientConfig"] = map[string]any{"url": "https://" + addrs["policyWebhook"] + "/validate"} // there are no Services here
	o.Object["webhooks"] = hooks
	if _, err := m.api.Resource(validators).Create(t.Context(), o, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.wait("the API server refuses what is not valid, and names the field", func() error {
		err := m.create(bad)
		if err == nil {
			m.remove("bad")
			return errors.New("it is taken")
		}
		if !strings.Contains(err.Error(), "no.such.key") || !strings.Contains(err.Error(), "spec.rules[0].when[0].key") {
			return err
		}
		return nil
	})
	if err := m.create(denial(m.ns, "good", m.principal())); err != nil {
		t.Errorf("what is valid is refused: %v", err)
	}
	m.wait("what is valid takes effect", m.denied)
	m.remove("good")

	// Apply the manifest again, without a caBundle.
	got, err := m.api.Resource(validators).Get(t.Context(), o.GetName(), metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got.Object["webhooks"] = hooks
	if _, err := m.api.Resource(validators).Update(t.Context(), got, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	m.wait("the caBundle is back", func() error {
		got, err := m.api.Resource(validators).Get(t.Context(), o.GetName(), metav1.GetOptions{})
		if err != nil {
			return err
		}
		hooks, _, _ := unstructured.NestedSlice(got.Object, "webhooks")
		if bundle, _, _ := unstructured.NestedString(hooks[0].(map[string]any), "clientConfig", "caBundle"); bundle == "" {
			return errors.New("there is none")
		}
		return nil
	})
}

// bearer sends a request with a token; it returns its status.
func (m *policyMesh) bearer(token string) (int, error) {
	m.t.Helper()
	q, err := http.NewRequestWithContext(m.t.Context(), http.MethodGet, "http://"+m.client.Listen+"/", nil)
	if err != nil {
		m.t.Fatal(err)
	}
	if token != "" {
		q.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := (&http.Client{Timeout: 10 * time.Second}).Do(q)
	if err != nil {
		return 0, err
	}
	resp.Body.Close()
	return resp.StatusCode, nil
}

// TestPolicyTokens checks that a real Envoy verifies tokens with the JWKS that the server fetches, even after the JWKS
// endpoint goes down and the server restarts.
func TestPolicyTokens(t *testing.T) {
	t.Parallel()
	m := newPolicyMesh(t, map[string]any{"jwks": map[string]any{"allowHTTP": true, "allowNetworks": []string{"127.0.0.0/8"}}})
	jwks := m.k.JWKS(t)
	keys := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(jwks) }))
	defer keys.Close()
	const issuer = "https://issuer.example"
	claims := Claims{"iss": issuer, "sub": "alice", "aud": "shop", "exp": time.Now().Add(time.Hour).Unix()}
	good := m.k.SignToken(t, claims)
	stranger := m.k.SignToken(t, Claims{"iss": issuer, "sub": "bob", "aud": "shop", "exp": time.Now().Add(time.Hour).Unix()})
	foreign := UntrustedToken(t, m.k.KeyID(t), claims)
	objects := []struct{ kind, resource, spec string }{
		{"RequestAuthentication", "requestauthentications", "jwtRules: [{issuer: '" + issuer + "', jwksUri: '" + keys.URL + "', audiences: [shop]}]"},
		{"AuthorizationPolicy", "authorizationpolicies", "rules: [{from: [{source: {requestPrincipals: ['" + issuer + "/alice']}}]}]"},
	}
	for _, o := range objects {
		object := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "security.istio.io/v1", "kind": o.kind, "metadata": map[string]any{"namespace": m.ns, "name": "tokens"}}}
		var spec map[string]any
		if err := yaml.Unmarshal([]byte(o.spec), &spec); err != nil {
			t.Fatal(err)
		}
		object.Object["spec"] = spec
		if _, err := m.api.Resource(schema.GroupVersionResource{Group: "security.istio.io", Version: "v1", Resource: o.resource}).Namespace(m.ns).Create(t.Context(), object, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	all := func() error {
		for _, c := range []struct {
			what, token string
			status      int
		}{{"none", "", 403}, {"alice's", good, 200}, {"bob's", stranger, 403}, {"one by another key", foreign, 401}, {"no token at all", "x.y.z", 401}} {
			if got, err := m.bearer(c.token); err != nil || got != c.status {
				return fmt.Errorf("token %s: %d, %v; want %d", c.what, got, err, c.status)
			}
		}
		return nil
	}
	m.wait("tokens are verified", all)
	m.wait("the server has saved the keys", func() error { // it uses the keys before it saves them
		data, err := os.ReadFile(filepath.Join(m.server.Dir, "policy-keys.json"))
		if !strings.Contains(string(data), keys.URL) {
			return fmt.Errorf("the file has %d bytes: %v", len(data), err)
		}
		return nil
	})
	keys.Close()
	m.server.Kill()
	m.server.Start(t)
	m.server.WaitReady(t)
	m.wait("the server is read anew, and asks in vain for keys", func() error {
		out, says, err := Run(t, "", "policy", "status", m.ns, "-o", "json", "-c", m.server.Config)
		if err != nil || strings.Count(out, `"acknowledged": 1`) != 2 {
			return fmt.Errorf("%v: %s%s", err, out, says)
		}
		return nil
	})
	if err := all(); err != nil {
		t.Error(err)
	}
}
