package remote

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	authn "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	waitTimeout = process.Timeout
	alone       = "server.enabled=false,cluster.name=west,remoteServers.addresses={ca.example:8443},"
	serving     = "cluster.name=east,server.externalService.type=LoadBalancer,server.externalService.names={127.0.0.1}," +
		"remoteClusters[0].name=west,remoteClusters[0].kubeconfigSecret=west,remoteClusters[0].issuer=" +
		apiserver.Issuer + ","
)

func helm(t *testing.T, command, values string, args ...string) (string, error) {
	out, err := exec.CommandContext(t.Context(), process.Tool(t, "kubernetes/bin/helm"), append([]string{
		command, "chancery", filepath.Join(process.Root(t), "deploy/helm/chancery"), "-n", "chancery",
		"--set", values + "image=chancery",
	}, args...)...).CombinedOutput()
	return string(out), err
}

func TestValuesForSeveralClusters(t *testing.T) {
	const mesh = "mesh.enabled=true,"
	for _, c := range []struct {
		values      string
		with, lacks []string
	}{
		{alone + mesh + "remoteServers.injectionURL=https://ca.example:10250,monitoring.enabled=true,linkerd.enabled=true,",
			[]string{"kind: DaemonSet", "- ca.example:8443", "cluster: west", "https://ca.example:10250/inject/west",
				"kubernetes.io/service-account-token", "[destinationrules,"},
			[]string{"StatefulSet", "- prepare", "kind: CronJob", "chancery-state", "chancery-backups", "chancery-viewer",
				".svc", "ValidatingWebhookConfiguration", "name: chancery-server-metrics"}},
		{"server.enabled=false,", []string{"Error:", "remoteServers.addresses"}, nil},
		{alone + mesh, []string{"Error:", "remoteServers.injectionURL"}, nil},
		{alone + "istio.enabled=true,", []string{"Error:", "istio.enabled"}, nil},
		{"remoteServers.addresses={ca.example:8443},", []string{"Error:", "server.enabled"}, nil},
		{serving + mesh + "linkerd.enabled=true,", []string{
			"isolateClusters: true", `secretName: "west"`, "kubeconfig: /etc/chancery/clusters/0/kubeconfig", "name: inject",
		}, []string{"service-account-token"}},
		{serving + "cluster.name=west,", []string{"Error:", "cluster.name"}, nil},
		{"remoteClusters[0].name=west,", []string{"Error:", "issuer"}, nil},
		{mesh, nil, []string{"isolateClusters", "otherClusters"}},
	} {
		out, err := helm(t, "template", c.values, "--kube-version", "1.34.0")
		if (err != nil) != slices.Contains(c.with, "Error:") {
			t.Errorf("%s: %v: %.2000s", c.values, err, out)
		}
		for _, text := range slices.Concat(c.with, c.lacks) {
			if want := slices.Contains(c.with, text); strings.Contains(out, text) != want {
				t.Errorf("%s: contains %q should be %t", c.values, text, want)
			}
		}
	}
}

type object = map[string]any

// world has two API servers without nodes. The server and the agent run as processes, with the chart's configs.
type world struct {
	*testing.T
	east, west *apiserver.Server
	bin, dir   string
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

func (w *world) write(name, content string) string {
	if err := os.WriteFile(w.path(name), []byte(content), 0o600); err != nil {
		w.Fatal(err)
	}
	return w.path(name)
}

func (w *world) must(out string, err error) string {
	if w.Helper(); err != nil {
		w.Fatalf("%v\n%s", err, out)
	}
	return out
}

func run(program string, args ...string) (string, error) {
	out, err := exec.Command(program, args...).CombinedOutput()
	return string(out), err
}

func (w *world) kubectl(s *apiserver.Server, args ...string) {
	w.must(run(process.Tool(w.T, "kubernetes/bin/kubectl"),
		append([]string{"--kubeconfig", s.AdminKubeconfig, "--cache-dir", w.path("cache")}, args...)...))
}

func parse(text string) (o object) {
	if err := yaml.Unmarshal([]byte(text), &o); err != nil {
		panic(err)
	}
	return o
}

// serverConfig returns the chart's config with this machine's addresses and files in place of a pod's.
func (w *world) serverConfig(values, listen, metrics, inject string) string {
	rendered := w.must(helm(w.T, "template", values, "--kube-version", "1.34.0", "-s", "templates/server.yaml"))
	documents := strings.Split(rendered, "\n---\n")
	i := slices.IndexFunc(documents, func(d string) bool { return parse(d)["kind"] == "ConfigMap" })
	c := parse(parse(documents[i])["data"].(object)["server.yaml"].(string))
	for _, key := range []string{"kubernetesAdmins", "adminListen", "connections"} {
		delete(c, key)
	}
	c["issuanceLog"] = ""
	c["listen"] = listen
	c["metrics"] = metrics
	c["auditLog"] = "audit.jsonl"
	c["state"] = object{"sqlite": "state.db"}
	c["mesh"].(object)["injection"].(object)["listen"] = inject
	east := c["clusters"].([]any)[0].(object)
	west := c["clusters"].([]any)[1].(object)
	east["inCluster"] = false
	east["issuer"] = w.east.Issuer
	east["kubeconfig"] = w.east.AdminKubeconfig
	west["kubeconfig"] = w.path("west.kubeconfig")
	token := w.must(w.west.RequestToken(w.Context(), "chancery", "chancery", authn.TokenRequestSpec{}))
	w.must("", w.west.WriteKubeconfig(w.path("west.kubeconfig"), &clientcmdapi.AuthInfo{Token: token}))
	return w.write("server.yaml", string(pkitest.Must(yaml.Marshal(c))))
}

// roots waits until west's agents can mount a number of roots.
func (w *world) roots(n int) (data map[string]string) {
	process.Eventually(w.T, waitTimeout, "the roots are published in west", func() error {
		m, err := w.west.Client.CoreV1().ConfigMaps("chancery-agents").Get(w.Context(), "chancery-roots", metav1.GetOptions{})
		if err == nil && strings.Count(m.Data["roots.pem"], "BEGIN") != n {
			return fmt.Errorf("it has %v", m.Data)
		}
		data = m.Data
		return err
	})
	return data
}

// startAgent runs west's node agent, and waits until it is ready.
func (w *world) startAgent() {
	installed := pkitest.Must(w.west.Client.CoreV1().ConfigMaps("chancery-agents").Get(w.Context(), "chancery-agent",
		metav1.GetOptions{}))
	for name, content := range w.roots(1) {
		w.write("west-"+name, content)
	}
	pod := pkitest.Must(w.west.CreatePod(w.Context(), w.pod("chancery-agents", "chancery-agent")))
	for _, dir := range []string{"run", "state"} {
		w.must("", os.Mkdir(w.path(dir), 0o700))
	}
	c := parse(installed.Data["agent.yaml"])
	metrics := process.FreeAddr(w.T)
	c["serverRoots"] = "west-roots.pem"
	c["tokenFile"] = w.write("token", w.must(w.west.PodToken(w.Context(), pod)))
	c["metrics"] = metrics
	c["socket"] = "run/agent.sock"
	c["node"] = object{"stateDir": "state"}
	c["cache"] = object{"keyFile": "state/cache.key"}
	process.StartChancery(w.T, w.bin, "agent", w.write("agent.yaml", string(pkitest.Must(yaml.Marshal(c))))).
		WaitHTTP(w.T, waitTimeout, "http://"+metrics+"/readyz")
}

func (w *world) pod(namespace, account string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: account},
		Spec: corev1.PodSpec{
			ServiceAccountName: account, NodeName: "node", Containers: []corev1.Container{{Name: "app", Image: "app"}},
		},
	}
}

