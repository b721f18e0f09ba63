package cluster

import (
	"strings"
	"time"
)

// The steps of TestLifecycle in which new pods cannot start. Running pods must not notice.

const (
	runNewPod = "kubectl run new --image images.test/pause:1 -l chancery.dev/inject=enabled " +
		`--overrides '{"spec": {"nodeName": "n1"}}'`
	findingIDs = `{ kubectl chancery status -o json || true; } | jq -c '[.findings[].id]'`
)

// deploySlowPods leaves pods pending until the end of the test, for reasons of their own.
func deploySlowPods(n *node) {
	n.sh("sed 's/^spec:/&\\n  nodeName: n1/' " + lifecycleData + "slow.yaml | kubectl apply -f -")
}

// suspendCronJobs spares them the following steps, in which they would be rightly late.
func suspendCronJobs(n *node) {
	n.sh(`kubectl get cronjobs -A -l wave -o json | jq '.items[].spec.suspend = true' | jq -c ".items[]" | kubectl replace -f -`)
	n.await(`kubectl get jobs -A -o json | jq -r '"<\([.items[].status.active // 0] | add // 0) active>"'`, "<0 active>")
}

// expectAlone waits until status has only one finding, which must come within two minutes. Doctor must have it too.
func expectAlone(n *node, id string) {
	n.Helper()
	broken := time.Now()
	n.await(findingIDs, `["`+id+`"]`)
	if took := time.Since(broken); took > 2*time.Minute {
		n.Errorf("%s took %v", id, took)
	}
	n.Logf("after %v:\n%s", time.Since(broken).Round(time.Second), n.sh("kubectl chancery status | head -8 || true"))
	n.fails("kubectl chancery doctor", id)
}

// expectNewPodWaits creates a pod, which must start by itself after the repair.
func expectNewPodWaits(n *node, awaited, repair string) {
	n.Helper()
	n.sh(runNewPod)
	expectAlone(n, "pod.waiting")
	n.fails("kubectl chancery why default/new", "has waited for "+awaited)
	n.sh(repair)
	n.sh("kubectl wait --for=condition=Ready --timeout=3m pod/new; kubectl delete pod new")
}

// expectNewPodRefused expects that until the repair.
func expectNewPodRefused(n *node, repair string) {
	n.Helper()
	n.await(runNewPod+" --dry-run=server", "failed calling webhook")
	expectAlone(n, "injection.failing")
	if out := n.sh(viewer + "status"); !strings.Contains(out, "not probed") {
		n.Errorf("a viewer, who may not create pods, is told:\n%s", out)
	}
	n.sh(repair)
	awaitWebhook(n)
}

// saved runs a command on an object, and returns the one that restores the object.
func saved(n *node, object, command string) (restore string) {
	n.sh("kubectl get " + object + " -o json | jq 'del(.metadata.resourceVersion, .metadata.uid)' >/root/saved.json")
	n.sh("kubectl " + command + " " + object)
	return "kubectl replace --force -f /root/saved.json"
}

func deleteCSIDriver(n *node) {
	expectNewPodWaits(n, "its volumes", saved(n, "csidriver csi.chancery.dev", "delete"))
}

func loseProxyImage(n *node) {
	n.sh(`ctr -n k8s.io images rm "docker.io/$(awk '/proxyImage:/ {print $2}' deploy/helm/chancery/values.yaml)"`)
	expectNewPodWaits(n, "its proxy", nameProxyImage)
}

func hideCaptureSocket(n *node) {
	n.sh("mv /run/chancery/capture.sock /run/chancery/hidden")
	expectNewPodWaits(n, "its proxy", "mv /run/chancery/hidden /run/chancery/capture.sock")
}

// deleteInjectionService also resets the API server's open connections, which would keep working.
func deleteInjectionService(n *node) {
	rule := toInjectionService(n) + " -j REJECT --reject-with tcp-reset"
	restore := saved(n, "service chancery-inject -n chancery", "delete")
	n.sh("iptables -I" + rule)
	expectNewPodRefused(n, "iptables -D"+rule+"; "+restore)
}

// toInjectionService returns the chain and the match of a firewall rule.
func toInjectionService(n *node) string {
	address := n.sh("kubectl -n chancery get service chancery-inject -o jsonpath={.spec.clusterIP}")
	return " OUTPUT -p tcp -m conntrack --ctdir ORIGINAL --ctorigdst " + address
}

func blockInjectionPort(n *node) {
	rule := toInjectionService(n) + " -j DROP"
	n.sh("iptables -I" + rule)
	expectNewPodRefused(n, "iptables -D"+rule)
}

// bypassWebhook narrows its selector, as a managed cluster's enforcer might.
func bypassWebhook(n *node) {
	restore := saved(n, "mutatingwebhookconfiguration chancery-inject", `patch --type json -p '[{"op": "add",
		"path": "/webhooks/0/objectSelector/matchLabels", "value": {"no": "pod"}}]'`)
	n.sh("kubectl create namespace late; kubectl label namespace late chancery.dev/inject=enabled")
	const run = "kubectl -n late run new --image images.test/pause:1"
	n.await("sleep 1; "+run+" --dry-run=server -o json | jq -c '[.spec.initContainers]'", "[null]")
	n.sh(run)
	expectAlone(n, "proxy.not-injected")
	n.fails("kubectl chancery why late/new", "got no proxy")
	n.sh(restore + "; kubectl -n late delete pod new")
}

// deleteRegistration is no fault for long, because the driver registers again.
func deleteRegistration(n *node) {
	const socket = "/var/lib/kubelet/plugins_registry/csi.chancery.dev.sock"
	n.sh("rm " + socket)
	n.await("test -S "+socket+" && echo 'is back'", "is back")
	n.sh(runNewPod + "; kubectl wait --for=condition=Ready --timeout=1m pod/new; kubectl delete pod new")
}
