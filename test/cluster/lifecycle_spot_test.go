package cluster

import (
	"fmt"
)

// A pod that only has a volume of files.
const podWithFiles = `kubectl run spot --image images.test/pause:1 --overrides '{"spec": {"nodeName": "%s", "volumes": [
	{"name": "tls", "csi": {"driver": "csi.chancery.dev", "readOnly": true, "volumeAttributes": {"files": "pem"}}}],
	"containers": [{"name": "spot", "image": "images.test/pause:1",
		"volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}]}}'`

// loseSpotNode rotates the root after a node's reboot, and again when the node vanishes without a drain. The SVIDs on
// it last for hours, and nothing is skipped. The node has no judge, whose requests a power cut would rightly lose.
func loseSpotNode(n *node) {
	spot := n.addNode()
	onSpot := "kubectl get pods -A --field-selector status.phase!=Succeeded,spec.nodeName=" + spot.name()
	spot.sh(nameProxyImage)
	n.sh("kubectl cordon " + spot.name())
	n.sh(fmt.Sprintf(podWithFiles, spot.name()))
	n.sh("kubectl wait --for=condition=Ready --timeout=4m pod/spot")
	n.await(onSpot+` -l job-name -o json | jq -r '"<\(.items | length) jobs>"'`, "<0 jobs>")

	n.step("reboot it")
	spot.powerOff()
	spot.powerOn()
	spot.awaitBoot()
	n.await(onSpot+` -o json | jq -c '[.items[].status.containerStatuses[] | .ready and .restartCount > 0] | unique'`,
		"[true]")
	n.sh("admin rotate start --root --now")
	awaitRotationWithoutSkip(n)

	n.step("it vanishes, and still counts")
	spot.powerOff()
	n.sh("admin rotate start --root --now")
	n.await("admin rotate status", spot.name())

	n.step("delete it")
	n.sh("kubectl delete node " + spot.name())
	awaitRotationWithoutSkip(n)
	n.sh("kubectl delete pods -A --force --field-selector spec.nodeName=" + spot.name()) // as its collector will
	awaitHealthy(n)
}

func awaitRotationWithoutSkip(n *node) {
	n.Helper()
	n.Log(n.sh("timeout 3m kubectl chancery rotate status -w || { admin rotate status; false; }"))
	const outcome = `admin rotate status -o json | jq -c '.past[0] | [.outcome, .overrides]'`
	if got := n.sh(outcome); got != `["done",[]]` {
		n.Errorf("the rotation's outcome and overrides are %s", got)
	}
}
