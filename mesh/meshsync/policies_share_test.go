package meshsync

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestOneNamespaceCannotTakeAllSubscriptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		large := strings.Repeat("a", 256<<10)
		ask := func(namespace, node string, n int) *PolicyStream {
			s := w.registry.Open("spiffe://td/ns/"+namespace+"/sa/sa", "192.0.2.1:1", node, func() {})
			var all []*chanceryv1.PolicyWorkload
			for i := range n {
				all = append(all, workload(fmt.Sprint(i), fmt.Sprint(node, "/", i, large), ""))
				all[i].Namespace = namespace
			}
			s.Subscribe(all)
			return s
		}
		var streams []*PolicyStream
		for node := range 10 {
			streams = append(streams, ask("tenant", fmt.Sprint(node), 15))
		}
		other := ask("bank", "another node", 10)
		if used := w.registry.namespaces.Used("tenant").Bytes; used > maxPolicyBytes/2 || len(other.items) != 10 {
			t.Errorf("the tenant takes %d bytes, and the other namespace has %d subscriptions", used, len(other.items))
		}
		for _, s := range append(streams, other) {
			s.Close()
		}
		if most := w.registry.namespaces.Fullest(); most.Count != 0 || most.Bytes != 0 {
			t.Errorf("%v is still charged", most)
		}
	})
}

// The bubble fails the test if a goroutine outlives it, and the streams stay open.
func TestOneServerHoldsThePodsOfAFullCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, perNode = 600, 250
		w := newTestRegistry(t)
		w.attacher.Ready("files")
		for node := range nodes {
			var pods []*chanceryv1.NodePod
			var asked []*chanceryv1.PolicyWorkload
			for i := range perNode {
				uid := fmt.Sprintf("%018d%018d", node, i)
				pods = append(pods, &chanceryv1.NodePod{
					Uid: uid, Namespace: "foo", Name: "web-" + uid, ServiceAccount: uid[33:],
				})
				asked = append(asked, &chanceryv1.PolicyWorkload{Key: uid, PodUid: uid})
			}
			a := w.open(fmt.Sprint(node))
			a.SetPods(pods)
			if a.Subscribe(asked); node == nodes-1 {
				eq(t, "sets for the last node", len(a.update().GetPolicies()), perNode)
			}
		}
		eq(t, "subscriptions", w.registry.all, nodes*perNode)
		eq(t, "distinct workloads", len(w.registry.entries), perNode)
		w.attacher.Put("files", deny("foo", "p", "", "bad"))
		eq(t, "sets computed for a change", w.attacher.Touched(), perNode)
	})
}
