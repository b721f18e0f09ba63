package cluster

// testSample takes the install guide's sample application through the injection guide.
func testSample(n *node) {
	const lastAnswer = "kubectl -n demo logs deployment/client -c client --tail 1"
	n.step("install")
	n.sh(nameProxyImage)
	n.sh(`image=$(awk '$1 == "image:" {print $2; exit}' examples/kubernetes/demo.yaml)
		ctr -n k8s.io images tag images.test/busybox:1 "docker.io/library/$image"`)
	n.sh(n.documented(guide, "Install the chart"))
	n.await(n.documented(guide, "Run a sample application"), "hello from web")

	n.step("inject")
	for _, heading := range []string{"Enable injection", "Add proxies to a namespace", "Require mutual TLS"} {
		n.sh(n.documented(injectionGuide, heading))
	}
	n.await("kubectl -n demo get pods -o name | wc -l | sed 's/$/ pods/'", "2 pods")
	n.await(n.documented(injectionGuide, "Verify the result"), clientID+" "+webID)
	n.await(lastAnswer, "hello from web")

	n.step("production")
	testProduction(n)
}

// testProduction follows the production guide until only the alerts are missing, because the node has no Prometheus.
func testProduction(n *node) {
	const advice = "echo missing $(" + viewer + "doctor -o json | jq -r '.advice[]' | " +
		"grep -oE 'no recovery key|no backup|not checked|one server|a namespace|metrics|audit log')."
	n.sh("admin recovery-key create /root/recovery.key")
	n.sh(n.documented("docs/reference/recovery.md", "Back up now"))
	n.await(advice, "missing a namespace metrics audit log.")
	n.await("helm get notes chancery -n chancery | grep -c '^  - '", "4")

	n.sh(n.documented("docs/guides/production.md", "Production"))
	n.await(advice, "missing metrics.")
	n.await("helm get notes chancery -n chancery | grep -c '^  - '", "1")
	for _, namespace := range []string{"chancery", "chancery-state", "chancery-backups"} {
		n.fails("kubectl delete namespace --dry-run=server "+namespace, "can destroy")
	}
	n.await("kubectl -n chancery logs chancery-0 -c server | jq -r '.event // .msg'", "started")
	const inPod = "kubectl -n chancery exec chancery-0 -c server -- /chancery -c /etc/chancery/config/server.yaml "
	n.await(inPod+"status -o json | jq -c .installation.presence.replicas", `{"answering":3,"expected":3}`)
	n.await(inPod+"svid list", "demo/client-")
	n.fails("admin svid mint /ns/chancery-agents/sa/chancery-agent --write /root/minted", "nodeAgents")
}
