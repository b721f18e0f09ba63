package cluster

import (
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

// fast shortens the lifetimes and waits, so that renewals and a rotation fit into a test.
const fast = " --set server.replicas=2,server.config.profile.defaultTTL=90s,server.config.profile.maxTTL=90s,server.config.connections.drainDelay=2s" +
	",server.config.publishing.kubeletSync=1s,server.config.publishing.reread=1s"

const (
	clientID = "spiffe://cluster.local/ns/demo/sa/client"
	webID    = "spiffe://cluster.local/ns/demo/sa/web"
)

// agentPID expands to the process ID of a node's agent.
const agentPID = "$(pgrep -f '^/chancery agent ')"

func testTraffic(n *node) {
	n.step("install")
	n.sh(n.documented(guide, "Install the chart") + fast + exposed)
	n.sh("kubectl apply -f test/cluster/testdata/crd.yaml")
	l := deployExample(n)
	stop := l.start(n)

	n.step("a machine joins")
	_, fromMachine := joinMachine(n)
	fromMachine()

	n.step("leaf renewal")
	l.awaitRenewal(n)

	n.step("why and the console")
	testInspection(n)

	n.step("kill -9 of the agent")
	n.sh("kill -9 " + agentPID)
	n.await(`kubectl -n chancery-agents get pods -o json |
		jq -c '.items[].status.containerStatuses[] | [.name, .restartCount, .ready]'`, `["agent",1,true]`)

	n.step("root rotation")
	rotateRoot(n, "")
	testRoles(n)

	n.step("helm upgrade")
	n.sh("ctr -n k8s.io images tag $IMAGE images.test/chancery:2")
	upgrade(n, 2, "IMAGE=images.test/chancery:2\n"+n.documented(guide, "Upgrade"))
	l.awaitRenewal(n)
	stop()
	fromMachine()

	n.step("isolation")
	testIsolation(n, l)
	n.step("policies")
	testPolicies(n, l)
}

// rotateRoot rotates the root and waits for the end of the rotation.
func rotateRoot(n *node, flags string) {
	n.Helper()
	before := n.sh(showRoots)
	n.sh("admin rotate start --root" + flags + "; admin rotate status -w")
	if strings.Contains(n.sh(showRoots), before) {
		n.Fatal("the old root is still trusted")
	}
}

// testIsolation runs a third pod, whose Envoy requests the SVIDs of the other two.
func testIsolation(n *node, l *load) {
	n.sh(`kubectl apply -f test/cluster/testdata/third.yaml; kubectl -n demo wait --for=condition=Ready --timeout=3m pod/third`)
	ip := n.sh("kubectl -n demo get pod third -o jsonpath={.status.podIP}")
	for _, id := range []string{clientID, webID} {
		n.await("grep -h 'unknown resource' /var/log/pods/chancery-agents_*/agent/*.log", id)
	}
	const own = "spiffe://cluster.local/ns/demo/sa/third"
	for _, script := range []string{"busybox wget -qO- http://" + ip + ":9901/certs", "kubectl -n demo logs third -c cli"} {
		n.await(script, own)
		if out := n.sh(script); strings.Contains(out, clientID) || strings.Contains(out, webID) {
			n.Errorf("the third pod has another pod's SVID:\n%s", out)
		}
	}
	n.fails("kubectl -n demo exec third -c shell -- /busybox touch /run/chancery/x", "Read-only")
	n.fails("/images/chancery-*/chancery svid fetch --socket /run/chancery/agent.sock", "not_in_a_pod")

	// Secure naming: the third pod's valid SVID is rejected when web's traffic is routed to it.
	rule := " PREROUTING -p tcp --dport 8443 -d $(kubectl -n demo get service web -o jsonpath={.spec.clusterIP}) -j DNAT --to " + ip
	n.await("busybox wget -qO- http://"+ip+":9901/ready", "LIVE") // or the 503 is for a refused connection
	n.sh("iptables -t nat -I" + rule)
	l.awaitError(n, "status 503")
	l.awaitError(n, "TLS_error") // the description of a lost request has its cause
	n.await(`nsenter -n -t "$(pgrep -f '^envoy .*client.yaml')" busybox wget -qO- http://127.0.0.1:9901/stats |
		grep 'cluster.web.ssl.fail_verify_san: [1-9]'`, "fail_verify_san")
	n.sh("iptables -t nat -D" + rule)

	n.sh("kubectl -n demo delete pod third")
	n.await("grep -h evicted /var/log/pods/chancery-agents_*/agent/*.log", "demo/third")
}

// testPolicies checks that a policy follows the pod's labels.
func testPolicies(n *node, l *load) {
	n.sh(`kubectl apply -f - <<<'{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
		"metadata": {"name": "closed", "namespace": "demo"}, "spec": {"selector": {"matchLabels": {"closed": "yes"}}}}'`)
	n.await("admin policy status", "closed")
	n.check(l.request())
	n.sh("kubectl -n demo label pod web closed=yes")
	l.awaitError(n, "status 403")
	n.sh("kubectl -n demo label pod web closed-")
	process.Eventually(n, timeout, "requests are allowed again", l.request)
}
