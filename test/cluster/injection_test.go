package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	injectionGuide = "docs/traffic/mutual-tls.md"
	webPod         = "kubectl -n demo get pod -l app=web -o jsonpath="

	nameProxyImage = `default=$(awk '/proxyImage:/ {print $2}' deploy/helm/chancery/values.yaml)
		ctr -n k8s.io images tag images.test/envoy:1 "docker.io/$default"`
)

// testInjection follows the injection guide: two unchanged applications in a restricted namespace go from plaintext to
// STRICT under traffic.
func testInjection(n *node) {
	n.step("install")
	n.sh(nameProxyImage)
	n.sh(`mkdir -m 777 /results
		kubectl apply -f test/cluster/testdata/web.yaml`)
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set server.replicas=1")
	n.sh("kubectl -n demo rollout status deployment/web")
	service := "busybox wget -qO- http://" + n.sh("kubectl -n demo get service web -o jsonpath={.spec.clusterIP}")
	n.await(service, "hello")
	n.sh("kubectl apply -f test/cluster/testdata/client.yaml")
	awaitRequests(n)

	n.step("inject")
	n.sh(n.documented(injectionGuide, "Add proxies to a namespace"))
	n.await("kubectl -n demo get pods -o name | wc -l | sed 's/$/ pods/'", "2 pods")
	awaitRequests(n)
	n.await(service, "hello") // PERMISSIVE
	n.await("ln -sf /images/chancery-*/chancery /usr/local/bin\n"+n.documented(injectionGuide, "Check the traffic"),
		"clients without mTLS")

	n.step("STRICT")
	n.sh(n.documented(injectionGuide, "Require mutual TLS"))
	n.await(service+" || echo refused", "refused")
	awaitRequests(n)
	n.await(n.documented(injectionGuide, "Verify the result"), clientID+" "+webID)
	n.Log(n.sh("grep -c '^ok$' /results/requests"), "requests succeeded")
	if lost := n.sh("grep -v '^ok$' /results/requests | head -20 || true"); lost != "" {
		if at, err := time.Parse(time.RFC3339, strings.Fields(lost)[0]); err == nil {
			n.failedAt.CompareAndSwap(nil, &at)
		}
		n.Errorf("requests were lost:\n%s", lost)
	}

	n.step("deny all")
	n.sh(`kubectl apply -f - <<<'{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
		"metadata": {"name": "nothing", "namespace": "demo"}, "spec": {}}'`)
	n.await("tail -1 /results/requests", "403")
	testProbes(n)
	testQuietStart(n)

	n.step("why")
	testGroups(n)
	n.step("volumes")
	testVolumes(n)

	if process.Full() {
		n.step("capture by the pod")
		testCaptureByPod(n)
	}

	n.step("selectors")
	testSelectors(n)
}

// testCaptureByPod starts a pod that installs its own rules, which a restricted namespace forbids.
func testCaptureByPod(n *node) {
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set mesh.injection.capture=pod")
	n.await("kubectl -n demo run test --image $IMAGE --dry-run=server", `"NET_ADMIN"`)
	n.sh(`kubectl label --overwrite namespace demo pod-security.kubernetes.io/enforce=privileged
		kubectl -n demo rollout restart deployment/client
		kubectl -n demo rollout status deployment/client`)
	n.await("grep -c \"$(kubectl -n demo get pod -l app=client,chancery.dev/capture=pod -o jsonpath={..metadata.name})"+
		" .*403\" /results/requests | sed 's/^[1-9].*/denied/'", "denied")

	// Root writes the first source of a gateway's certificate, and the proxy's user must be able to replace it.
	ca := pkitest.New(n.T, "edge", nil)
	n.sh(fmt.Sprintf(`kubectl -n demo create secret generic edge --from-literal 'tls.crt=%s' --from-literal 'tls.key=%s'
		kubectl -n demo run edge --image images.test/app:1 -l chancery.dev/https-ports=8080 \
			--annotations chancery.dev/https-secrets=edge -- serve`, certificateFor(ca, "edge"), pkitest.KeyPEM(ca.Key)))
	n.await("kubectl -n demo logs edge -c chancery-drain", "edge expires at")
}

