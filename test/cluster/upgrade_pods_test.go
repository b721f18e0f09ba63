package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// TestInjectedPodsOutlastAnUpgrade creates pods throughout an upgrade and its rollback. After each, all pods of both
// releases must run, and start their applications again under a restarted kubelet.
func TestInjectedPodsOutlastAnUpgrade(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	n := startCluster(t, buildImages(t), 1)
	n.step("install the release")
	n.sh(nameProxyImage)
	n.sh("kubectl apply -f test/cluster/testdata/web.yaml")
	installRelease(n, "released", " --set mesh.enabled=true,server.replicas=2")
	awaitWebhook(n)
	injectWeb(n)
	n.sh(writeLayouts + "/root/released")
	createPod(n, "/root/released/injected.json", "before")

	n.step("upgrade")
	createPodsDuring(n, "upgrade", "helm upgrade chancery -n chancery --reset-then-reuse-values --wait "+
		"deploy/helm/chancery --set image=$IMAGE")
	awaitWebhook(n)
	n.sh(writeLayouts + "/root/current")
	createPod(n, "/root/released/frozen.json", "old-server-new-agent")
	createPod(n, "/root/current/injected.json", "upgraded")
	n.sh("kubectl -n demo debug before --profile restricted --copy-to old-copy --set-image app=images.test/app:1")
	expectPodsRestart(n)

	n.step("find the pods of the last release")
	found := n.sh("RELEASE=$(kubectl -n demo get pod upgraded -o 'jsonpath={.metadata.labels.chancery\\.dev/release}')\n" +
		n.documented("docs/traffic/injection.md", "Find pods by release"))
	for pod, old := range map[string]bool{
		"before": true, "old-server-new-agent": true, "upgraded": false, "old-copy": false,
	} {
		if strings.Contains(found, " "+pod+" ") != old {
			n.Errorf("%s must be listed: %t, got\n%s", pod, old, found)
		}
	}

	n.step("roll back")
	createPodsDuring(n, "rollback", "helm rollback chancery 1 -n chancery --wait")
	awaitWebhook(n)
	createPod(n, "/root/current/frozen.json", "new-server-old-agent")
	expectPodsRestart(n)
}

func createPod(n *node, file, name string) {
	n.sh(fmt.Sprintf(`jq '.metadata.name = "%s"' %s | kubectl -n demo create -f -
		kubectl -n demo wait --for=condition=Ready --timeout=3m pod/%[1]s`, name, file))
}

// createPodsDuring creates a pod every few seconds while a command runs. A server that stops may refuse one, which a
// controller would repeat.
func createPodsDuring(n *node, name, command string) {
	n.sh(command + ` >/root/command.log 2>&1 &
		for ((i = 0; i < 10; i++)); do
			kill -0 $! 2>/dev/null || break
			jq ".metadata.name = \"` + name + `-$i\"" /root/released/injected.json | kubectl -n demo create -f - || true
			sleep 5
		done
		wait $! || { cat /root/command.log; exit 1; }`)
	n.sh("kubectl -n demo get pod " + name + "-0; kubectl -n demo wait --for=condition=Ready --timeout=3m pod --all")
	n.Log(n.sh("kubectl -n demo get pods -L chancery.dev/release"))
}

// expectPodsRestart restarts the kubelet, and then kills each application. An application becomes ready only if its
// first call succeeds.
func expectPodsRestart(n *node) {
	const counts = `kubectl -n demo get pods -l '!app' -o json |
		jq -c '[.items[] | .status.containerStatuses[0] | [.restartCount + %d, .ready]]'`
	n.step("the kubelet restarts")
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=3m pod --all")
	want := n.sh(fmt.Sprintf(counts, 1))
	restartKubelet(n)
	awaitKubelet(n)
	for pod := range strings.FieldsSeq(n.sh("kubectl -n demo get pods -l '!app' -o jsonpath={.items[*].metadata.name}")) {
		signalContainer(n, pod, "app", "KILL")
	}
	n.await(fmt.Sprintf(counts, 0), want)
	expectOutput(n, `kubectl -n demo get pods -o json |
		jq '[.items[].status.initContainerStatuses[].restartCount] | add'`, "0")
}
