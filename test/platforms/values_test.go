package platforms

import (
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/chancery-project/chancery/test/installation"
)

func tryRender(t *testing.T, args ...string) (string, error) {
	return installation.HelmTemplate(t, "chancery", args...).Output()
}

func render(t *testing.T, args ...string) objects {
	t.Helper()
	out, err := tryRender(t, args...)
	check(t, err)
	return split(t, out)
}

// resolve returns the number that a port has in a release's server pods, or 0.
func resolve(t *testing.T, pods objects, port intstr.IntOrString) int32 {
	for _, p := range get[appsv1.StatefulSet](t, pods, servers).Spec.Template.Spec.Containers[0].Ports {
		if port == intstr.FromString(p.Name) {
			return p.ContainerPort
		}
	}
	return port.IntVal
}

// listeners returns the ports in a release's server config, by the Service that should lead to each.
func listeners(t *testing.T, all objects) map[string]int32 {
	c := configOf(t, all, "chancery", "server.yaml")
	ports := map[string]int32{}
	for service, key := range map[string]string{
		"chancery": "listen", "chancery-servers": "listen", "chancery-server-metrics": "metrics",
		"chancery-inject": "mesh.injection.listen", "chancery-policy": "policy.webhook.listen",
		"chancery-linkerd": "linkerd.listen", "chancery-oidc": "jwt.discovery.listen",
	} {
		if address, ok, _ := unstructured.NestedString(c, strings.Split(key, ".")...); ok {
			_, port, err := net.SplitHostPort(address)
			check(t, err)
			ports["Service/"+service] = intstr.Parse(port).IntVal
		}
	}
	return ports
}

// admits reports whether one release's NetworkPolicies admit anyone to a port of another release's server pods.
func admits(t *testing.T, policies, pods objects, port int32) bool {
	for _, key := range []string{"NetworkPolicy/chancery", "NetworkPolicy/chancery-oidc"} {
		if policies[key] == "" {
			continue
		}
		for _, rule := range get[networkingv1.NetworkPolicy](t, policies, key).Spec.Ingress {
			for _, p := range rule.Ports {
				if resolve(t, pods, *p.Port) == port {
					return true
				}
			}
		}
	}
	return false
}

func wantEgress(t *testing.T, all objects, want string) {
	t.Helper()
	var ports []string
	reachesReplicas := false
	for _, rule := range get[networkingv1.NetworkPolicy](t, all, "NetworkPolicy/chancery").Spec.Egress {
		if len(rule.To) == 1 && rule.To[0].PodSelector != nil && len(rule.Ports) == 1 {
			reachesReplicas = rule.Ports[0].Port.IntVal == listeners(t, all)["Service/chancery"]
			continue
		}
		for _, p := range rule.Ports {
			ports = append(ports, fmt.Sprintf("%s/%s", *p.Protocol, p.Port))
		}
	}
	if got := strings.Join(ports, " "); got != want {
		t.Errorf("egress: got %s, want %s", got, want)
	}
	if !reachesReplicas {
		t.Error("egress: a server cannot reach the other replicas")
	}
}

func TestPortsFollowTheConfig(t *testing.T) {
	all := render(t, webhooks,
		"--set=monitoring.enabled=true,linkerd.enabled=true,jwt.enabled=true,jwt.config.issuer=https://id.example",
		"--set=server.ports.grpc=7001,server.ports.policy=7002,server.config.metrics=[::]:7003",
		"--set=mesh.config.injection.listen=0.0.0.0:7004,server.config.linkerd.listen=:7005",
		"--set=server.config.jwt.discovery.listen=:7006,server.config.bundleEndpoint.listen=:7007",
		"--set=agent.ports.metrics=7008")
	ports := listeners(t, all)
	if len(ports) != 7 {
		t.Fatalf("the config has only %v", ports)
	}
	for name, want := range ports {
		service := get[corev1.Service](t, all, name).Spec
		if got := resolve(t, all, service.Ports[0].TargetPort); want/10 != 700 || got != want ||
			(service.ClusterIP == corev1.ClusterIPNone && service.Ports[0].Port != want) || !admits(t, all, all, want) {
			t.Errorf("%s leads to port %d, want %d: %v", name, got, want, service.Ports)
		}
	}
	if !admits(t, all, all, 7007) || admits(t, all, all, 8443) || admits(t, all, all, 8445) {
		t.Errorf("the wrong ports are open:\n%s", all["NetworkPolicy/chancery"])
	}
	for key, want := range map[string]string{
		"ConfigMap/chancery-agent": "chancery-servers.chancery.svc:7001", agents: "containerPort: 7008}",
		"NetworkPolicy/chancery-agent": "port: 7008}", "Service/chancery-agent-metrics": "port: 7008,",
	} {
		if !strings.Contains(all[key], want) {
			t.Errorf("%s lacks %q", key, want)
		}
	}
	if got := all.pods(t)[servers].Spec.SecurityContext.Sysctls; got != nil {
		t.Errorf("no port is privileged, but the pod has the sysctls %v", got)
	}
}

