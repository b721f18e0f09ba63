package cluster

import "time"

const (
	layoutDir    = "/var/lib/volumes/layouts/" // all nodes have it
	writeLayouts = "bash test/cluster/testdata/layouts.sh "

	showInjected = "kubectl -n demo get pod injected -o jsonpath={.status} | jq -c "
)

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
	n.sh("mount -o remount,bind,noexec /var/lib") // as on a hardened node
	n.sh("kubectl apply -f test/cluster/testdata/web.yaml")
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set server.replicas=1")
	awaitWebhook(n)
	injectWeb(n)
	n.sh(writeLayouts + layoutDir)

	n.run("read-only dev", testReadOnlyDev)
	n.run("debug copy", testDebugCopy)
	n.run("no identity", testWaitForIdentity)
	n.run("no agent", testRestartsWithoutAgent)
	n.run("stopped helper", testStoppedHelper)
	n.run("new sandbox", testNewSandbox)
	n.run("quiet job", testQuietJob)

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

func testReadOnlyDev(n *node) {
	n.sh(`kubectl create -f - <<<'{apiVersion: v1, kind: Pod, metadata: {name: dev, labels: {chancery.dev/inject: enabled}},
		spec: {restartPolicy: Never, volumes: [{name: dev, hostPath: {path: /dev}}], containers: [{name: app,
		image: "images.test/busybox:1", args: [-c, "echo ran"], terminationMessagePath: /tmp/termination-log,
		volumeMounts: [{name: dev, mountPath: /dev, readOnly: true}]}]}}'
		kubectl wait pod/dev --for jsonpath={.status.phase}=Succeeded --timeout 2m`)
	expectOutput(n, "kubectl logs dev -c app; kubectl delete pod dev >/dev/null", "ran")
}

// testDebugCopy copies a pod that opted in by its own label, which the copy loses. Its application exits unless its
// first call succeeds.
func testDebugCopy(n *node) {
	recreateInjected(n)
	n.sh(`kubectl -n demo debug injected --profile restricted --copy-to copy --set-image app=images.test/app:1
		kubectl -n demo wait pod/copy --for condition=Ready --timeout 2m`)
	n.await("kubectl -n demo logs copy -c chancery-proxy", webID)
	n.sh("kubectl -n demo delete pod copy injected")
}

// testWaitForIdentity has two pods that never restart wait for their first SVID. One is deleted, and one gets it.
func testWaitForIdentity(n *node) {
	n.sh(`for name in injected deleted; do
			jq --arg name $name '.metadata += {name: $name, annotations: {"chancery.dev/key-type": "none"}} |
				.spec += {restartPolicy: "Never", terminationGracePeriodSeconds: 600}' ` + layoutDir + `injected.json |
				kubectl -n demo create -f -
		done`)
	n.await("kubectl -n demo events --for pod/injected", "the proxy is not ready yet") // after one whole attempt
	expectQuietWait(n)
	n.fails("kubectl chancery why demo/injected", "has waited for its proxy")
	started := time.Now()
	n.sh("kubectl -n demo delete pod deleted --timeout 2m")
	n.Logf("a waiting pod was deleted in %v", time.Since(started).Round(time.Second))
	n.sh(`kubectl -n demo annotate pod injected chancery.dev/key-type-
		kubectl -n demo wait pod/injected --for condition=Ready --timeout 3m; kubectl -n demo delete pod injected`)
}

// expectQuietWait checks that the pod shows nothing that Tekton, Airflow or Argo CD take for a failure.
func expectQuietWait(n *node) {
	n.Helper()
	expectOutput(n, showInjected+`'[.phase, (.initContainerStatuses + .containerStatuses | map(.restartCount,
		.state.terminated.exitCode // 0, .state.waiting.reason // empty) | unique)]'`, `["Pending",[0,"PodInitializing"]]`)
}