func TestChartInstallsAgentsAloneAgainstRemoteServers(t *testing.T) {
	if !process.Full() {
		t.Skip("it takes two API servers and half a minute; set CHANCERY_FULL=1")
	}
	w := &world{T: t, dir: pkitest.Must(os.MkdirTemp("", "remote"))} // short enough for sockets
	t.Cleanup(func() { os.RemoveAll(w.dir) })
	w.bin = testenv.Binary(t)
	w.east = apiserver.Start(t, "")
	w.west = pkitest.Must(apiserver.Launch(apiserver.Config{
		Dir: t.TempDir(), APIServer: process.Tool(t, "kube-apiserver"), Etcd: process.Tool(t, "etcd"),
		Args: []string{"--allow-privileged", "--disable-admission-plugins=ResourceQuota"}, // it has no controllers
	}))
	t.Cleanup(w.west.Stop)
	listen := process.FreeAddr(t)
	metrics := process.FreeAddr(t)
	inject := process.FreeAddr(t)
	host, _, _ := net.SplitHostPort(inject)
	const common = "mesh.enabled=true,policy.webhook=false,"
	w.must(helm(t, "install", alone+common+"mesh.installCRDs=true,remoteServers.addresses={"+listen+"},"+
		"remoteServers.injectionURL=https://"+inject+",", "--create-namespace", "--kubeconfig", w.west.AdminKubeconfig))

	values := serving + common + "server.externalService.names={" + host + "},"
	w.kubectl(w.east, "create", "namespace", "chancery")
	w.kubectl(w.east, "apply", "-f", w.write("injection.yaml",
		w.must(helm(t, "template", values, "--kube-version", "1.34.0", "-s", "templates/injection.yaml"))))
	config := w.serverConfig(values, listen, metrics, inject)
	w.must(run(w.bin, "authority", "init", "-c", config))
	process.StartChancery(t, w.bin, "server", config).WaitHTTP(t, waitTimeout, "http://"+metrics+"/readyz")
	w.startAgent()

	w.kubectl(w.west, "create", "namespace", "shop")
	w.kubectl(w.west, "label", "namespace", "shop", "chancery.dev/inject=enabled")
	w.kubectl(w.west, "-n", "shop", "create", "quota", "q", "--hard", "limits.cpu=8")
	process.Eventually(t, waitTimeout, "a pod of west gets a proxy", func() error {
		pod, err := w.west.CreatePod(t.Context(), w.pod("shop", "web"))
		if err == nil && (len(pod.Spec.InitContainers) == 0 || pod.Spec.InitContainers[0].Resources.Limits.Cpu().IsZero()) {
			t.Fatalf("the pod has no proxy that fits west's quota: %+v", pod.Spec)
		}
		return err
	})
	process.Eventually(t, waitTimeout, "the chart's permissions suffice", func() error {
		out, _ := run(w.bin, "mesh", "status", "-c", config)
		more, _ := run(w.bin, "policy", "status", "-c", config)
		all, _ := run(w.bin, "status", "--verbose", "-c", config)
		out += more + all
		for _, fault := range []string{"forbidden", "not synced", "failing", "NOT READY"} {
			if strings.Contains(out, fault) || !strings.Contains(all, "west ready") {
				return fmt.Errorf("the server reports:\n%s", out)
			}
		}
		return nil
	})

	w.west.APIServer().Kill()
	w.must(run(w.bin, "rotate", "start", "--root", "-c", config))
	process.Eventually(t, waitTimeout, "the rotation names the lost cluster", func() error {
		if out, _ := run(w.bin, "rotate", "status", "-c", config); !strings.Contains(out, "cluster west: ") {
			return fmt.Errorf("its status is:\n%s", out)
		}
		return nil
	})
	w.west.RestartAPIServer(t)
	w.roots(2)
}
