package podauth

import (
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/kube/podwatch"
)

func TestAPodWithTooManyLabelsIsLeftOutOfItsNode(t *testing.T) {
	c := newCluster(t, Config{JWKSFile: tokentest.File(t, tokentest.KeySet(t, "rsa"))})
	c.pods = newPodWatch("Kubernetes", &Client{}, c.log)
	c.agents = map[string]bool{"foo/agent": true}
	c.pods.watch = openWatch{}
	c.pods.nodeAgents = c.agents
	c.pods.shared.Need(podwatch.Needs{Labels: true})
	for name, labels := range map[string]int{"agent": 1, "many": 200, "more": 400, "too-many": 10_000} {
		p := podAs(name, name, "node-1", name)
		p.Labels = map[string]string{}
		for i := range labels {
			p.Labels[strconv.Itoa(i)] = strings.Repeat("x", 63)
		}
		c.pods.shared.Put(c.pods.shared.Record(p))
	}
	list, _ := c.NodePods(csr.Caller{
		Method: csr.MethodToken, Namespace: "foo", ServiceAccount: "agent", PodUID: "agent", Node: "node-1",
	})
	if len(list.Pods) != 2 || len(list.Pods[1].Labels) != 200 || list.Error != "" {
		t.Errorf("%d pods, error %q", len(list.Pods), list.Error)
	}
}
