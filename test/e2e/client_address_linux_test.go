package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/test/process"
)

// An application sees its clients at the remote address only while both its pod's rules and its agent are of this
// release, and a gateway never does. No mix loses a request, and a connection keeps its address when the agent changes.
func TestClientAddressFollowsTheRulesAndTheAgent(t *testing.T) {
	t.Parallel()
	if !process.Full() {
		t.Skip("restarts nine agents; set CHANCERY_FULL=1")
	}
	const local, remote = "127.0.0.6", "192.88.99.6"
	released := releasedBinary(t)
	outside := newPodNetwork(t)
	k := SharedKube(t)
	namespace := k.Namespace(t, "source")
	cluster := k.Cluster(k.AdminKubeconfig)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{t.TempDir()}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
	})
	s.Start(t)
	s.WaitReady(t)
	old := outside.startPodWith(k, s, namespace, "old", "node-a", "10.231.0.2", podOptions{binary: released})
	current := outside.startPodWith(k, s, namespace, "current", "node-a", "10.231.0.3", podOptions{})
	edge := outside.startPodWith(k, s, namespace, "edge", "node-a", "10.231.0.4",
		podOptions{labels: map[string]string{gateway.ProxiesLabel: "0"}})
	pods := []*netPod{old, current, edge}
	var urls []string
	var held []net.Conn
	for _, p := range pods {
		p.serve(8080, func(w http.ResponseWriter, r *http.Request) {
			host, _, _ := net.SplitHostPort(r.RemoteAddr)
			io.WriteString(w, host)
		})
		p.serve(8081, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })
		go serveEcho(p.listen(t, "0.0.0.0:6379"))
		urls = append(urls, fmt.Sprintf("http://%s:8081/", p.addr))
	}
	expect := func(inCurrent string) {
		t.Helper()
		for p, want := range map[*netPod]string{old: local, current: inCurrent, edge: local} {
			outside.expect(p.envoy, fmt.Sprintf("http://%s:8080/", p.addr), want)
			held = append(held, awaitEcho(t, outside.netns, p.addr+":6379"))
		}
		for _, conn := range held {
			if err := carriesData(conn); err != nil {
				t.Errorf("the open connection to %s: %v", conn.RemoteAddr(), err)
			}
		}
	}
	expect(remote)
	defer outside.keepCalling("hello", urls...)()
	for _, agent := range []struct{ binary, want string }{{"", remote}, {released, local}, {"", remote}} {
		for _, p := range pods {
			p.agent.Kill()
			p.agent.binary = agent.binary
			p.agent.Start(t)
		}
		for _, p := range pods {
			p.envoy.WaitFor(t, waitTimeout, "the proxy follows its agent", func() error {
				page, _ := p.agent.get(t, "/proxies")
				return contains(string(page), "synced")
			})
		}
		expect(agent.want)
	}
}
