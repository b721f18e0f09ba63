package destinationrule

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

var cart = registry.Name{Namespace: "shop", Name: "cart"}

const cartHost = "cart.shop.svc.cluster.local"

// index treats the earlier objects as the older ones.
func index(objects ...*registry.Object) *Index {
	return NewIndex(objects, Config{
		RootNamespace: "root", ClusterDomain: "cluster.local", Scope: func(string) string { return "" },
	})
}

// modes returns the mode on port 80 for clients of the namespaces shop, web, acme and root, with the label app=a.
func modes(rules []mesh.Rule) string {
	var all []string
	d := &mesh.Destination{Ports: []mesh.Port{{Number: 80}}, Rules: rules}
	for _, namespace := range []string{"shop", "web", "acme", "root"} {
		seen := d.For(mesh.Client{Namespace: namespace, Labels: map[string]string{"app": "a"}})
		all = append(all, strings.TrimPrefix(cmp.Or(string(seen.Ports[0].TLS.Mode), "auto"), "ISTIO_"))
	}
	return strings.Join(all, " ")
}

func TestPrecedenceAndReach(t *testing.T) {
	short := strings.NewReplacer(
		"MESH", "trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}", "OFF", "trafficPolicy: {tls: {mode: DISABLE}}",
		"FILES", "trafficPolicy: {tls: {mode: SIMPLE, caCertificates: /ca.pem}}",
		"BAD", "trafficPolicy: {tls: {mode: SIMPLE, caCrl: a}}",
		"SELECT", "workloadSelector: {matchLabels: {app: a}}", "CART", cartHost)
	for _, c := range []struct{ rules, want, problem string }{
		{"shop cart, subsets: [{name: a}]; shop CART, MESH", "MUTUAL MUTUAL MUTUAL MUTUAL", ""},
		{"shop cart, OFF; shop cart, MESH", "DISABLE DISABLE DISABLE DISABLE", "older rule"},
		{"shop cart, OFF, exportTo: [.]; shop cart, MESH", "MUTUAL MUTUAL MUTUAL MUTUAL", ""},
		{"shop cart, MESH, exportTo: [.]; shop cart, OFF, exportTo: [., web]", "MUTUAL DISABLE auto auto", ""},
		{"shop cart, OFF; shop cart, MESH, SELECT", "MUTUAL DISABLE DISABLE DISABLE", ""},
		{"shop '*', OFF, SELECT; shop cart, MESH", "MUTUAL MUTUAL MUTUAL MUTUAL", ""},
		{"shop cart, OFF, workloadSelector: {}", "DISABLE auto auto auto", ""},
		{"root '*.local', OFF; shop cart, MESH", "MUTUAL MUTUAL MUTUAL MUTUAL", ""},
		{"root '*.local', OFF, exportTo: [.]; shop cart, MESH", "MUTUAL MUTUAL MUTUAL DISABLE", ""},
		{"shop cart, trafficPolicy: {portLevelSettings: [{port: {number: 80}, tls: {mode: ISTIO_MUTUAL}}," +
			"{port: {number: 80}, tls: {}}]}", "MUTUAL MUTUAL MUTUAL MUTUAL", ""},

		{"shop cart, FILES", "SIMPLE CLOSED CLOSED CLOSED", "names files"},
		{"shop cart, trafficPolicy: {tls: {mode: SIMPLE, caCertificates: system}}", "SIMPLE SIMPLE SIMPLE SIMPLE", ""},
		{"acme CART, FILES", "auto auto SIMPLE auto", ""},
		{"root CART, FILES", "SIMPLE SIMPLE SIMPLE SIMPLE", ""},

		{"shop cart, OFF; shop cart, BAD", "CLOSED CLOSED CLOSED CLOSED", ""},
		{"shop cart, BAD, exportTo: [web]", "auto CLOSED auto auto", ""},
		{"shop other, BAD", "auto auto auto auto", ""},
		{"acme CART, BAD", "auto auto CLOSED auto", ""},
		{"acme CART, OFF; acme 'a b', BAD", "auto auto CLOSED auto", ""},
		{"root '*', BAD", "CLOSED CLOSED CLOSED CLOSED", ""},
	} {
		var objects []*registry.Object
		for text := range strings.SplitSeq(short.Replace(c.rules), "; ") {
			namespace, spec, _ := strings.Cut(text, " ")
			objects = append(objects, object(t, namespace, "host: "+spec))
		}
		x := index(objects...)
		rules, problems := x.For(cart, 1)
		problems = append(problems, x.Problems...)
		if got := modes(rules); got != c.want || (c.problem == "") != (len(problems) == 0) ||
			!strings.Contains(fmt.Sprint(problems), c.problem) {
			t.Errorf("%s: got %s, %v; want %s, %q", c.rules, got, problems, c.want, c.problem)
		}
	}
}

func TestLimitsCloseOnlyTheNamespaceThatExceedsThem(t *testing.T) {
	sized := func(namespace, host string, kib int) *registry.Object {
		return object(t, namespace, fmt.Sprintf("host: %q, trafficPolicy: {tls: {mode: SIMPLE, subjectAltNames: [%s]}}",
			host, strings.Repeat(strings.Repeat("a", 1020)+",", kib)))
	}
	times := func(n int, o *registry.Object) []*registry.Object { return slices.Repeat([]*registry.Object{o}, n) }
	others := []*registry.Object{
		object(t, "shop", "host: cart, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}"),
		object(t, "web", "host: '*', trafficPolicy: {tls: {mode: DISABLE}}"),
	}
	var crowd []*registry.Object
	for i := range 36 {
		crowd = append(crowd, sized(fmt.Sprint("n", i), cartHost, 13))
	}
	for cause, c := range map[string]struct {
		objects  []*registry.Object
		clusters int
	}{
		"namespace's rules for one service": {times(5, sized("acme", cartHost, 15)), 1},
		"wildcard rules":                    {times(1, sized("acme", "*.local", 2)), 1},
		"times its ports":                   {times(1, sized("acme", cartHost, 15)), 1000},
		"namespace's rules exceed":          {append(times(140, sized("acme", "x", 15)), sized("acme", "*", 1)), 1},
		"all namespaces":                    {append(crowd, times(4, sized("acme", cartHost, 15))...), 1},
	} {
		x := index(slices.Concat(others, c.objects)...)
		rules, problems := x.For(cart, c.clusters)
		problems = append(problems, x.Problems...)
		if got := modes(rules); got != "MUTUAL DISABLE CLOSED MUTUAL" ||
			!strings.Contains(fmt.Sprint(problems), cause) ||
			slices.ContainsFunc(problems, func(p Problem) bool { return p.Object.Namespace != "acme" || !p.Closed }) {
			t.Errorf("%s: got %s, %v", cause, got, problems)
		}
		if x.Cost(cart) != index(others...).Cost(cart) {
			t.Errorf("%s: the rules count against the service's namespace", cause)
		}
	}
}
