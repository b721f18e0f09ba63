package meshagent

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

const minimal = `
server: 127.0.0.1:8443
serverRoots: roots.pem
tokenFile: token
identity: spiffe://cluster.local/ns/foo/sa/web
`

func load(t *testing.T, text string) (*agent.Settings, string, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "agent.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := agent.Load(file, []agent.Extension{Extension})
	return s, file, err
}

// loadMesh returns the mesh's part of a valid config.
func loadMesh(t *testing.T, text string) settings {
	t.Helper()
	s, _, err := load(t, text)
	if err != nil {
		t.Fatal(err)
	}
	c := s.Extensions[0].(*Config)
	return settings{Config: *c, sidecar: must(c.workload(s.ID()))}
}

func TestDocumentedDefaults(t *testing.T) {
	if s := loadMesh(t, minimal); s.sidecar != nil || s.DenialsNamePolicies {
		t.Errorf("got %+v", s)
	}
}

func TestEveryFieldArrives(t *testing.T) {
	s := loadMesh(t, minimal+`
labels: {app: web}
gateway: {name: gw, class: istio-waypoint, waypoint: true, services: [{kind: Service, name: web}, {group: networking.istio.io, kind: ServiceEntry, namespace: bar, name: api}]}
denialsNamePolicies: true
`)
	host, _ := os.Hostname()
	if want := (&policy.Workload{Namespace: "foo", ServiceAccount: "web", Name: host, Labels: map[string]string{"app": "web"}, Gateway: &policy.Gateway{
		Name: "gw", Class: "istio-waypoint", Waypoint: true, Services: []policy.TargetRef{
			{Kind: "Service", Namespace: "foo", Name: "web"}, {Group: "networking.istio.io", Kind: "ServiceEntry", Namespace: "bar", Name: "api"}},
	}}); !reflect.DeepEqual(s.sidecar, want) || !s.DenialsNamePolicies {
		t.Errorf("the workload is %+v, want %+v", s.sidecar, want)
	}
	labels := filepath.Join(t.TempDir(), "labels")
	if err := os.WriteFile(labels, []byte("app=\"api\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if s := loadMesh(t, minimal+"labelsFile: "+labels); s.sidecar.Labels["app"] != "api" {
		t.Errorf("with a file of labels it is %+v", s)
	}
	if s := loadMesh(t, minimal+"labels: {}"); s.sidecar == nil || len(s.sidecar.Labels) != 0 {
		t.Errorf("without labels it is %+v", s)
	}
}

func TestConfigErrors(t *testing.T) {
	for _, c := range []struct{ old, new, field, right string }{
		{"tokenFile", "gateway: {name: gw}\ntokenFile", "gateway requires labels", "labels: {}"},
		{"tokenFile", "labels: {}\ngateway: {class: a}\ntokenFile", "gateway: name is missing", "Gateway object"},
		{"tokenFile", "labels: {}\ngateway: {name: gw, waypoint: true, services: [{name: a}]}\ntokenFile", "gateway: services[0]", "kind: Service"},
		{"tokenFile", "labels: {a: " + strings.Repeat("x", 64) + "}\ntokenFile", "labels: ", "at most 63"},
		{"tokenFile", "labels: {}\nlabelsFile: labels\ntokenFile", "labels and labelsFile are both set", "set one"},
		{"tokenFile", "labelsFile: labels\ntokenFile", "labelsFile: ", "labels"},
		{"tokenFile", "bundle: here\nlabelsFile: here.policies\ntokenFile", "bundle with .policies, which is written, and labelsFile", "must be different paths"},
		{"ns/foo/sa/web", "web\nlabels: {}", "labels: ", "/ns/NAMESPACE/sa/ACCOUNT"},
	} {
		_, file, err := load(t, strings.Replace(minimal, c.old, c.new, 1))
		if err == nil || !strings.HasPrefix(err.Error(), "config "+file+": "+c.field) || !strings.Contains(err.Error(), c.right) {
			t.Errorf("%q: got %v; want %s and %q", c.new, err, c.field, c.right)
		}
	}
}

func TestOnlyASidecarAgentHasLabelsOrAGateway(t *testing.T) {
	for mode, config := range map[string]string{
		"machine": "machine: {}\n", "node": "server: a:1\nserverRoots: r\ntokenFile: t\ntrustDomain: a\nnode: {}\n",
	} {
		for _, key := range []string{"labels: {}", "labelsFile: l", "gateway: {name: g}"} {
			name, _, _ := strings.Cut(key, ":")
			_, _, err := load(t, config+key)
			if err == nil || !strings.Contains(err.Error(), name+" cannot be combined with "+mode) {
				t.Errorf("%s: %v", key, err)
			}
		}
	}
}

func TestAMissingLabelsFileHidesNoErrorOfAnotherHostsConfig(t *testing.T) {
	check := func(more string) error {
		return agent.Check([]byte(minimal+"labelsFile: none\n"+more), t.TempDir()+"/a.yaml", true, []agent.Extension{Extension}).Err
	}
	if err := check(""); err != nil {
		t.Error(err)
	}
	if err := check("gateway: {class: a}"); err == nil || !strings.Contains(err.Error(), "name is missing") {
		t.Errorf("got %v", err)
	}
}
