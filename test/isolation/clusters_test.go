package isolation

import (
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/test/process"
)

// otherCluster sorts before east, because names break ties.
const otherCluster = "central"

// intrudesAcross reports a resource for ztunnel that is east's without east having declared it. The other cluster may
// add its own pods and GLOBAL Services.
func intrudesAcross(m proto.Message) error {
	// One that only the workloads which name it get would show as a change of those.
	if a, ok := m.(*istiosecurity.Authorization); ok && !mentions(m, "heartbeat") &&
		a.Scope != istiosecurity.Scope_WORKLOAD_SELECTOR {
		return errors.New("is another cluster's policy")
	}
	address, _ := m.(*istioworkload.Address)
	for service := range address.GetWorkload().GetServices() {
		if strings.HasSuffix(service, "/ledger.bank.svc.cluster.local") {
			return errors.New("joins a LOCAL Service")
		}
	}
	return nil
}

// intrudesAnywhere reports any resource that east's heartbeat did not cause.
func intrudesAnywhere(m proto.Message) error {
	if mentions(m, "heartbeat") {
		return nil
	}
	return errors.New("has appeared")
}

// startTwoClusters serves east and another cluster that has the same objects, and freezes east's clients.
func startTwoClusters(t *testing.T, isolated bool) (*watchers, *cluster) {
	east := startCluster(t)
	other := startCluster(t)
	other.check(other.post("/api/v1/namespaces", object{"metadata": object{"name": "kuma-system"}}))
	w := watch(startMesh(east, other, isolated), intrudesAcross)
	w.settle("the start")
	w.settle("the start")
	for _, o := range w.victims() {
		if o.freeze(); o == w.onDemand || o == w.filters {
			o.mu.Lock()
			o.intrudes = intrudesAnywhere
			o.mu.Unlock()
		}
	}
	w.ztunnel.mu.Lock()
	defer w.ztunnel.mu.Unlock()
	maps.DeleteFunc(w.ztunnel.baseline, func(name string, _ proto.Message) bool { // its own pods may change
		return strings.Contains(name, " "+otherCluster+"/")
	})
	return w, other
}

// lose stops the other cluster's API server, and restarts the server and the agents without it.
func (w *watchers) lose(other *cluster) {
	other.Stop()
	w.settle("the loss of the other cluster")
	w.stop()
	w.start()
	w.settle("a restart without the other cluster")
}

func TestInvariant13ClustersDoNotAffectEachOther(t *testing.T) {
	if !process.Full() {
		t.Skip("it takes two API servers and a minute; set CHANCERY_FULL=1")
	}
	seed := begin(t)
	w, other := startTwoClusters(t, true)
	token := (&mesh{cluster: other}).token("istio-system", "ztunnel", "chancery")
	witness := observe(t, &observer{name: "the other cluster's WDS"}, w.followWDS(otherCluster, token))
	admin := newTenant(other, seed)
	admin.in = []string{"bank", "bank", "shop", "istio-system", "kuma-system"}
	admin.templates = append(admin.templates, load("clusterwide.yaml")...)
	for round := range 8 {
		admin.scatter()
		other.apply(objectsOf(fmt.Sprintf(heartbeat, 1000+round)))
		process.Eventually(t, waitTimeout, "the server has read the other cluster", func() error {
			return witness.has(fmt.Sprintf("service-%d.heartbeat", 1000+round))
		})
		w.settle(fmt.Sprintf("round %d of seed %d", round, seed))
	}
	for _, k := range kinds() {
		if k.kind != "Namespace" && k.kind != "Node" && admin.written[k] == 0 {
			t.Errorf("the other cluster has stored no object of kind %s", k.kind)
		}
	}
	w.lose(other)
}

// Without policy.isolateClusters, the other cluster's restrictions apply.
func TestAnotherClusterOnlyRestricts(t *testing.T) {
	if !process.Full() {
		t.Skip("it takes two API servers and a minute; set CHANCERY_FULL=1")
	}
	begin(t)
	w, other := startTwoClusters(t, false)
	finds := func(want ...string) {
		t.Helper()
		process.Eventually(t, waitTimeout, "the findings", func() error {
			out, _ := w.Admin(t, "status", "-o", "json").Output()
			for _, id := range []string{"policy.conflict", "policy.inherited", "naming.conflict"} {
				if len(out) == 0 || (want == nil && strings.Contains(out, id)) {
					return fmt.Errorf("equal clusters have a finding:\n%s", out)
				}
			}
			for _, text := range want {
				if !strings.Contains(out, text) {
					return fmt.Errorf("the status lacks %q:\n%s", text, out)
				}
			}
			return nil
		})
	}
	finds()
	// This pod has no ALLOW policy of its own, so it inherits one. That must not reach the pod ledger.
	w.apply(objectsOf(`{apiVersion: v1, kind: Pod, metadata: {name: open, namespace: bank, annotations: {test/ip: 10.1.0.9}},
 spec: {serviceAccountName: open, nodeName: node, containers: [{name: app, image: app}]}}`))
	w.ztunnel.mu.Lock()
	delete(w.ztunnel.baseline, "Address east//Pod/bank/waypoint") // it has none either
	w.ztunnel.mu.Unlock()
	other.apply(load("grants.yaml"))
	other.check(other.patch(t.Context(), "/api/v1/namespaces/bank", object{"metadata": object{
		"annotations": object{"config.linkerd.io/default-inbound-policy": "all-unauthenticated"},
	}}))
	finds("bank/default differs between cluster central and cluster east", "bank/everyone is ignored",
		"ExternalService rates of cluster central disagrees", "the clients of bank/ledger in cluster east reject")
	w.settle("the other cluster's grants")

	for _, o := range []*observer{w.filters, w.server, w.ztunnel} {
		o.mu.Lock()
		o.baseline = nil
		o.mu.Unlock()
	}
	other.apply(objectsOf(`{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy,
 metadata: {name: ledger-deny, namespace: bank}, spec: {action: DENY, rules: [{from: [{source: {namespaces: [intruder]}}]}]}}`))
	inherited := func() error { return errors.Join(w.filters.has("intruder"), w.ztunnel.has("intruder")) }
	process.Eventually(t, waitTimeout, "east inherits the denial", inherited)
	finds("policy.inherited", "bank/ledger-deny restricts")
	for cluster, want := range map[string]string{"east": "STRICT", otherCluster: "DISABLE", "": "give --cluster"} {
		out, _ := w.Admin(t, "policy", "explain", "--from", "intruder/a", "--to", "bank/ledger:8080",
			"--cluster", cluster).CombinedOutput()
		if !strings.Contains(out, want) || (cluster == "east" && !strings.Contains(out, "ledger-deny")) {
			t.Errorf("policy explain --cluster %q lacks %q or the denial:\n%s", cluster, want, out)
		}
	}
	process.Eventually(t, waitTimeout, "the denial is stored", func() error {
		return exec.Command("grep", "-q", "intruder", w.Path("policy-objects.json")).Run()
	})
	w.lose(other)
	if err := inherited(); err != nil {
		t.Errorf("after a restart without the other cluster: %v", err)
	}
}
