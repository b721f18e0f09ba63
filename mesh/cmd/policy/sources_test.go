package policy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/workloads"
)

func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const (
	allow    = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: a, namespace: shop}\nspec: {rules: [{}]}\n"
	workload = "---\napiVersion: chancery.dev/v1\nkind: Workload\nmetadata: {name: cart, namespace: shop}\nserviceAccount: cart\n"
	test     = "---\napiVersion: chancery.dev/v1\nkind: PolicyTest\nassertions: [{to: \"shop/cart:80\", from: plaintext, want: allow}]\n"
)

// A directory is read recursively. Files of other types are ignored, and objects that are neither policies nor
// workloads are reported.
func TestDirectory(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "a.yaml", allow+workload)
	write(t, dir, "below/b.yml", "apiVersion: v1\nkind: Service\nmetadata: {name: s}\n"+test)
	write(t, dir, "below/c.json", `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","namespace":"shop"},"spec":{}}`)
	write(t, dir, "README.md", "kind: [")
	f := SourceFlags{Files: []string{dir}}
	w, err := f.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(w.policies.objects) != 1 || len(w.workloads.all) != 2 || len(w.Tests) != 1 || len(w.Wrong) != 0 || len(w.Passed) != 1 || !strings.Contains(w.Passed[0], "Service s is neither a policy nor a workload") {
		t.Errorf("%+v", w)
	}
	if err := w.Invalid(); err != nil {
		t.Error(err)
	}
	if _, err := (&SourceFlags{Files: []string{filepath.Join(dir, "below", "none")}}).Load(t.Context()); err == nil {
		t.Error("a file that is not there is none")
	}
	if err := os.Mkdir(filepath.Join(dir, "empty"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := (&SourceFlags{Files: []string{filepath.Join(dir, "empty")}}).Load(t.Context()); err == nil || !strings.Contains(err.Error(), "has no .yaml, .yml or .json files") {
		t.Errorf("an empty folder: %v", err)
	}
}

// TestWrong checks that each kind of invalid input file produces the expected error, with its line number where there
// is one.
func TestWrong(t *testing.T) {
	dir := t.TempDir()
	for text, want := range map[string]string{
		"a: 1\n": ":1: kind is missing",
		"apiVersion: chancery.dev/v1\nkind: Workloads\n":                                                     ":1: Workloads : unknown kind Workloads in chancery.dev/v1; known kinds are PolicyTest and Workload",
		"# c\napiVersion: security.istio.io/v1\nkind: AuthorizationPolcy\nmetadata: {name: x}\n":             ":2: AuthorizationPolcy default/x: kind: ",
		"apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: x}\nspec: {mtl: {}}\n": ":1: PeerAuthentication default/x: spec.mtl: ",
		"apiVersion: chancery.dev/v1\nkind: PolicyTest\nassertions: []\n":                                    "assertions: the list is empty",
		allow + "---\n" + allow:                ", first defined at",
		"kind: X\nkind: Y\n":                   ":2: key \"kind\" occurs twice",
		strings.Repeat("#", yamldoc.MaxFile+1): "larger than",
	} {
		path := write(t, dir, "f.yaml", text)
		w, err := (&SourceFlags{Files: []string{path}}).Load(t.Context())
		if err == nil {
			err = w.Invalid()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60q: got %v, want %s", text, err, want)
		}
	}
}

// TestMesh checks that flags override the mesh config, which overrides the defaults, and that invalid settings are
// rejected.
func TestMesh(t *testing.T) {
	dir := t.TempDir()
	file := write(t, dir, "a.yaml", allow)
	mesh := write(t, dir, "mesh/mesh.yaml", "trustDomain: from.mesh\ntrustDomainAliases: [old.mesh]\nrootNamespace: root\npathNormalization: {normalization: MERGE_SLASHES}\nunknown: 1\n")
	for want, f := range map[string]SourceFlags{
		"[cluster.local] istio-system BASE ":          {},
		"[from.mesh old.mesh] root MERGE_SLASHES ":    {MeshConfig: mesh},
		"[td old.mesh a b] other MERGE_SLASHES istio": {MeshConfig: mesh, TrustDomain: "td", Aliases: []string{"a", "b"}, RootNamespace: "other", Compat: "istio"},
		"[base x] r NONE istio":                       {Base: &policy.Mesh{TrustDomains: []string{"base"}, RootNamespace: "r", Paths: policy.PathNone, Compat: "istio"}, Aliases: []string{"x"}},
	} {
		f.Files = []string{file}
		w, err := f.Load(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m := w.settings.Mesh
		if got := fmt.Sprintf("%v %s %s %s", m.TrustDomains, m.RootNamespace, m.Paths, m.Compat); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if named := strings.Contains(strings.Join(w.remarks.notes, "\n"), "unknown"); named != (f.MeshConfig != "") {
			t.Errorf("%s: notes %q", want, w.remarks.notes)
		}
	}
	bad := write(t, dir, "mesh/bad.yaml", "rootNamespace: [1]\n")
	for want, f := range map[string]SourceFlags{
		"no policies given":         {},
		`--compat "linkerd"`:        {Files: []string{file}, Compat: "linkerd"},
		"reading the mesh config":   {Files: []string{file}, MeshConfig: dir + "/none"},
		"mesh config " + bad + ": ": {Files: []string{file}, MeshConfig: bad},
		"trust domain":              {Files: []string{file}, TrustDomain: "UPPER"},
	} {
		if _, err := f.Load(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// A test applies to the files that it names, relative to its own directory, or else to its own file.
func TestForTest(t *testing.T) {
	dir := t.TempDir()
	own := write(t, dir, "own.yaml", allow+workload+test)
	write(t, dir, "p/policies.yaml", allow)
	named := write(t, dir, "tests/t.yaml", strings.Replace(test, "assertions:", "files: [../p, ../own.yaml]\nassertions:", 1))
	for path, want := range map[string]string{own: "", named: "duplicate AuthorizationPolicy shop/a, first defined at"} {
		w := &Input{}
		if err := w.Read(path, OnlyTests); err != nil {
			t.Fatal(err)
		}
		if len(w.Tests) != 1 || len(w.policies.objects) != 0 {
			t.Fatalf("%s: %+v", path, w)
		}
		about, err := forTest(w.Tests[0], nil)
		if want != "" {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", path, err)
			}
			continue
		}
		if err != nil || len(about.policies.objects) != 1 || len(about.workloads.all) != 1 || len(about.Tests) != 0 {
			t.Errorf("%s: %+v, %v", path, about, err)
		}
	}
	if _, err := forTest(&assert.Test{File: own, MeshConfig: "none.yaml"}, nil); err == nil {
		t.Error("a mesh config that is not there is none")
	}
}

// TestClusterObjects checks that an object from a file overrides the cluster's object of the same name, and that
// terminated pods are not workloads.
func TestClusterObjects(t *testing.T) {
	w := &Input{}
	if err := w.settings.completeMesh("", nil, "", ""); err != nil {
		t.Fatal(err)
	}
	if err := w.Read(write(t, t.TempDir(), "a.yaml", allow), Everything); err != nil {
		t.Fatal(err)
	}
	w.policies.addExisting(w.settings.Parser(), []byte(`{"apiVersion":"security.istio.io/v1","kind":"AuthorizationPolicy","metadata":{"name":"a","namespace":"shop"},"spec":{"action":"DENY","rules":[{}]}}`), "the cluster", &w.remarks)
	w.policies.addExisting(w.settings.Parser(), []byte(`{"apiVersion":"security.istio.io/v1","kind":"AuthorizationPolicy","metadata":{"name":"b","namespace":"shop"},"spec":{"action":"DENY","rules":[{}]}}`), "the cluster", &w.remarks)
	if len(w.policies.objects) != 2 || w.policies.objects[0].Authorization.Action != policy.Allow || len(w.remarks.notes) != 1 || !strings.Contains(w.remarks.notes[0], "overrides the one from the cluster") {
		t.Errorf("%+v, %q", w.policies.objects, w.remarks.notes)
	}
	for _, phase := range []string{"Running", "Pending", "Succeeded", "Failed"} {
		w.addPod([]byte(`{"kind":"Pod","metadata":{"name":"` + strings.ToLower(phase) + `","namespace":"shop"},"spec":{"serviceAccountName":"sa"},"status":{"phase":"` + phase + `"}}`))
	}
	if len(w.workloads.all) != 2 {
		t.Errorf("%v", w.workloads.all)
	}
	own, err := w.settings.ownDomain()
	if err != nil {
		t.Fatal(err)
	}
	if peers := w.workloads.peers(own); len(peers) != 1 || peers[0].String() != "spiffe://cluster.local/ns/shop/sa/sa" {
		t.Errorf("%v", peers)
	}
}

// TestInvalidElsewhere checks that an invalid policy from a server or cluster is reported and denies all traffic to its
// target, while one from a file is an error.
func TestInvalidElsewhere(t *testing.T) {
	bad := []byte(`{"apiVersion":"security.istio.io/v1","kind":"AuthorizationPolicy","metadata":{"name":"bad","namespace":"shop"},"spec":{"rules":[{"tu":[]}]}}`)
	for _, from := range []string{sourceServer, sourceCluster} {
		w := &Input{settings: meshSettings{Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}}}}
		w.policies.addExisting(w.settings.Parser(), bad, from, &w.remarks)
		if err := w.Invalid(); err != nil {
			t.Fatalf("of %s: %v", from, err)
		}
		if len(w.remarks.notes) != 1 || !strings.Contains(w.remarks.notes[0], "shop/bad from "+from+" is invalid and denies all traffic to its target: spec.rules[0].tu") {
			t.Errorf("notes of %s: %q", from, w.remarks.notes)
		}
		for ns, denied := range map[string]bool{"shop": true, "other": false} {
			e, err := w.attach().effective(&workloads.Workload{Workload: policy.Workload{Namespace: ns, Name: "cart"}})
			if err != nil {
				t.Fatal(err)
			}
			if got := e.Decide(policy.Query{Capability: policy.TCP}).Outcome == policy.Denied; got != denied {
				t.Errorf("%s: a workload of %s denies: %t", from, ns, got)
			}
		}
	}
	w := &Input{}
	w.policies.addExisting(w.settings.Parser(), bad, "a.yaml:1", &w.remarks)
	if err := w.Invalid(); err == nil || !strings.Contains(err.Error(), "a.yaml:1: AuthorizationPolicy shop/bad: spec.rules[0].tu") {
		t.Errorf("of a file: %v", err)
	}
}
