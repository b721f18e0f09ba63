package podauth

import (
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestNodesNeedingAgentsFollowTheAgentPods(t *testing.T) {
	c := newCluster(t, Config{JWKSFile: tokentest.File(t, tokentest.KeySet(t, "rsa"))})
	c.Index = newPodIndex("Kubernetes", &Client{}, c.log)
	c.agents = map[string]bool{"foo/agent": true}
	c.Index.watch = openWatch{}
	c.Index.nodeAgents = c.agents
	pods := c.Index.shared
	expect := func(step string, want ...NodeWithPods) {
		t.Helper()
		if got, synced := c.Index.NodesNeedingAgents(); !synced || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, synced %t; want %v", step, got, synced, want)
		}
	}
	pods.Put(pods.Record(podAs("static", "1", "node-1", "")))
	expect("only a static pod")
	pods.Put(pods.Record(podAs("app", "2", "node-1", "app")))
	expect("no agent", NodeWithPods{Name: "node-1"})

	old := podAs("agent-b", "3", "node-1", "agent")
	next := podAs("agent-a", "4", "node-1", "agent")
	pods.Put(pods.Record(old))
	pods.Put(pods.Record(next))
	expect("two agents", NodeWithPods{"node-1", "foo/agent-b"})
	old.DeletionTimestamp = &metav1.Time{Time: time.Now().Add(-2 * deletionLeeway)}
	pods.Put(pods.Record(old))
	expect("one is overdue", NodeWithPods{"node-1", "foo/agent-a"})
	pods.Drop(pods.Record(next))
	expect("the other is gone", NodeWithPods{Name: "node-1"})
}
