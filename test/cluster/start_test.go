package cluster

const writeLayouts = "bash test/cluster/testdata/layouts.sh "

// awaitWebhook waits until pods in the namespace demo can be injected.
func awaitWebhook(n *node) {
	n.await("kubectl -n demo run test --image $IMAGE -l chancery.dev/inject=enabled --dry-run=server -o yaml", "envoy")
}

// testStart starts injected pods while the kubelet and the agent fail, and then runs a Job.
func testStart(n *node) {
	n.step("install")
	n.sh(nameProxyImage)
	n.sh("kubectl create namespace demo")
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set server.replicas=1")
	awaitWebhook(n)
	n.sh(writeLayouts + "/root/layouts")

	n.step("the kubelet restarts while the agent is down")
	stopAgent(n)
	n.sh("for layout in injected hook; do kubectl -n demo create -f /root/layouts/$layout.json; done")
	n.await("pgrep -cf '^/chancery proxy capture' | sed 's/$/ requests/'", "2 requests")
	restartKubelet(n)
	// The layout with a hook is the control. It shows that the new kubelet has looked at the pods.
	n.await(logsOf("hook"), "0.log")
	if started := n.sh(logsOf("injected")); started != "" {
		n.Errorf("the application has started without capture: %s", started)
	}
	startAgent(n)
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=3m pod/injected; kubectl -n demo delete pod hook")

	n.step("a sidecar restarts while the agent is down")
	stopAgent(n)
	n.sh("pkill -KILL -f '^/chancery proxy drain'")
	n.await("kubectl -n demo get pod injected -o json | "+
		"jq -c '.status.initContainerStatuses[2] | [.restartCount, .ready]'", "[1,true]")
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=1m pod/injected; kubectl -n demo delete pod injected")
	startAgent(n)

	n.step("a Job gets no warning")
	testQuietJob(n)
}

// restartKubelet kills the kubelet, which the node starts again. Where the cgroups have no controllers, a kubelet can
// create the cgroup of BestEffort pods but not update it, so the node must have no such pod.
func restartKubelet(n *node) {
	n.sh("pkill -KILL -x kubelet; find /sys/fs/cgroup/kubepods/besteffort -depth -type d -delete")
}

// logsOf returns a command that lists the application's logs. The first appears before the application starts.
func logsOf(pod string) string { return "find /var/log/pods/demo_" + pod + "_* -path '*/app/*'" }

// stopAgent stops only the agent's container. Without the CSI driver, a restarted kubelet would not touch the pods.
func stopAgent(n *node) {
	n.sh("kubectl -n chancery-agents set image pod --all agent=images.test/pause:1")
	n.await("pgrep -f '^/chancery agent' || echo stopped", "stopped")
}

func startAgent(n *node) {
	n.sh(`kubectl -n chancery-agents delete pod --all
		kubectl -n chancery-agents rollout status daemonset/chancery-agent`)
}

// testQuietJob runs pods for different times, so that each stops at another point of a probe's period.
func testQuietJob(n *node) {
	n.sh(`kubectl create namespace brief; kubectl label namespace brief chancery.dev/inject=enabled
		kubectl -n brief create -f - <<<'{apiVersion: batch/v1, kind: Job, metadata: {name: brief}, spec: {
		completionMode: Indexed, completions: 20, parallelism: 5, template: {spec: {restartPolicy: Never, containers: [
		{name: app, image: "images.test/busybox:1", args: [-c, "sleep $((JOB_COMPLETION_INDEX % 10 + 1))"]}]}}}}'
		kubectl -n brief wait job/brief --for condition=complete --timeout 3m`)
	warnings := n.sh("kubectl -n brief get events --field-selector type=Warning -o jsonpath={..message}")
	if warnings != "" {
		n.Errorf("a Job that succeeded has warnings: %s", warnings)
	}
}
