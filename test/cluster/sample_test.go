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
}
