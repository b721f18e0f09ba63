package cluster

const writeLayouts = "bash test/cluster/testdata/layouts.sh "

// awaitWebhook waits until pods can be injected.
func awaitWebhook(n *node) {
	n.await("kubectl run test --image $IMAGE -l chancery.dev/inject=enabled --dry-run=server -o yaml", "envoy")
}

// injectWeb gives the server of web.yaml a proxy.
func injectWeb(n *node) {
	n.sh(`kubectl -n demo patch deployment web -p 'spec: {template: {metadata: {labels: {chancery.dev/inject: enabled}}}}'
		kubectl -n demo rollout status deployment/web`)
	n.await("kubectl -n demo get pods -l app=web -o name | wc -l | sed 's/$/ pod/'", "1 pod")
}

// testStart shows that no container of the user's starts without the rules, whatever fails, and that a captured pod
// needs no agent to restart one.
func testStart(n *node) {
	n.step("install")
	n.sh(nameProxyImage)
	n.sh("mount -o remount,bind,noexec /var/lib") // as on a hardened node; the proxy's program is there
	n.sh("kubectl apply -f test/cluster/testdata/web.yaml")
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set server.replicas=1")
	awaitWebhook(n)
	injectWeb(n)
	n.sh(writeLayouts + "/var/lib/volumes/layouts") // all nodes have it

	n.step("the kubelet restarts while the agent is down")
	stopAgent(n)
	n.sh("for layout in injected ungated; do kubectl -n demo create -f /var/lib/volumes/layouts/$layout.json; done")
	n.await(countHooks, "2 hooks")
	restartKubelet(n)
	n.await(lastLog("ungated"), "0.log") // the control: the new kubelet has skipped the hook
	n.sh("kubectl -n demo delete pod ungated")
	expectHeld(n, "")

	n.step("the application restarts while the agent is down, also under a new kubelet")
	stopAgent(n)
	restartKubelet(n)
	n.await("kubectl -n demo exec injected -c chancery-proxy -- /opt/chancery/chancery version", "chancery version")
	n.sh("pkill -KILL -f '^/app first'")
	n.await(showInjected+"'.containerStatuses[0] | [.restartCount, .ready]'", "[1,true]")

	n.step("Envoy crashes while the agent is down")
	n.sh(`pkill -KILL -P "$(` + proxyOfInjected + `)"`)
	n.await(showInjected+"'.initContainerStatuses[0] | [.restartCount, .ready, .lastState.terminated.exitCode]'", "[1,false,1]")
	startAgent(n)
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=2m pod/injected")
	expectOutput(n, showInjected+".containerStatuses[0].restartCount", "1")

	// The proxy is killed, so it leaves the gate open.
	const killSandbox = `kill -KILL "$(` + proxyOfInjected + `)" "$(ctr -n k8s.io tasks ls | grep -Ff <(ctr -n k8s.io containers \
		ls -q 'labels."io.cri-containerd.kind"==sandbox,labels."io.kubernetes.pod.name"==injected') | awk '/RUNNING/ {print $2}')"`
	for _, c := range []struct {
		name      string
		interrupt func()
	}{
		{"the kubelet restarts", func() { restartKubelet(n) }},
		{"the container runtime restarts", func() {
			n.sh("pkill -KILL -x containerd; sleep 2; setsid containerd &>>/var/log/node/containerd.log </dev/null &")
		}},
	} {
		n.step("the sandbox is recreated while the agent is down, and " + c.name)
		recreateInjected(n)
		stopAgent(n)
		n.sh(killSandbox)
		n.await(countHooks, "1 hooks")
		c.interrupt()
		expectHeld(n, "0.log")
	}

	n.step("a Job gets no warning")
	testQuietJob(n)

	n.step("a node reboots, and its agent stays down")
	n.sh("kubectl cordon n1") // the control plane does not survive a reboot
	n = n.addNode()
	n.sh(nameProxyImage)
	recreateInjected(n)
	stopAgent(n)
	n.powerOff()
	n.powerOn()
	n.awaitBoot()
	expectHeld(n, "0.log")
}

const (
	countHooks      = "pgrep -cf 'chancery proxy drain --wait' | sed 's/$/ hooks/'"
	showInjected    = "kubectl -n demo get pod injected -o jsonpath={.status} | jq -c "
	proxyOfInjected = `pgrep -f "^/opt/chancery/chancery proxy run --pod-ip=$(` + showInjected + `-r .podIP) "`
)

// recreateInjected resets the kubelet's backoff.
func recreateInjected(n *node) {
	n.sh(`kubectl -n demo replace --force -f /var/lib/volumes/layouts/injected.json
		kubectl -n demo wait --for=condition=Ready --timeout=2m pod/injected`)
}

// expectHeld waits until the kubelet has tried to start the application, which must have no log after this one. It
// must then start by itself once the agent is back.
func expectHeld(n *node, last string) {
	n.Helper()
	n.await(showInjected+".containerStatuses[0].state", `subPath for volumeMount \"chancery-proxy-ready\"`)
	if got := n.sh(lastLog("injected")); got != last {
		n.Errorf("the application has started without capture: %s", got)
	}
	n.await("kubectl -n demo logs injected -c chancery-proxy", "waiting for the node's agent")
	startAgent(n)
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=3m pod/injected")
}

// restartKubelet kills the kubelet, which the node starts again. Where the cgroups have no controllers, a kubelet can
// create the cgroup of BestEffort pods but not update it, so the node must have no such pod.
func restartKubelet(n *node) {
	n.sh("pkill -KILL -x kubelet; find /sys/fs/cgroup/kubepods/besteffort -depth -type d -delete")
}

// lastLog returns a command that names the application's newest log. Each appears before its container starts.
func lastLog(pod string) string {
	return "find /var/log/pods/demo_" + pod + "_* -path '*/app/*' -printf '%f\\n' | sort | tail -1"
}

// stopAgent stops only the agent's container. Without the CSI driver, a restarted kubelet would not touch the pods.
func stopAgent(n *node) {
	n.sh("kubectl -n chancery-agents set image pod --all agent=images.test/pause:1")
	n.await("pgrep -f '^/chancery agent' || echo stopped", "stopped")
}

func startAgent(n *node) {
	n.sh(`kubectl -n chancery-agents delete pod --all
		kubectl -n chancery-agents rollout status daemonset/chancery-agent`)
}

// testQuietJob runs pods for different times, so that each stops at another point of a probe's period. An init
// container of each uses the mesh.
func testQuietJob(n *node) {
	n.sh(`kubectl create namespace brief; kubectl label namespace brief chancery.dev/inject=enabled
		web=$(kubectl -n demo get service web -o jsonpath={.spec.clusterIP})
		kubectl -n brief create -f - <<<'{apiVersion: batch/v1, kind: Job, metadata: {name: brief}, spec: {backoffLimit: 0,
		completionMode: Indexed, completions: 20, parallelism: 5, template: {spec: {restartPolicy: Never, initContainers: [
		{name: setup, image: "images.test/busybox:1", args: [-c, "wget -qO- http://'$web'"]}], containers: [
		{name: app, image: "images.test/busybox:1", args: [-c, "sleep $((JOB_COMPLETION_INDEX % 10 + 1))"]}]}}}}'
		kubectl -n brief wait job/brief --for condition=complete --timeout 3m`)
	warnings := n.sh("kubectl -n brief get events --field-selector type=Warning -o jsonpath={..message}")
	if warnings != "" {
		n.Errorf("a Job that succeeded has warnings: %s", warnings)
	}
}