func TestEgressFollowsTheConfig(t *testing.T) {
	for values, want := range map[string]string{
		`server={"config": {"keys": {"kms": "gcpkms:ring=r"}}}`:                      " TCP/443 TCP/80 TCP/988",
		`server={"config": {"keys": {"kms": "awskms:region=r"}}}`:                    " TCP/443 TCP/80",
		`server={"config": {"policy": {"jwks": {"allowHTTP": true}}}}`:               " TCP/80",
		`networkPolicy.extraEgress=[{"ports": [{"protocol": "UDP", "port": 1792}]}]`: " UDP/1792",
		`server={"env": [{"name": "https_proxy", "value": "http://a:1@proxy.example:3128"}, {"name": "HTTP_PROXY"}],
			"config": {
			"parent": {"vault": {"address": "https://vault.example:8200/"}, "cfssl": {"address": "http://localhost"},
				"chancery": {"server": "[fd00::1]:7001"}},
			"siblings": [{"server": "dns:///sibling.example:7002"}, {}],
			"federation": [{"url": "https://[fd00::2]/bundle:1"}, {"url": "https://b.example:7003?at=:2"}],
			"machines": {"methods": [{"oidc": {"issuer": "https://ci.example:7004"}}, {"x509": {}}]},
			"clusters": [{"issuer": "https://a.example:1"},
				{"issuer": "https://b.example:7005", "discovery": true}]}}`: "" +
			" TCP/8200 TCP/80 TCP/7001 TCP/7002 TCP/443 TCP/7003 TCP/7004 TCP/7005 TCP/3128",
	} {
		all := render(t, "--set-json", "networkPolicy.egressPorts=[]", "--set-json", values)
		wantEgress(t, all, "UDP/53 TCP/53"+want)
	}
}

func TestOpenShiftIsDetected(t *testing.T) {
	const api = "--api-versions=security.openshift.io/v1"
	wantEgress(t, render(t, api), "UDP/53 TCP/53 UDP/5353 TCP/5353 TCP/443 TCP/6443 TCP/8443")
	if all := render(t, api, "--set=openshift=false"); all["RoleBinding/chancery-agent-scc"] != "" {
		t.Error("openshift=false is ignored")
	}
}

func TestPodValues(t *testing.T) {
	const values = `{"labels": {"team": "a"}, "podLabels": {"team": "b", "app.kubernetes.io/name": "other"},
		"env": [{"name": "A", "value": "1"}], "envFrom": [{"secretRef": {"name": "cloud"}}],
		"priorityClassName": "high",
		"podSecurityContext": {"runAsUser": 1000000000}, "securityContext": {"readOnlyRootFilesystem": false},
		"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 7}]}}}`
	all := render(t, "--set-json", "server="+values, "--set-json", "agent="+values)
	for key, pod := range all.pods(t) {
		spec := pod.Spec
		container := pod.Spec.Containers[0]
		longLived := key == servers || key == agents
		for what, ok := range map[string]bool{
			"podLabels":          pod.Labels["team"] == "b" && pod.Labels["app.kubernetes.io/name"] != "other",
			"labels":             !longLived || strings.Contains(all[key], `"team":"a"`),
			"priorityClassName":  spec.PriorityClassName == "high",
			"podSecurityContext": *spec.SecurityContext.RunAsUser == 1e9 && spec.SecurityContext.RunAsGroup != nil,
			"securityContext": !*container.SecurityContext.ReadOnlyRootFilesystem &&
				!*container.SecurityContext.AllowPrivilegeEscalation,
			"affinity": len(spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution) == 1 &&
				(key != servers || spec.Affinity.PodAntiAffinity != nil),
			"env": !longLived || !slices.ContainsFunc(append(spec.InitContainers, container),
				func(c corev1.Container) bool { return len(c.Env) == 0 || c.Env[0].Name != "A" || len(c.EnvFrom) != 1 }),
		} {
			if !ok {
				t.Errorf("%s does not follow %s", key, what)
			}
		}
	}
	if all["ResourceQuota/chancery-priority"] != "" {
		t.Error("a priority class of the user's has a quota")
	}
}

func TestInvalidValues(t *testing.T) {
	for values, want := range map[string]string{
		"server.ports.policy=10250":      "inject and webhook both use port 10250",
		"server.config.listen=localhost": `"localhost" needs a port`,
		"server.ports.inject=1":          "'inject' not allowed",
		"server.env[0].value=a":          "missing property 'name'",

		"server.config.machines.methods[0].x509.claims.serial=83":      "claims.serial was read as 83",
		"server.config.machines.methods[0].aws.claims.region[0]=false": "claims.region was read as false",
	} {
		if _, err := tryRender(t, webhooks, "--set", values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

// A key whose entries are all commented out is null, and Helm then deletes its default.
func TestKeysWithoutEntries(t *testing.T) {
	defaults, err := os.ReadFile(chart + "/values.yaml")
	check(t, err)
	file := filepath.Join(t.TempDir(), "values.yaml")
	check(t, os.WriteFile(file, regexp.MustCompile(`(?m) (\{\}|\[\])$`).ReplaceAll(defaults, nil), 0o600))
	const features = "--set=mesh.enabled=true,linkerd.enabled=true,jwt.enabled=true,monitoring.enabled=true"
	got := render(t, features, "--is-upgrade", "-f", file)
	want := render(t, features, "--is-upgrade")
	if got, want := slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)); !slices.Equal(got, want) {
		t.Errorf("the objects are %v, want %v", got, want)
	}
	for _, key := range []string{"ConfigMap/chancery", "ConfigMap/chancery-agent"} {
		if got[key] != want[key] {
			t.Errorf("got\n%s\nwant\n%s", got[key], want[key])
		}
	}
}

// A rotation to ML-DSA waits for the API server, unless its only webhook is the one that warns about volumes.
func TestServersKnowIfTheWebhookOnlyWarns(t *testing.T) {
	for values, want := range map[string]bool{
		"policy.webhook=auto": true, "policy.webhook=true": false, "policy.webhook=false": false,
		"mesh.enabled=true": false, "linkerd.enabled=true": false,
	} {
		manifests, err := tryRender(t, "--set="+values)
		check(t, err)
		if got := strings.Contains(manifests, "CHANCERY_WEBHOOK_ONLY_WARNS"); got != want {
			t.Errorf("with %s, the variable is set: %t", values, got)
		}
	}
}
