package cluster

import "strings"

const (
	policyGuide = "docs/traffic/policy.md"
	inShop      = "kubectl -n shop "
	defaultDeny = `{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "spec": {},
		"metadata": {"name": "default-deny", "namespace": "shop"}}`
)

// testTruth shows that a dry run lists a held connection before enforcing closes it, and that status and why report a
// proxy that keeps crashing.
func testTruth(n *node) {
	n.step("install")
	n.sh(nameProxyImage)
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set server.replicas=1")
	awaitWebhook(n)
	n.sh("kubectl apply -f test/cluster/testdata/truth.yaml -l step=servers")
	n.sh(inShop + "wait --for=condition=Available --timeout=3m deployment --all")
	n.sh("kubectl apply -f test/cluster/testdata/truth.yaml -l step=client")
	n.await(inShop+"logs deployment/cart", "ping")
	crashing := "shop/" + n.sh(inShop+"get pod -l app=crashes -o jsonpath={.items[0].metadata.name}")
	n.await("kubectl chancery why "+crashing, "Server, agent and proxy agree")
	n.await(findingIDs, "[]")
	n.sh(inShop + "exec deployment/crashes -- sh -c ': >/tmp/go'") // the kubelet backs off during the dry run

	testDryRunOfAHeldConnection(n)

	n.step("the proxy keeps crashing")
	const crash = "cannot keep a proxy running"
	n.await(findingIDs, `"proxy.crashing"`)
	n.Log(n.sh(inShop + "get pods; kubectl chancery status | head -8 || true"))
	for _, command := range []string{
		"status", "doctor", "why " + crashing, "why -n shop deployment/crashes",
		"why --from " + crashing + " --to shop/cart:6379", "why --from shop/pool --to shop/crashes:80",
	} {
		n.fails("kubectl chancery "+command, crash)
	}
	n.fails("kubectl chancery why "+crashing, "container chancery-proxy exited with 137")

	n.step("the pod is replaced")
	n.sh(inShop + "delete pod -l app=crashes; " + inShop + "delete authorizationpolicy default-deny")
	n.await(findingIDs, "[]")
}

func testDryRunOfAHeldConnection(n *node) {
	const pool, log = "spiffe://cluster.local/ns/shop/sa/default", inShop + "logs deployment/cart -c chancery-proxy"
	n.step("a dry run")
	n.sh(`mkdir -p /tmp/policy/policies; cp test/cluster/testdata/truth.yaml /tmp/policy/workloads.yaml
		ln -sf /images/chancery-*/chancery /usr/local/bin
		cd /tmp/policy; cat >policies/deny.json <<<'` + defaultDeny + `'
		jq '.metadata.annotations."istio.io/dry-run" = "true"' policies/deny.json | kubectl apply -f -`)
	n.await(log, `"event":"would_close"`)
	n.await(n.documentedWith(policyGuide, "Apply it", "dry_run_deny"), pool)
	n.await("cd /tmp/policy; "+n.documented(policyGuide, "Access logs"), "x connection from "+pool+" to shop/cart:6379")
	n.fails(inShop+"logs deployment/cart --all-containers --prefix --timestamps | "+
		"chancery policy simulate --exit-code --access-log - -f /tmp/policy/policies -f /tmp/policy/workloads.yaml",
		" 0 not parsed")
	if lines := n.sh(log); strings.Contains(lines, `"closed_by_policy":"`) {
		n.Errorf("the dry run has closed a connection:\n%s", lines)
	}

	n.step("enforce")
	n.sh(inShop + "annotate authorizationpolicy default-deny istio.io/dry-run-")
	n.await(log, `"closed_by_policy":"there are ALLOW policies`)
}