// awaitRequests waits for 40 more results.
func awaitRequests(n *node) {
	n.Helper()
	n.sh(`count() { cat /results/requests 2>/dev/null | wc -l || true; }
		want=$(($(count) + 40)); until (($(count) >= want)); do sleep 0.2; done`)
}

// testProbes checks that the kubelet's probes pass, although nothing else reaches the application.
func testProbes(n *node) {
	n.sh(`count() { cat /var/log/pods/demo_web*/web/*.log | grep -c probed; }
		want=$(($(count) + 3)); until (($(count) >= want)); do sleep 0.2; done`)
	// One failure of the HTTP or the gRPC probe would change these.
	if got := n.sh(webPod + "'{..containerStatuses[0].ready} {..containerStatuses[0].restartCount}'"); got != "true 0" {
		n.Errorf("ready and restarts: %s", got)
	}
	get := "busybox wget -qO- http://" + n.sh(webPod+"{..podIP}")
	n.fails(get+":8080/healthz", "wget:")
	n.fails(get+":15020/healthz", "404")

	// A new pod passes its TCP probe too.
	n.sh("kubectl -n demo scale deployment/web --replicas 2; kubectl -n demo rollout status deployment/web")
}

// testQuietStart reads the logs of a pod's injected containers from their start to their exit.
func testQuietStart(n *node) {
	pod := n.sh("kubectl -n demo get pod -l app=client -o jsonpath={..metadata.name}")
	log := n.sh("for c in init drain proxy; do kubectl -n demo logs -f " + pod + " -c chancery-$c >/root/$c.log & done\n" +
		"until test -s /root/proxy.log; do sleep 0.1; done\n" +
		"kubectl -n demo delete pod " + pod + " >/dev/null; wait; grep -v '^{' /root/{init,drain,proxy}.log || true")
	if log != "" {
		n.Errorf("a healthy proxy has logged:\n%s", log)
	}
}

// testSelectors checks which pods get a proxy, and that only those depend on the webhook.
func testSelectors(n *node) {
	n.sh(`kubectl label namespace chancery chancery-agents kube-system chancery.dev/inject=enabled
		kubectl label namespace demo pod-security.kubernetes.io/enforce-`) // for the pod with hostNetwork
	pods := map[string]bool{
		"-n demo": true, "-n default -l chancery.dev/inject=enabled": true,
		"-n default": false, "-n demo -l chancery.dev/inject=disabled": false,
		`-n demo --overrides '{"spec": {"hostNetwork": true}}'`: false,
		"-n chancery": false, "-n chancery-agents": false, "-n kube-system": false,
	}
	create := func(flags string) string {
		return fmt.Sprintf("kubectl run test --image $IMAGE --dry-run=server -o json %s", flags)
	}
	for flags, injected := range pods {
		if out := n.sh(create(flags)); strings.Contains(out, "chancery-proxy") != injected {
			n.Errorf("%s: a proxy is expected: %t, got\n%s", flags, injected, out)
		}
	}
	n.fails(create("-l chancery.dev/inject=true"), "use enabled or disabled")
	n.sh(`kubectl patch mutatingwebhookconfiguration chancery-inject -p '{"webhooks": [
		{"name": "pod.inject.chancery.dev", "clientConfig": {"service": {"name": "down"}}},
		{"name": "namespace.inject.chancery.dev", "clientConfig": {"service": {"name": "down"}}}]}'`)
	for flags, injected := range pods {
		if injected {
			n.await(create(flags), "failed calling webhook")
		}
	}
	for flags, injected := range pods {
		if !injected {
			n.sh(create(flags))
		}
	}
}
