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
	c.Index = newPodIndex("Kubernetes", &Client{}, c.log)
	c.agents = map[string]bool{"foo/agent": true}
	c.Index.watch = openWatch{}
	c.Index.nodeAgents = c.agents
	c.Index.shared.Need(podwatch.Needs{Labels: true})
	for name, labels := range map[string]int{"agent": 1, "many": 200, "more": 400, "too-many": 10_000} {
		p := podAs(name, name, "node-1", name)
		p.Labels = map[string]string{}
		for i := range labels {
			p.Labels[strconv.Itoa(i)] = strings.Repeat("x", 63)
		}
		c.Index.shared.Put(c.Index.shared.Record(p))
	}
	list, _ := c.NodePods(csr.Caller{
		Method: csr.MethodToken, Namespace: "foo", ServiceAccount: "agent", PodUID: "agent", Node: "node-1",
	})
	if len(list.Pods) != 2 || len(list.Pods[1].Labels) != 200 || list.Error != "" {
		t.Errorf("%d pods, error %q", len(list.Pods), list.Error)
	}
}
