package preflight

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func chartFile(t *testing.T, name string) string {
	return filepath.Join(process.Root(t), "deploy/helm/chancery", name)
}

func load(t *testing.T, s Sources) Values {
	t.Helper()
	v, err := s.Load()
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestDefaultsMatchTheChart(t *testing.T) {
	data, err := os.ReadFile(chartFile(t, "values.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	values, err := parseValues(data)
	if err != nil {
		t.Fatal(err)
	}
	var want Values
	if data, _ = json.Marshal(values); json.Unmarshal(data, &want) != nil {
		t.Fatal("values.yaml does not fit Values")
	}
	if got := load(t, Sources{}); !reflect.DeepEqual(got, want) {
		t.Errorf("the defaults are\n%+v\nbut the chart's are\n%+v", got, want)
	}
	if data, _ := os.ReadFile(chartFile(t, "Chart.yaml")); !strings.Contains(string(data), ">="+minVersion+"-0") {
		t.Errorf("the chart's kubeVersion is not %s", minVersion)
	}
}

func TestSchemaMatchesTheChart(t *testing.T) {
	want, err := os.ReadFile(chartFile(t, "values.schema.json"))
	if err != nil || !bytes.Equal(chartSchema, want) {
		t.Errorf("the schema is not the chart's; run go generate ./deploy/preflight (%v)", err)
	}
	load(t, Sources{Files: []string{chartFile(t, "values.yaml")}})
}

func render(t *testing.T, set string) ([]byte, error) {
	return exec.Command(process.Tool(t, "kubernetes/bin/helm"), "template", chartFile(t, ""), "-n", "a",
		"--is-upgrade", "--skip-tests", "--kube-version", "1.34.0", "--set", "image=x,"+set).CombinedOutput()
}

func TestPermissionsMatchTheChart(t *testing.T) {
	for _, set := range []string{
		"",
		"mesh.enabled=true,mesh.installCRDs=true",
		"certManager.enabled=true",
		"server.enabled=false,remoteServers.addresses={ca.example:8443}",
		"agent.enabled=false,server.priorityClassName=,networkPolicy.enabled=false,policy.webhook=true",
	} {
		out, err := render(t, set)
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		// Helm stores the release in a Secret
		want := map[string]bool{"secrets": true}
		got := map[string]bool{}
		for _, kind := range regexp.MustCompile(`(?m)^kind: (\w+)`).FindAllStringSubmatch(string(out), -1) {
			want[strings.Replace(strings.ToLower(kind[1])+"s", "ys", "ies", 1)] = true
		}
		for _, c := range (&Install{Values: load(t, Sources{Set: []string{set}})}).creations() {
			got[c.resource] = true
		}
		if !maps.Equal(got, want) {
			t.Errorf("%q: the check covers\n%v, but the chart has\n%v", set, got, want)
		}
	}
}

func TestValuesThatHelmRejects(t *testing.T) {
	for set, want := range map[string]string{
		"server.storage.classname=a":                 "the keys there are className, size",
		"admin.viewers.user={a}":                     `no value "admin.viewers.user"`,
		"admin.admins.users[0]=":                     "admin.admins.users[0] must have a length",
		"cluster.tokenReview=nevr":                   `must be one of ["never","fallback","always"]`,
		"openshift={a}":                              "openshift must be one of",
		"trustDomain=Example.org":                    "trustDomain must match",
		"stateNamespace=../nodes":                    "stateNamespace must match",
		"server.replicas=many":                       "server.replicas must be of type integer, not string",
		"server.replicas=0":                          "must be at least 1",
		"networkPolicy.egressPorts={1,65536}":        "egressPorts[1] must be at most 65535",
		"server.env[0].value=secret":                 "server.env[0] must have the key name",
		"server.podLabels.a=true":                    "server.podLabels.a must be of type string",
		"agent.affinity.node.a=b":                    `the key "node" in affinity must be one of`,
		"server.configFiles._a=secret":               `the key "_a" in server.configFiles must match`,
		"trustDomain=A-secret":                       "trustDomain must match",
		"agent.tolerations={}":                       "agent.tolerations[0] must be of type object, not string",
		"agent.brokers={shop/proxy,}":                "agent.brokers[1] must match",
		"server.replicas=1,server.replicas.a=secret": "--set: unable to parse key",
		"mesh.enabled=true,agent.enabled=false":      "needs agent.enabled",
		"linkerd.enabled=true,policy.enabled=false":  "needs policy.enabled",
		"stateNamespace=a":                           "stateNamespace must differ",
		"backup.namespace=chancery-state":            "backup.namespace must differ",
	} {
		v, err := Sources{Set: []string{set}}.Load()
		if err == nil {
			err = (&Install{Namespace: "a", Values: v}).Check()
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want %q", set, err, want)
		}
		if process.Full() {
			if _, err := render(t, set); err == nil {
				t.Errorf("Helm accepts %s", set)
			}
		}
	}
}

func TestCRDsMatchTheChart(t *testing.T) {
	const all = "mesh.enabled=true,mesh.installCRDs=true,kuma.installCRDs=true," +
		"linkerd.enabled=true,linkerd.installCRDs=true,certManager.enabled=true"
	out, err := render(t, all)
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	crd := regexp.MustCompile(`(?ms)^kind: CustomResourceDefinition$.*?^  name: (\S+)`)
	for _, match := range crd.FindAllStringSubmatch(string(out), -1) {
		want = append(want, match[1])
	}
	v := load(t, Sources{Set: []string{all}})
	got := slices.Concat(slices.Collect(maps.Values(v.crds()))...)
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("the CRDs are %q, but the chart's are %q", got, want)
	}
}

func TestValuesMergeAsInHelm(t *testing.T) {
	v := load(t, Sources{
		Files: []string{chartFile(t, "values-autopilot.yaml"), "-"},
		Stdin: strings.NewReader("\ufefftrustDomain: a\r\nserver: {replicas: 5}\r\n---\r\n" +
			"server: {storage: {className: slow}}\r\n"),
		Set: []string{
			`trustDomain=b,server.nodeSelector.kubernetes\.io/os=null,server.nodeSelector.pool=a\,b`,
			"networkPolicy.egressPorts[0]=16443,imagePullSecrets[0].name=x,cluster.nodeAgents={a/b,c/d},openshift=true",
		},
		SetString: []string{"server.storage.className=1"},
	})
	if v.Agent.Enabled || v.TrustDomain != "b" || v.Server.Replicas != 5 || v.Server.Storage.ClassName != "1" ||
		v.Server.Storage.Size != "10Gi" || v.OpenShift != true ||
		!maps.Equal(v.Server.NodeSelector, map[string]string{"pool": "a,b"}) ||
		!slices.Equal(v.NetworkPolicy.EgressPorts, []int{16443}) {
		t.Errorf("got %+v", v)
	}
}

func TestBadValues(t *testing.T) {
	for set, want := range map[string]string{
		"agent":                    `--set: key "agent" has no value`,
		"a..b=secret":              `--set: key map "a" has no value`,
		"a[99999999]=1":            "greater than maximum supported index",
		"a={b":                     "list must terminate with '}'",
		"stateNamespace=null":      "not a valid namespace name",
		"server.cacertsSecret=a/b": "not a valid Secret name",
	} {
		v, err := Sources{Set: []string{set}}.Load()
		if err == nil {
			err = (&Install{Namespace: "a", Values: v}).Check()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", set, err, want)
		}
	}
	if _, err := (Sources{Files: []string{"-"}, Stdin: strings.NewReader("- a")}).Load(); err == nil {
		t.Error("a list was accepted as values")
	}
}
