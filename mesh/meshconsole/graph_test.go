package meshconsole

import (
	"fmt"
	"html"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// podsOf returns one pod for each NAMESPACE/NAME.
func podsOf(names ...string) (all []policy.Workload) {
	for _, name := range names {
		namespace, short, _ := strings.Cut(name, "/")
		all = append(all, policy.Workload{Namespace: namespace, Name: short, ServiceAccount: short,
			Labels: map[string]string{"app": short}})
	}
	return all
}

func manifest(api, kind, name, spec string) []byte {
	namespace, short, _ := strings.Cut(name, "/")
	return fmt.Appendf(nil, `{"apiVersion": %q, "kind": %q, "metadata": {"namespace": %q, "name": %q}, "spec": {%s}}`,
		api, kind, namespace, short, spec)
}

// istio returns an object that selects the workload with its name, or its whole namespace if the name is "all".
func istio(kind, name, spec string) []byte {
	if _, app, _ := strings.Cut(name, "/"); app != "all" {
		spec = fmt.Sprintf(`"selector": {"matchLabels": {"app": %q}}, %s`, app, spec)
	}
	return manifest("security.istio.io/v1", kind, name, spec)
}

func from(field string, values ...string) string {
	return fmt.Sprintf(`"from": [{"source": {%q: ["%s"]}}]`, field, strings.Join(values, `", "`))
}

// rowsOf returns the text of each row of a page's tables.
func rowsOf(body string) (all []string) {
	for _, row := range regexp.MustCompile(`(?s)<th scope="row".*?</tr>`).FindAllString(body, -1) {
		text := regexp.MustCompile(`<[^>]*>`).ReplaceAllString(strings.ReplaceAll(row, "</li>", ";"), " ")
		all = append(all, strings.Join(strings.Fields(html.UnescapeString(text)), " "))
	}
	return all
}

func wantRows(t *testing.T, body string, want ...string) {
	t.Helper()
	if got := rowsOf(body); !slices.Equal(got, want) {
		t.Errorf("the rows are:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func smallMesh() *fakeReplica {
	const allow, peer = "AuthorizationPolicy", "PeerAuthentication"
	unenforced := enforcement.Authorization.Judge(dataplane.None, 0, false)
	return &fakeReplica{Name: "a", Live: "a",
		pods: podsOf("shop/cart", "shop/closed", "shop/search", "shop/web", "ops/logs", "ops/metrics", "bank/bare",
			"bank/ledger"),
		notices: map[string][]enforcement.Notice{"bare": {{Policy: "AuthorizationPolicy bank/bare", Verdict: unenforced}}},
		objects: [][]byte{
			istio(peer, "shop/all", `"mtls": {"mode": "STRICT"}`),
			istio(peer, "bank/ledger", `"mtls": {"mode": "STRICT"}, "portLevelMtls": {"9090": {"mode": "PERMISSIVE"}}`),
			istio(allow, "shop/cart", `"rules": [{`+from("principals", "example.org/ns/shop/sa/web", "other.org/job")+`}, {`+
				from("namespaces", "ops")+`, "to": [{"operation": {"paths": ["/metrics"]}}]}]`),
			istio(allow, "shop/closed", `"rules": []`),
			istio(allow, "shop/search", `"action": "DENY", "rules": [{`+from("serviceAccounts", "ops/logs")+`}]`),
			istio(allow, "ops/logs", `"rules": [{}]`),
			istio(allow, "bank/bare", `"rules": []`),
		}}
}

func TestCoverageCountsOnlyWhatIsEnforced(t *testing.T) {
	get := browse(t, smallMesh().serve(t))
	wantRows(t, get("mesh"),
		"bank 2 1 not enforced 0 of 2 1 on some ports 0 of 2 1 open to all",
		"ops 2 0 of 2 2 with plaintext 0 of 2 2 open to all",
		"shop 4 4 of 4 2 of 4 1 open to all 1 partly restricted")
	get("mesh?q=OPS", "1–1 of 1")

	// Another replica knows the same pods, and a proxy for the one that seemed to have none.
	a := smallMesh()
	b := smallMesh()
	b.Name = "c"
	b.notices = nil
	wantRows(t, browse(t, a.serve(t), b.serve(t))("mesh?q=bank"),
		"bank 2 0 of 2 1 with plaintext 1 on some ports 1 of 2 1 open to all")

	// A replica that does not know the pod yet says nothing about its proxy.
	b.pods = podsOf("bank/ledger")
	for _, get := range []func(string, ...string) string{browse(t, a.serve(t), b.serve(t)), browse(t, b.serve(t), a.serve(t))} {
		wantRows(t, get("mesh?q=bank"), "bank 2 1 not enforced 0 of 2 1 on some ports 0 of 2 1 open to all")
	}

	// Nor does a replica that knows only another pod of the same workload.
	first := deploymentPod("web", "v1", 0)
	second := deploymentPod("web", "v1", 1)
	a = &fakeReplica{Name: "a", Live: "a", pods: []policy.Workload{first, second},
		notices: map[string][]enforcement.Notice{second.Name: smallMesh().notices["bare"]}}
	b = &fakeReplica{Name: "c", Live: "a", pods: []policy.Workload{first}}
	for _, get := range []func(string, ...string) string{browse(t, a.serve(t), b.serve(t)), browse(t, b.serve(t), a.serve(t))} {
		wantRows(t, get("mesh"), "shop 1 1 not enforced 0 of 1 0 of 1")
	}
}

func TestCoverageOfDefaultPoliciesAndInvalidDryRuns(t *testing.T) {
	withDefault := func(name, defaultPolicy string) policy.Workload {
		p := podsOf(name)[0]
		p.Pod = &policy.Pod{Annotations: map[string]string{"config.linkerd.io/default-inbound-policy": defaultPolicy}}
		return p
	}
	a := &fakeReplica{Name: "a", Live: "a", pods: []policy.Workload{
		withDefault("cluster/web", "cluster-unauthenticated"), withDefault("deny/web", "deny"),
		podsOf("invalid/web")[0], withDefault("mesh/web", "all-authenticated"), withDefault("replicas/web", "deny"),
		withDefault("rollout/web", "deny"), withDefault("rollout/web", "all-unauthenticated"),
		withDefault("rollout/web", "deny"),
	}, objects: [][]byte{[]byte(`{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
		"metadata": {"namespace": "invalid", "name": "all", "annotations": {"istio.io/dry-run": "true"}},
		"spec": {"rules": [{"from": [{"source": {"ipBlocks": ["no address"]}}]}]}}`)}}
	b := &fakeReplica{Name: "c", Live: "a", pods: []policy.Workload{withDefault("replicas/web", "all-unauthenticated")}}
	wantRows(t, browse(t, a.serve(t), b.serve(t))("mesh"),
		"cluster 1 0 of 1 1 with plaintext 0 of 1 1 open to all",
		"deny 1 1 of 1 1 of 1",
		"invalid 1 0 of 1 1 with plaintext 0 of 1 1 open to all",
		"mesh 1 1 of 1 0 of 1 1 open to all",
		"replicas 1 0 of 1 1 on some ports 0 of 1 1 partly restricted",
		"rollout 1 0 of 1 1 on some ports 0 of 1 1 partly restricted")
}

func TestGraphNamesTheWidestGroupsOfCallers(t *testing.T) {
	get := browse(t, smallMesh().serve(t))
	body := get("graph?namespace=shop")
	wantRows(t, body,
		"shop/cart Every workload in ops: some requests; web in shop: all requests; /job of other.org: all requests;",
		"shop/closed No known caller;",
		"shop/search Every workload in bank: all requests; Every workload in shop: all requests; "+
			"metrics in ops: all requests;",
		"shop/web Every workload with mutual TLS: all requests;")
	if n := strings.Count(body, `d="M0 `) - 3; n != 7 || strings.Contains(body, "is cut") { // 3 are in the legend
		t.Errorf("the graph has %d edges, want 7 and no cut:\n%s", n, body)
	}
	wantRows(t, get("graph?q=ledger"),
		"bank/ledger Anyone even in plaintext: some requests; Every workload with mutual TLS: all requests;")
	get("graph?q=bare", "Others may get through")
	get("graph?namespace=hop", "No workload matches")

	// A policy that names a namespace admits more than the one account that it has now.
	get = browse(t, (&fakeReplica{Name: "a", Live: "a", pods: podsOf("bank/teller", "pay/ledger", "shop/db"),
		objects: [][]byte{istio("AuthorizationPolicy", "shop/db",
			`"rules": [{`+from("namespaces", "pay")+`}, {`+from("serviceAccounts", "bank/teller")+`}]`)}}).serve(t))
	wantRows(t, get("graph?q=db"), "shop/db Every workload in pay: all requests; teller in bank: all requests;")
}

func TestLinkerdsGrantsCount(t *testing.T) {
	const api = "policy.linkerd.io/"
	get := browse(t, (&fakeReplica{Name: "a", Live: "a", pods: podsOf("shop/cart", "shop/web"), objects: [][]byte{
		manifest(api+"v1beta3", "Server", "shop/cart", `"podSelector": {"matchLabels": {"app": "cart"}}, "port": 80`),
		manifest(api+"v1beta3", "HTTPRoute", "shop/items", `"parentRefs": [{"group": "policy.linkerd.io",
			"kind": "Server", "name": "cart"}], "rules": [{"matches": [{"method": "PUT", "path": {"value": "/items"}}]}]`),
		manifest(api+"v1alpha1", "AuthorizationPolicy", "shop/web", `"targetRef": {"group": "policy.linkerd.io",
			"kind": "HTTPRoute", "name": "items"}, "requiredAuthenticationRefs": [{"kind": "ServiceAccount", "name": "web"}]`),
	}}).serve(t))
	wantRows(t, get("mesh"), "shop 2 0 of 2 1 with plaintext 1 on some ports 0 of 2 1 open to all 1 partly restricted")
	wantRows(t, get("graph?q=cart"), "shop/cart Anyone even in plaintext: some requests;") // on its other ports

	route := &policy.Route{Hosts: []string{"*.shop"}, Rules: []policy.RouteRule{{Matches: []policy.RouteMatch{{
		Method: "PUT", Path: policy.Value{Type: policy.Regex, Text: `/items/\d+`},
		Query: []policy.NamedValue{{Name: "v", Value: policy.Value{Type: policy.Exact, Text: "2"}}},
	}}}}, Grants: []*policy.Grant{{Clients: policy.ClientsListed, Accounts: []string{"shop/web"}}}}
	e, err := policy.NewEffective(&policy.Set{Mesh: policy.Mesh{TrustDomains: []string{"example.org"}, Paths: policy.PathBase},
		Peer: policy.PeerModes{Mode: policy.Permissive}, Ports: []policy.PortPolicy{{Routes: []*policy.Route{route}}}})
	if err != nil {
		t.Fatal(err)
	}
	got, _, _ := reachOf(new(workloads.Workload), e, e.Aliases().Own(), []account{{namespace: "shop", name: "cart"}, {namespace: "shop", name: "web"}})
	if !slices.Equal(got, []reach{reachNone, reachSome}) {
		t.Errorf("the reach on a route is %v; want none for cart, and some for web", got)
	}
}

func TestALargeGraphSaysThatItIsCut(t *testing.T) {
	r := &fakeReplica{Name: "a", Live: "a"}
	for i := range 100 {
		name := fmt.Sprintf("shop/w%02d", i)
		r.pods = append(r.pods, podsOf(name)...)
		r.objects = append(r.objects, istio("AuthorizationPolicy", name,
			`"rules": [{`+from("principals", fmt.Sprint("*", i%10), "example.org/ns/shop/sa/w00")+`}]`))
	}
	get := browse(t, r.serve(t))
	body := get("graph", "The graph is cut.", "It shows 12 of 100 workloads", "no box of their own", "and more")
	if n := strings.Count(body, "<small>"); n != graphSources+1+graphTargets {
		t.Errorf("the graph has %d boxes", n)
	}
	get(consoletest.Matches(`rel="next" href="./(.*?)"`, body)[0], "13–24 of 100", "shop/w23")

	var paths []string
	for i := range 2100 {
		paths = append(paths, fmt.Sprintf(`"/p%d"`, i))
	}
	r = &fakeReplica{Name: "a", pods: podsOf("shop/web"), objects: [][]byte{istio("AuthorizationPolicy", "shop/web",
		`"rules": [{"to": [{"operation": {"paths": [`+strings.Join(paths, ",")+`]}}]}]`)}}
	browse(t, r.serve(t))("graph", "too many rules to try them all")
}

// The graph decides once for all accounts of a namespace that no policy names.
func TestAccountsThatShareADecisionAreAlike(t *testing.T) {
	var accounts []account
	for _, namespace := range []string{"a", "ab", "b"} {
		for _, name := range []string{"a", "api", "sa", "web", "web-2", "x-web", "z"} {
			accounts = append(accounts, account{namespace: namespace, name: name})
		}
	}
	principals := []string{"*", "*web", "*/sa/api", "*b/sa/z", "example.org/ns/a*", "example.org/ns/b/sa/*",
		"example.org/ns/a/sa/web*", "old.org/ns/ab/sa/z", "cluster.local/ns/b/sa/sa", "*a"}
	values := map[string][]string{"principals": principals, "notPrincipals": principals,
		"namespaces": {"a", "a*", "*b"}, "notNamespaces": {"b"}, "serviceAccounts": {"a/z", "ab/web"}}
	fields := []string{"principals", "notPrincipals", "namespaces", "notNamespaces", "serviceAccounts"}
	random := rand.New(rand.NewPCG(1, 2))
	seen := map[reach]bool{}
	for range 300 {
		var objects []policy.Object
		var texts []string
		for i := range 1 + random.IntN(3) {
			field := fields[random.IntN(len(fields))]
			spec := fmt.Sprintf(`"action": %q, "rules": [{%s%s}]`, []string{"ALLOW", "DENY"}[random.IntN(2)],
				from(field, values[field][random.IntN(len(values[field]))]),
				[]string{"", `, "to": [{"operation": {"methods": ["PUT"]}}]`}[random.IntN(2)])
			data := manifest("security.istio.io/v1", "AuthorizationPolicy", fmt.Sprint("a/p", i), spec)
			objects = append(objects, parse.Parser{}.ParseJSON(data, ""))
			texts = append(texts, spec)
		}
		sets := collect.Map(podsOf("a/web"), attach.NewFixed(nil, policy.Mesh{TrustDomains: []string{"example.org", "old.org"}}, objects).Set)
		e, err := policy.NewEffective(sets[0])
		if err != nil {
			t.Fatal(err)
		}
		got, _, trial := reachOf(new(workloads.Workload), e, e.Aliases().Own(), accounts)
		for i, a := range accounts {
			id, _ := trust.WorkloadID(e.Aliases().Own(), a.namespace, a.name)
			if seen[got[i]] = true; got[i] != trial.reach(id) {
				t.Fatalf("%s has the reach %d, but %d by itself, under %q", id, got[i], trial.reach(id), texts)
			}
		}
	}
	if len(seen) != 3 {
		t.Errorf("only these reaches occurred: %v", seen)
	}
}
