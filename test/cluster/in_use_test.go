package cluster

import (
	"strings"
)

// testFeaturesInUse tries each Helm command that would take the mesh from injected pods under STRICT.
func testFeaturesInUse(n *node) {
	const (
		small   = " --set server.replicas=1,server.config.connections.drainDelay=1s"
		restart = "kubectl -n demo rollout restart deployment/web; kubectl -n demo rollout status deployment/web"
		status  = "kubectl chancery status"
	)
	n.step("install the release, and upgrade it")
	installRelease(n, "in-use", small)
	install := n.documented(guide, "Install the chart")
	n.sh(install)
	n.sh(`default=$(awk '/proxyImage:/ {print $2}' deploy/helm/chancery/values.yaml)
		ctr -n k8s.io images tag images.test/envoy:1 "docker.io/$default"
		mkdir -m 777 /results`)
	n.sh(n.documented(injectionGuide, "Enable injection"))

	n.step("STRICT for the whole mesh")
	n.sh("kubectl apply -f test/cluster/testdata/web.yaml -f test/cluster/testdata/client.yaml")
	n.sh(n.documented(injectionGuide, "Add proxies to a namespace"))
	n.await("kubectl -n demo get pods -o name | wc -l | sed 's/$/ pods/'", "2 pods")
	n.sh(strings.Replace(n.documented(injectionGuide, "Require mutual TLS"), "demo", "istio-system", 1))
	stranger := "busybox wget -qO- http://" + n.sh("kubectl -n demo get service web -o jsonpath={.spec.clusterIP}") +
		" || echo refused"
	n.await(stranger, "refused")
	n.await("tail -1 /results/requests", "ok")
	n.sh(": >/results/requests")

	n.step("refusals")
	n.fails("kubectl chancery preflight", "used by 2 pods: demo/client-")
	const uids = "kubectl get pods -A -l 'app.kubernetes.io/name in (chancery,chancery-agent)' -o jsonpath={..uid}"
	before := n.sh(uids)
	n.fails("helm rollback chancery 2 -n chancery --wait", "used by 2 pods: demo/client-")
	n.sh(n.documented(chartGuide, "After a refusal"))
	n.fails(n.documented(guide, "Uninstall"), "2 pods: demo/client-")
	n.sh("helm rollback chancery 3 -n chancery --wait")
	resetting := strings.Replace(install, "--reset-then-reuse-values", "", 1) + small
	n.fails(resetting, "used by 2 pods: demo/client-")
	n.sh(install)
	if after := n.sh(uids); after != before {
		n.Errorf("servers or agents were replaced: %s, and now %s", before, after)
	}
	awaitRequests(n)
	if lost := n.sh("grep -v '^ok$' /results/requests | head -20 || true"); lost != "" {
		n.Errorf("requests were lost:\n%s", lost)
	}
	n.sh(restart)
	n.await(stranger, "refused")

	n.step("force")
	out, _ := n.try(resetting)
	_, token, _ := strings.Cut(out, "force=")
	token, _, _ = strings.Cut(token, "`")
	n.sh(resetting + ",force=" + token)
	n.await(status, "proxy.unconfigured")
}
