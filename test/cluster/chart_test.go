package cluster

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

// prepareJob matches the objects of that Job, which looks for every feature, whether the values turn it on or not.
var prepareJob = regexp.MustCompile(`(?s)# Source: chancery/templates/prepare\.yaml\n.*?(\n---|$)`)

func TestMeshValues(t *testing.T) {
	const on = "mesh.enabled=true,"
	for _, c := range []struct {
		values      string
		with, lacks []string
	}{
		{"naming.enabled=true", nil, []string{"mesh:", "inject", "jwt"}},
		{"agent.podAnnotations.a=b", []string{`/enable-ds-eviction":"false"`, `"a":"b"`}, nil},
		{"policy.webhook=auto", []string{"name: volumes.chancery.dev"}, []string{"name: policy.chancery.dev"}},
		{"policy.webhook=false", nil, []string{"chancery-policy"}},
		{"server.config.policy.clusters[0].name=other", nil, []string{"chancery-policy"}},
		{"agent.enabled=false", nil, []string{"chancery-policy"}},
		{"server.externalService=null", nil, []string{"chancery-external"}},
		{"server.externalService.type=LoadBalancer,server.externalService.loadBalancerSourceRanges={10.0.0.0/8}",
			[]string{"chancery-external", "type: LoadBalancer", `["10.0.0.0/8"]`}, []string{"nodePort"}},
		{"admin=null", []string{"name: chancery-viewer", "name: admin,"}, []string{"from-values", "pods/exec"}},
		{"server.config.adminListen=:9000", []string{"name: admin, containerPort: 9000}"}, []string{"127.0.0.1:8445"}},
		{"server.config.viewers={spiffe://a/b}", []string{"name: admin, containerPort: 8445}"}, []string{"adminListen"}},
		{"server.config.scopes[0].admins={spiffe://a/b}", []string{"containerPort: 8445}"}, []string{"adminListen"}},
		{"server.config.scopes[0].kubernetesUsers={sam}",
			[]string{"chancery-scoped-from-values", "[manage]", `kind: User, name: "sam"`, "127.0.0.1:8445"}, nil},
		{"admin.enabled=false", nil, []string{"admin", "Admins"}},
		{"admin.viewers.groups={on:call},server.replicas=2",
			[]string{`kind: Group, name: "on:call"`, `["chancery-0","chancery-1"]`}, []string{"chancery-admin-from-values"}},
		{"admin.viewers.user={bob}", []string{"Error:", "user"}, nil},
		{"agent.updateStrategy=null,commonLabels=null", []string{`{"maxUnavailable":"10%"}`}, nil},
		{"agent.updateStrategy.rollingUpdate.maxUnavailable=3", []string{`{"maxUnavailable":3}`}, nil},
		{"agent.updateStrategy.rollingUpdate.maxSurge=1", []string{"Error:", "maxSurge"}, nil}, // one agent owns the socket
		{on + "mesh.injection.accessLog=all", nil, []string{"accessLog"}},                      // so that a rollback can read the config
		{on + "mesh.injection.accessLog=exceptions", []string{"accessLog: exceptions"}, nil},
		{"spire=null", nil, []string{"spiffe.io", "socketAliases", "--spiffe-driver"}},
		{"spire.csiDriver=true", []string{"name: csi.spiffe.io", "--spiffe-driver"}, []string{"clusterspiffeids"}},
		{"spire.clusterSPIFFEIDs.enabled=true", []string{"clusterSPIFFEIDs: {}", "nodes]"}, []string{"csi.spiffe.io"}},
		{"jwt.enabled=false", nil, []string{"jwt", "chancery-oidc"}},
		{"jwt.enabled=true", []string{"jwt: {}"}, []string{"chancery-oidc"}},
		{"jwt.enabled=true,jwt.config.issuer=https://id.example/a,jwt.config.discovery.maxAge=1m",
			[]string{"issuer: https://id.example/a", "listen: :8081", "maxAge: 1m", "name: chancery-oidc"}, nil},
		{"mesh.enabled=false", nil, []string{"mesh:", "inject"}},
		{on + "naming.enabled=false", []string{
			"- chancery-inject.ca.svc", "port: 10250}", `["kube-system","ca","chancery-agents"]`,
			"[services]", "[endpointslices]", "nodes]", "[destinationrules, sidecars, envoyfilters]", "[events]", "workloadentries",
		}, []string{"CustomResourceDefinition", "kuma.io", "gateways"}},
		{on + "mesh.config.ztunnel.x=y", []string{"[gateways]"}, nil},
		{on + "mesh.injection.enabled=false,mesh.passthrough=false,mesh.config.rootNamespace=root,agent.enabled=false",
			[]string{"passthrough: false", "rootNamespace: root"}, []string{"inject", "mutatingwebhook"}},
		{on + "mesh.injection.resources.limits.cpu=2,mesh.injection.proxyImage=e:1,imagePullSecrets[0].name=pull",
			[]string{`cpu: "2"`, "proxyImage: e:1", "- pull\n"}, nil},
		{on + "mesh.injection=null", []string{"kind: MutatingWebhookConfiguration"}, nil},
		{on + "mesh.config.kuma.mode=report", []string{"[kuma.io]"}, []string{"dataplanes"}},
		{on + "mesh.installCRDs=true", []string{"plural: peerauthentications", "group: networking.istio.io"}, nil},
		{on + "agent.enabled=false", []string{"Error:", "needs agent.enabled"}, nil},
		{on + "mesh.injection.image=x", []string{"Error:", "image"}, nil},
	} {
		out, err := exec.CommandContext(t.Context(), filepath.Join(process.Tool(t, "kubernetes"), "bin/helm"),
			"template", "chancery", filepath.Join(process.Root(t), "deploy/helm/chancery"), "-n", "ca", "--no-hooks",
			"--kube-version", "1.34.0", "--set", "image=chancery,"+c.values).CombinedOutput()
		if (err != nil) != slices.Contains(c.with, "Error:") {
			t.Errorf("%s: %v: %s", c.values, err, out)
		}
		out = prepareJob.ReplaceAll(out, nil)
		for _, text := range slices.Concat(c.with, c.lacks) {
			if want := slices.Contains(c.with, text); strings.Contains(string(out), text) != want {
				t.Errorf("%s: contains %q should be %t", c.values, text, want)
			}
		}
	}
}

