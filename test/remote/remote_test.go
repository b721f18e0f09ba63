package remote

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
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
		out, err := installation.HelmTemplate(t, "chancery", "--set", c.values).CombinedOutput()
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

// clusterPair has two API servers without nodes. The server and the agent run as processes, with the chart's configs.
type clusterPair struct {
	*testing.T
	east, west installation.Cluster // east has the server, and west the agent
}

func parse(text string) (o object) {
	if err := yaml.Unmarshal([]byte(text), &o); err != nil {
		panic(err)
	}
	return o
}

// serverConfig returns the chart's config with this machine's addresses and files in place of a pod's.
func (p *clusterPair) serverConfig(values, listen, metrics, inject string) object {
	rendered := installation.HelmTemplate(p.T, "chancery", "--set", values, "-s", "templates/server.yaml").Must()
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
	east["issuer"] = p.east.Issuer
	east["kubeconfig"] = p.east.AdminKubeconfig
	west["kubeconfig"] = p.west.WriteServerKubeconfig(p.T, "chancery")
	return c
}

// roots waits until west's agents can mount a number of roots.
func (p *clusterPair) roots(n int) (data map[string]string) {
	process.Eventually(p.T, waitTimeout, "the roots are published in west", func() error {
		m, err := p.west.Client.CoreV1().ConfigMaps("chancery-agents").Get(p.Context(), "chancery-roots", metav1.GetOptions{})
		if err == nil && strings.Count(m.Data["roots.pem"], "BEGIN") != n {
			return fmt.Errorf("it has %v", m.Data)
		}
		data = m.Data
		return err
	})
	return data
}

// startAgent runs west's node agent, and waits until it is ready.
func (p *clusterPair) startAgent() {
	installed := pkitest.Must(p.west.Client.CoreV1().ConfigMaps("chancery-agents").Get(p.Context(), "chancery-agent",
		metav1.GetOptions{}))
	for name, content := range p.roots(1) {
		p.west.Write(p.T, name, content)
	}
	for _, dir := range []string{"run", "state"} {
		if err := os.Mkdir(p.west.Path(dir), 0o700); err != nil {
			p.Fatal(err)
		}
	}
	c := parse(installed.Data["agent.yaml"])
	metrics := process.FreeAddr(p.T)
	c["serverRoots"] = "roots.pem"
	c["tokenFile"] = p.west.WritePodToken(p.T, "token", p.pod("chancery-agents", "chancery-agent"))
	c["metrics"] = metrics
	c["socket"] = "run/agent.sock"
	c["node"] = object{"stateDir": "state"}
	c["cache"] = object{"keyFile": "state/cache.key"}
	p.west.WriteYAML(p.T, "agent.yaml", c)
	p.west.Start(p.T, "agent", "agent.yaml").WaitReady(p.T, metrics)
}

func (p *clusterPair) pod(namespace, account string) *corev1.Pod {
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
	p := &clusterPair{T: t, east: installation.NewCluster(t)}
	p.west.Installation = installation.Installation{Dir: installation.TempDir(t, "west"), Binary: p.east.Binary}
	p.west.Server = pkitest.Must(apiserver.Launch(apiserver.Config{
		Dir: t.TempDir(), APIServer: process.Tool(t, "kube-apiserver"), Etcd: process.Tool(t, "etcd"),
		Args: []string{"--allow-privileged", "--disable-admission-plugins=ResourceQuota"}, // it has no controllers
	}))
	t.Cleanup(p.west.Stop)
	listen := process.FreeAddr(t)
	metrics := process.FreeAddr(t)
	inject := process.FreeAddr(t)
	host, _, _ := net.SplitHostPort(inject)
	const common = "mesh.enabled=true,policy.webhook=false,"
	installation.Helm(t, "install", "chancery", installation.Chart(t), "-n", "chancery", "--create-namespace",
		"--kubeconfig", p.west.AdminKubeconfig, "--set", alone+common+"image=chancery,mesh.installCRDs=true,"+
			"remoteServers.addresses={"+listen+"},remoteServers.injectionURL=https://"+inject).Must()

	values := serving + common + "server.externalService.names={" + host + "},"
	p.east.Kubectl(t, "create", "namespace", "chancery").Must()
	p.east.Apply(t, installation.HelmTemplate(t, "chancery", "--set", values, "-s", "templates/injection.yaml").Must())
	p.east.WriteYAML(t, "server.yaml", p.serverConfig(values, listen, metrics, inject))
	p.east.InitAuthority(t)
	p.east.Start(t, "server", "server.yaml").WaitReady(t, metrics)
	p.startAgent()

	p.west.Kubectl(t, "create", "namespace", "shop").Must()
	p.west.Kubectl(t, "label", "namespace", "shop", "chancery.dev/inject=enabled").Must()
	p.west.Kubectl(t, "-n", "shop", "create", "quota", "q", "--hard", "limits.cpu=8").Must()
	process.Eventually(t, waitTimeout, "a pod of west gets a proxy", func() error {
		pod, err := p.west.CreatePod(t.Context(), p.pod("shop", "web"))
		if err == nil && (len(pod.Spec.InitContainers) == 0 || pod.Spec.InitContainers[0].Resources.Limits.Cpu().IsZero()) {
			t.Fatalf("the pod has no proxy that fits west's quota: %+v", pod.Spec)
		}
		return err
	})
	process.Eventually(t, waitTimeout, "the chart's permissions suffice", func() error {
		out, _ := p.east.Admin(t, "mesh", "status").CombinedOutput()
		more, _ := p.east.Admin(t, "policy", "status").CombinedOutput()
		all, _ := p.east.Admin(t, "status", "--verbose").CombinedOutput()
		out += more + all
		for _, fault := range []string{"forbidden", "not synced", "failing", "NOT READY"} {
			if strings.Contains(out, fault) || !strings.Contains(all, "west ready") {
				return fmt.Errorf("the server reports:\n%s", out)
			}
		}
		return nil
	})

	p.west.APIServer().Kill()
	p.east.Admin(t, "rotate", "start", "--root").Must()
	process.Eventually(t, waitTimeout, "the rotation names the lost cluster", func() error {
		if out, _ := p.east.Admin(t, "rotate", "status").CombinedOutput(); !strings.Contains(out, "cluster west: ") {
			return fmt.Errorf("its status is:\n%s", out)
		}
		return nil
	})
	p.west.RestartAPIServer(t)
	p.roots(2)
}
