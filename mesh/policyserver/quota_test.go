package policyserver

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/test/wait"
)

// idle is a policy for no workload, with about this many values.
func idle(namespace, name string, values int) []byte {
	return fmt.Appendf(nil, `{"apiVersion":"security.istio.io/v1","kind":"AuthorizationPolicy","metadata":{"namespace":%q,`+
		`"name":%q,"annotations":{"a":%q}},"spec":{"selector":{"matchLabels":{"app":"none"}}}}`,
		namespace, name, strings.Repeat(",", values))
}

func isClosed(set *policy.Set) bool {
	return set != nil && len(set.Authorizations) == 1 && set.Authorizations[0].Ref.Kind == policy.KindLimit
}

func TestQuotaCountsObjectsPerNamespace(t *testing.T) {
	a := attach.New(policy.Mesh{})
	in := newIntake(percluster.Of(a), fetch.New(fetch.Config{}), defaultRoot, slog.New(slog.DiscardHandler))
	closed := func(namespace string) bool {
		set, _, _ := a.Subscribe(policy.Workload{Namespace: namespace}).Set()
		return isClosed(set)
	}
	read := func(namespace string, i, values int) watch.Read {
		data := idle(namespace, fmt.Sprint("p", i), values)
		return watch.Read{Object: parse.Parser{}.ParseJSON(data, "c"), JSON: data}
	}
	var all []watch.Read
	for i := range maxNamespaceObjects + 200 {
		all = append(all, read("tenant", i, 0))
	}
	const kind = "AuthorizationPolicy"
	in.Replace("c", kind, append(slices.Clip(all), read("bank", 0, 0)))
	if n, _ := in.Counted(); n != maxNamespaceObjects+1 || len(a.Objects()) != n || !closed("tenant") || closed("bank") ||
		len(in.refusedStatuses()) != maxNamedRefusals || in.needsList("c") {
		t.Fatalf("%d objects are kept; closed are %q", n, a.Closed())
	}
	if a.Peer(policy.Workload{Namespace: "tenant"}).Mode != policy.Strict {
		t.Error("clients may send plaintext, although a PeerAuthentication may have been refused")
	}
	for _, r := range all[:200] {
		in.Drop("c", r.Ref)
	}
	if !closed("tenant") || !in.needsList("c") {
		t.Fatal("the namespace opens without its refused objects, or they are not asked for")
	}
	if in.Replace("c", kind, all[200:]); closed("tenant") || in.needsList("c") {
		t.Fatal("the namespace stays closed")
	}
	for _, r := range []watch.Read{all[0], read("tenant", 300, 500_000)} { // one more, and an update that is too large
		if in.Put("c", r); !closed("tenant") {
			t.Error("the namespace stays open")
		}
		if in.Drop("c", r.Ref); closed("tenant") {
			t.Error("the namespace stays closed without the refused object")
		}
	}
	in.Put("c", read(defaultRoot, 0, 500_000))
	in.Put(sourceFiles, read("bank", 0, 500_000))
	in.Replace("c", kind, nil)
	charged := in.quotas.used.Fullest().Max(in.quotas.wanted.Fullest())
	if a.Closed() != nil || charged != (quota.Cost{}) {
		t.Errorf("closed are %q, and %v is charged", a.Closed(), charged)
	}
}

// A namespace is never open while one of its objects is missing, and is closed only if they do not all fit.
func TestClosureDoesNotDependOnOrder(t *testing.T) {
	const limit = 5
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		a := attach.New(policy.Mesh{})
		in := newIntake(percluster.Of(a), fetch.New(fetch.Config{}), defaultRoot, slog.New(slog.DiscardHandler))
		in.quotas.used.Limit.Count = limit
		in.quotas.wanted.Limit.Count = limit
		tenant := a.Subscribe(policy.Workload{Namespace: "tenant"})
		bank := a.Subscribe(policy.Workload{Namespace: "bank"})
		untouched, _, _ := bank.Set()
		live := map[policy.Ref]watch.Read{}
		for step := range 60 {
			data := idle("tenant", fmt.Sprint("p", random.IntN(9)), random.IntN(100))
			r := watch.Read{Object: parse.Parser{}.ParseJSON(data, "c"), JSON: data}
			if random.IntN(5) < 2 {
				delete(live, r.Ref)
				in.Drop("c", r.Ref)
			} else {
				live[r.Ref] = r
				in.Put("c", r)
			}
			if set, _, _ := tenant.Set(); !isClosed(set) && len(a.Objects()) != len(live) {
				t.Fatalf("seed %d, step %d: open with %d of %d objects", seed, step, len(a.Objects()), len(live))
			}
			if in.needsList("c") {
				in.Replace("c", "", slices.Collect(maps.Values(live)))
			}
			set, _, _ := tenant.Set()
			if other, _, _ := bank.Set(); isClosed(set) != (len(live) > limit) || other != untouched {
				t.Fatalf("seed %d, step %d: with %d objects, closed are %q", seed, step, len(live), a.Closed())
			}
		}
	}
}