func testRestartsWithoutAgent(n *node) {
	n.step("the kubelet restarts while the agent is down")
	stopAgent(n)
	n.sh("kubectl -n demo create -f " + layoutDir + "injected.json")
	awaitCaptureRequest(n)
	restartKubelet(n)
	awaitKubelet(n)
	expectQuietWait(n)
	expectHeld(n, "")

	n.step("the application restarts while the agent is down, also under a new kubelet")
	stopAgent(n)
	restartKubelet(n)
	awaitKubelet(n)
	signalContainer(n, "injected", "app", "KILL")
	n.await(showInjected+"'.containerStatuses[0] | [.restartCount, .ready]'", "[1,true]")

	n.step("Envoy crashes while the agent is down")
	signalContainer(n, "injected", "chancery-proxy", "KILL")
	n.await(showInjected+"'.initContainerStatuses[1] | [.restartCount, .ready]'", "[1,false]")
	startAgent(n)
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=2m pod/injected")
	expectOutput(n, showInjected+".containerStatuses[0].restartCount", "1")
}

// testStoppedHelper stops only chancery-drain, which closes the proxy's inbound listeners.
func testStoppedHelper(n *node) {
	recreateInjected(n)
	signalContainer(n, "injected", "chancery-drain", "TERM")
	n.await(showInjected+"'[.initContainerStatuses[].restartCount]'", "[0,1,1]")
	n.await(`busybox wget -qO- "http://$(`+showInjected+`-r .podIP):8080"`, "hello")
}

func testNewSandbox(n *node) {
	const killSandbox = `kill -KILL "$(ctr -n k8s.io tasks ls | grep -Ff <(ctr -n k8s.io containers ls -q \
		'labels."io.cri-containerd.kind"==sandbox,labels."io.kubernetes.pod.name"==injected') |
		awk '/RUNNING/ {print $2}')"`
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
		awaitCaptureRequest(n)
		c.interrupt()
		expectHeld(n, "0.log")
	}
}

// recreateInjected resets the kubelet's backoff.
func recreateInjected(n *node) {
	n.sh("kubectl -n demo replace --force -f " + layoutDir + `injected.json
		kubectl -n demo wait --for=condition=Ready --timeout=2m pod/injected`)
}

// signalContainer signals the first process of a container in the namespace demo.
func signalContainer(n *node, pod, container, signal string) {
	n.sh(`ctr -n k8s.io tasks kill -s SIG` + signal + ` "$(kubectl -n demo get pod ` + pod + ` -o json | jq -r '.status |
		(.initContainerStatuses + .containerStatuses)[] | select(.name == "` + container + `") |
		.containerID | ltrimstr("containerd://")')"`)
}

func awaitCaptureRequest(n *node) {
	n.Helper()
	n.await("kubectl -n demo logs injected -c chancery-init", "waiting for the node's agent")
}

// expectHeld waits until the kubelet has had the time to start the application, which must have no log after this one.
// It must then start by itself once the agent is back.
func expectHeld(n *node, last string) {
	n.Helper()
	awaitCaptureRequest(n)
	awaitKubelet(n)
	if got := n.sh(lastLog("injected")); got != last {
		n.Errorf("the application has started without capture: %s", got)
	}
	startAgent(n)
	n.await(showInjected+"'.containerStatuses[0] | [.ready, .state.running != null]'", "[true,true]")
}

// restartKubelet kills the kubelet, which the node starts again. Where the cgroups have no controllers, a kubelet can
// create the cgroup of BestEffort pods but not update it, so the node must have no such pod.
func restartKubelet(n *node) {
	n.sh("pkill -KILL -x kubelet; find /sys/fs/cgroup/kubepods/besteffort -depth -type d -delete")
}

// awaitKubelet runs a pod that takes the kubelet more steps than an injected one.
func awaitKubelet(n *node) {
	n.Helper()
	n.sh(`jq -n '{image: "images.test/busybox:1", args: ["-c", ""], resources: {requests: {cpu: "1m"}}} as $c |
		{apiVersion: "v1", kind: "Pod", metadata: {name: "steps"}, spec: {nodeName: "` + n.name() + `",
		restartPolicy: "Never", initContainers: [$c + {name: ("a", "b", "c", "d", "e")}],
		containers: [$c + {name: "last"}]}}' | kubectl create -f -
		kubectl wait pod/steps --for jsonpath={.status.phase}=Succeeded --timeout 3m; kubectl delete pod steps`)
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