func TestEveryObjectHasTheLabels(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), filepath.Join(process.Tool(t, "kubernetes"), "bin/helm"),
		"template", "ca", filepath.Join(process.Root(t), "deploy/helm/chancery"), "--kube-version", "1.34.0", "--set",
		`image=x,commonLabels.team=a,commonLabels.app\.kubernetes\.io/name=x,mesh.enabled=true,mesh.installCRDs=true,`+
			"monitoring.enabled=true,linkerd.enabled=true,linkerd.installCRDs=true,kuma.installCRDs=true,openshift=true").Output()
	if err != nil {
		t.Fatal(err)
	}
	for text := range strings.SplitSeq(string(out), "\n---\n") {
		var o struct {
			Kind     string
			Metadata metav1.ObjectMeta
			Spec     struct {
				Selector struct{ MatchLabels map[string]string }
				Template struct{ Metadata metav1.ObjectMeta }
			}
		}
		if err := yaml.Unmarshal([]byte(text), &o); err != nil {
			t.Fatal(err)
		}
		for _, labels := range []map[string]string{o.Metadata.Labels, o.Spec.Template.Metadata.Labels} {
			if labels != nil && (labels["team"] != "a" || labels["app.kubernetes.io/instance"] != "ca") {
				t.Errorf("%s %s has the labels %v", o.Kind, o.Metadata.Name, labels)
			}
		}
		selector := o.Spec.Selector.MatchLabels
		const name = "app.kubernetes.io/name"
		selects := len(selector) == 1 && selector[name] == o.Spec.Template.Metadata.Labels[name]
		if (o.Kind != "" && o.Metadata.Labels == nil) || (strings.HasSuffix(o.Kind, "Set") && !selects) {
			t.Errorf("%s %s has no labels, or does not select its pods by their name", o.Kind, o.Metadata.Name)
		}
	}
}
