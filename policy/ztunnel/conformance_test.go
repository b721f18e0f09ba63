package ztunnel

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
)

// goldenSet returns the effective policies of the workload that an input file targets.
func goldenSet(t *testing.T, file string) *policy.Effective {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	objects, others, err := istio.Options{DefaultNamespace: "default"}.ParseYAML(data, file)
	if err != nil || len(others) > 0 || len(objects) == 0 {
		t.Fatalf("%s: %d objects, others %v: %v", file, len(objects), others, err)
	}
	w := policy.Workload{Namespace: objects[len(objects)-1].Ref.Namespace, Labels: map[string]string{"app": "a"}}
	for _, o := range objects {
		if len(o.Errors) > 0 {
			t.Fatalf("%s: %v", file, o.Errors)
		}
	}
	sets := collect.Map([]policy.Workload{w}, attach.NewFixed(nil, policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}}, objects).Set)
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// golden reads the expected messages; an empty file expects none.
func golden(t *testing.T, file string) []*istiosecurity.Authorization {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var out []*istiosecurity.Authorization
	for _, doc := range strings.Split(string(data), "\n---\n") {
		if strings.TrimSpace(doc) == "" {
			continue
		}
		j, err := yaml.YAMLToJSON([]byte(doc))
		if err != nil {
			t.Fatal(err)
		}
		a := &istiosecurity.Authorization{}
		if err := protojson.Unmarshal(j, a); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if a.Namespace == "" { // the same default as for the input
			a.Namespace = "default"
		}
		// Since 1.31.6, ztunnel takes an empty match to hold for every connection. Earlier ones skip it, and so does
		// ztunneltest, because Chancery's output must be right for both.
		for _, g := range a.Groups {
			g.Rules = slices.DeleteFunc(g.Rules, func(r *istiosecurity.Rules) bool {
				return slices.ContainsFunc(r.Matches, func(m *istiosecurity.Match) bool { return proto.Size(m) == 0 })
			})
		}
		out = append(out, a)
	}
	return out
}

func TestConformanceAmbient(t *testing.T) {
	dir := policytest.ConformanceDir(t, "istio-ambient")
	inputs, err := filepath.Glob(filepath.Join(dir, "*-in.yaml"))
	if err != nil || len(inputs) == 0 {
		t.Fatalf("no inputs in %s: %v", dir, err)
	}
	passed := 0
	for _, in := range inputs {
		name := strings.TrimSuffix(filepath.Base(in), "-in.yaml")
		ok := t.Run(name, func(t *testing.T) {
			want := golden(t, filepath.Join(dir, name+".yaml"))
			same(t, want, compiled(goldenSet(t, in)))
		})
		if ok {
			passed++
		}
	}
	fmt.Printf("conformance: %d of %d passed (istio-ambient)\n", passed, len(inputs))
}

// compiled returns the compiled messages, except the static one that all workloads share.
func compiled(e *policy.Effective) []*istiosecurity.Authorization {
	return slices.DeleteFunc(Compile(e).Authorizations, func(a *istiosecurity.Authorization) bool { return a.Name == staticStrict })
}

// same checks that the messages have the same keys, scopes and actions, and are equal or match the same connections.
func same(t *testing.T, want, got []*istiosecurity.Authorization) {
	t.Helper()
	if len(want) != len(got) {
		t.Fatalf("got %d messages, want %d: %v", len(got), len(want), got)
	}
	for i := range want {
		head := func(a *istiosecurity.Authorization) string { return fmt.Sprint(key(a), a.Scope, a.Action) }
		if head(want[i]) != head(got[i]) {
			t.Errorf("got %s, want %s", head(got[i]), head(want[i]))
		}
	}
	if n := differences(want, got); n > 0 {
		t.Errorf("%d connections are decided otherwise; got %v, want %v", n, got, want)
	}
}

// differences compares two lists of policies pairwise, and counts the connections that only one of a pair matches.
func differences(a, b []*istiosecurity.Authorization) int {
	n := 0
	for i := range min(len(a), len(b)) {
		if proto.Equal(a[i], b[i]) {
			continue
		}
		for _, c := range connections() {
			if ztunneltest.Matches(a[i], c) != ztunneltest.Matches(b[i], c) {
				n++
			}
		}
	}
	return n
}

// connections returns all combinations of the identities, addresses and ports in the inputs.
func connections() []ztunneltest.Connection {
	var out []ztunneltest.Connection
	ids := []string{"", "spiffe://principal/ns/ns/sa/sa", "spiffe://cluster.local/ns/ns/sa/sa", "spiffe://cluster.local/ns/cfg/sa/sa-only", "spiffe://cluster.local/ns/default/sa/sa-not-only",
		"spiffe://principal-prefix-x/ns/ns-prefix-a/sa/x-suffix-principal", "spiffe://from-mix-principal", "spiffe://cluster.local/ns/from-mix-ns/sa/x", "spiffe://cluster.local/ns/to-mix-ns/sa/x",
		"spiffe://cluster.local/ns/only-l4-ns/sa/x", "spiffe://cluster.local/ns/when-l4-l7-ns/sa/x", "spiffe://cluster.local/ns/when-l4-ns/sa/x", "spiffe://cluster.local/ns/other/sa/other"}
	for _, id := range ids {
		for _, source := range []string{"1.2.3.4", "5.6.7.8", "10.10.10.10", "20.20.20.20", "2.2.3.4", "90.168.10.1", "192.168.10.7"} {
			for _, port := range []uint16{80, 91, 800, 8080, 9001, 9090, 9999} {
				for _, to := range []string{"10.10.10.10", "90.10.10.10"} {
					out = append(out, ztunneltest.Connection{Identity: id, Source: netip.MustParseAddr(source), Destination: netip.AddrPortFrom(netip.MustParseAddr(to), port)})
				}
			}
		}
	}
	return out
}
