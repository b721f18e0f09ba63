package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// fast shortens the lifetimes and waits, so that renewals and a rotation fit into a test.
const fast = " --set server.replicas=2,server.config.profile.defaultTTL=90s,server.config.profile.maxTTL=90s,server.config.connections.drainDelay=2s" +
	",server.config.publishing.kubeletSync=1s,server.config.publishing.reread=1s"

const (
	clientID = "spiffe://cluster.local/ns/demo/sa/client"
	webID    = "spiffe://cluster.local/ns/demo/sa/web"
)

func testTraffic(n *node) {
	n.step("install")
	n.sh(n.documented(guide, "Install the chart") + fast + exposed)
	n.sh(`kubectl apply -f test/cluster/testdata/crd.yaml
		sed 's|image: envoyproxy/.*|image: images.test/envoy:1|' deploy/examples/envoy.yaml | kubectl apply -f -
		kubectl -n demo wait --for=condition=Ready --timeout=3m pods --all`)
	l := &load{
		client: &http.Client{Transport: &http.Transport{DialContext: n.dial}, Timeout: 30 * time.Second},
		url:    "http://" + n.sh("kubectl -n demo get pod client -o jsonpath={.status.podIP}") + ":8080",
	}
	process.Eventually(n, timeout, "the first request succeeds", l.request)
	stop := l.start(n)

	n.step("a machine joins")
	fromMachine := joinMachine(n)
	fromMachine()

	n.step("leaf renewal")
	l.awaitRenewal(n)

	n.step("why and the console")
	testInspection(n)

	n.step("kill -9 of the agent")
	n.sh(`id=$(kubectl -n chancery-agents get pods -o jsonpath='{..containerStatuses[?(@.name=="agent")].containerID}')
		ctr -n k8s.io tasks kill -s KILL "${id#containerd://}"`)
	n.await(`kubectl -n chancery-agents get pods -o json |
		jq -c '.items[].status.containerStatuses[] | [.name, .restartCount, .ready]'`, `["agent",1,true]`)

	n.step("root rotation")
	before := n.sh(showRoots)
	n.sh("admin rotate start --root; admin rotate status -w")
	after := n.sh(showRoots)
	if strings.Contains(after, before) {
		n.Fatal("the old root is still trusted")
	}
	testRoles(n)

	n.step("helm upgrade")
	const pods = "kubectl get pods -A -l 'app.kubernetes.io/name in (chancery,chancery-agent)' -o jsonpath={.items[*].metadata.uid}"
	old := strings.Fields(n.sh(pods))
	n.sh("ctr -n k8s.io images tag $IMAGE images.test/chancery:2; IMAGE=images.test/chancery:2\n" + n.documented(guide, "Upgrade"))
	now := n.sh(pods)
	if len(old) != 3 || slices.ContainsFunc(old, func(uid string) bool { return strings.Contains(now, uid) }) || n.sh(showRoots) != after {
		n.Fatalf("the upgrade must replace the pods %v and keep the roots; pods are %s", old, now)
	}
	l.awaitRenewal(n)
	stop()
	fromMachine()

	n.step("isolation")
	testIsolation(n, l)
	n.step("policies")
	testPolicies(n, l)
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
	l.awaitError(n, "503")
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
	l.awaitError(n, "403")
	n.sh("kubectl -n demo label pod web closed-")
	process.Eventually(n, timeout, "requests are allowed again", l.request)
}

// load sends requests through the client's Envoy, which makes a full TLS handshake for each and does not retry.
type load struct {
	client *http.Client
	url    string
	expiry atomic.Pointer[[2]string] // of the client and the server, in the last request
}

func (l *load) request() error {
	resp, err := l.client.Post(l.url, "", nil) // net/http retries only idempotent requests
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if h := resp.Header; err != nil || resp.StatusCode != http.StatusOK || h.Get("x-client") != clientID || h.Get("x-server") != webID {
		return fmt.Errorf("%s, %v, %q, %v", resp.Status, h, body, err)
	}
	l.expiry.Store(&[2]string{resp.Header.Get("x-client-expires"), resp.Header.Get("x-server-expires")})
	return nil
}

// start sends requests until stop is called. Each lost one fails the test.
func (l *load) start(n *node) (stop func()) {
	ctx, cancel := context.WithCancel(n.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		sent, lost := 0, 0
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			sent++
			if err := l.request(); err != nil {
				if lost++; lost <= 3 {
					n.Errorf("lost request %d: %v", sent, err)
				}
			}
		}
		n.Logf("%d requests, %d lost", sent, lost)
	})
	n.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

func (l *load) awaitRenewal(n *node) {
	n.Helper()
	before := l.expiry.Load()
	process.Eventually(n, timeout, "both proxies present new certificates", func() error {
		if now := l.expiry.Load(); now[0] == before[0] || now[1] == before[1] {
			return fmt.Errorf("expiry %q, before %q", *now, *before)
		}
		return nil
	})
}

func (l *load) awaitError(n *node, status string) {
	n.Helper()
	process.Eventually(n, timeout, "requests fail with "+status, func() error {
		if err := l.request(); err == nil || !strings.HasPrefix(err.Error(), status) {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
}