func TestLargestNamespaceGivesWayInTheFileOfValidVersions(t *testing.T) {
	object := func(namespace string, size int) goodObject {
		return goodObject{Object: make([]byte, size), namespace: namespace}
	}
	kept, omitted := withinFile([]goodObject{object("a", 600), object("a", 600), object("b", 700)}, 2000)
	if len(kept) != 1 || kept[0].namespace != "b" || !slices.Equal(omitted, []string{"a"}) {
		t.Errorf("%d objects are kept, and %q omitted", len(kept), omitted)
	}
}

func (w *fixture) eventually(what string, ok func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(wait.Limit); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.t.Fatalf("timed out: %s; trouble is %q", what, w.sources.failures(0))
		}
	}
}

func TestClustersNamespaceDefaultsAndQuota(t *testing.T) {
	c := newCluster(t)
	c.role.Rules = []rbacv1.PolicyRule{
		{APIGroups: []string{"security.istio.io", ""}, Verbs: []string{"list", "watch", "patch"}, Resources: []string{
			"authorizationpolicies", "authorizationpolicies/status", "peerauthentications", "requestauthentications", "pods",
		}},
		{APIGroups: []string{linkerd.Group, linkerd.GatewayGroup}, Verbs: []string{"list", "watch"}, Resources: []string{"*"}},
		{APIGroups: []string{""}, Verbs: []string{"list", "watch"}, Resources: []string{"namespaces"}},
	}
	c.allow(2)
	w := newFixtureOf(t, &Config{Clusters: []ClusterConfig{{Name: "east"}}},
		[]clusters.Config{{Name: "east", Kubeconfig: c.kubeconfig}})
	env := w.env
	env.Linkerd = new(linkerd.Defaults())
	env.Metrics = prometheus.NewRegistry()
	var err error
	w.Controller, err = w.settings.Open(env)
	c.must(err)
	w.sub = w.attachers.All().Subscribe(policy.Workload{Namespace: "shop"})
	troubled := func(text string) bool { return strings.Contains(strings.Join(w.sources.failures(0), "\n"), text) }
	shop := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: "shop", Annotations: map[string]string{"config.linkerd.io/default-inbound-policy": "deny"},
	}}
	_, err = c.Client.CoreV1().Namespaces().Create(t.Context(), shop, metav1.CreateOptions{})
	c.must(err)
	w.run()

	w.eventually("the permission is asked for", func() bool { return troubled("may list and watch namespaces") })
	if set, _, _ := w.sub.Set(); set != nil {
		t.Errorf("without the defaults of namespaces, a workload gets %+v", set)
	}
	c.allow(3)
	w.until("the default applies", func(s *policy.Set) bool { return s != nil && s.Port(80).Ref.Name == "deny" })
	shop.Annotations = nil
	_, err = c.Client.CoreV1().Namespaces().Update(t.Context(), shop, metav1.UpdateOptions{})
	c.must(err)
	w.until("the default is gone", func(s *policy.Set) bool { return len(s.Ports) == 0 })

	objects := c.dynamic.Resource(schema.GroupVersionResource{
		Group: "security.istio.io", Version: "v1", Resource: "authorizationpolicies",
	}).Namespace("shop")
	for _, name := range []string{"first", "second"} {
		o := new(unstructured.Unstructured)
		c.must(o.UnmarshalJSON(idle("shop", name, 250_000)))
		_, err = objects.Create(t.Context(), o, metav1.CreateOptions{})
		c.must(err)
	}
	w.until("the namespace is closed", isClosed)
	w.eventually("the operator and the author are told", func() bool {
		o, err := objects.Get(t.Context(), "second", metav1.GetOptions{})
		return err == nil && strings.Contains(fmt.Sprint(o.Object["status"]), "exceed its quota") &&
			troubled("namespace shop: all traffic is denied")
	})
	c.must(objects.Delete(t.Context(), "first", metav1.DeleteOptions{}))
	w.until("the namespace is open", func(s *policy.Set) bool { return !isClosed(s) })
	if all := w.attachers.All().Objects(); len(all) != 1 || all[0].Ref.Name != "second" {
		t.Errorf("%d objects are kept; want the refused one", len(all))
	}
}
