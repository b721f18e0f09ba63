package cluster

import "strings"

// The steps of TestLifecycle that are an admin's routine.

const carol = "kubectl chancery --kubeconfig /root/carol.conf "

// runCronJobs starts one with a proxy and one with go-spiffe. They run every minute, until the end of the test.
func runCronJobs(n *node) {
	deployWave(n, "jobs")
	n.sh("kubectl wait -A cronjob -l wave --for=jsonpath={.status.lastSuccessfulTime} --timeout=4m")
}

// startDownload gives a judge one more connection to hold, through a proxy that the release injected.
func startDownload(n *node) {
	const task = "hold=https://partner.example.org:443"
	n.sh("kubectl -n demo exec resident -c judge -- sh -c 'judge " + task + " >/proc/1/fd/1 2>&1 &'")
	n.await("kubectl -n demo logs resident -c judge --tail 20", "ok "+task)
}

func restartPrograms(n *node) {
	n.sh(`for namespace in demo canary; do kubectl -n $namespace rollout restart deployment; done
		for namespace in demo canary; do kubectl -n $namespace rollout status deployment; done`)
	awaitProgramsOn(n, n.sh("kubectl get nodes -o jsonpath={.items[-1].metadata.name}"))
}

// awaitProgramsOn waits until each of the three Deployments has only a ready pod on this node.
func awaitProgramsOn(n *node, name string) {
	n.Helper()
	n.await(`kubectl get pods -A -l moves -o json |
		jq -r '"<\([.items[] | "\(.spec.nodeName) \(.status.containerStatuses[0].ready);"] | add)>"'`,
		"<"+strings.Repeat(name+" true;", 3)+">")
}

// restartServers restarts two at once. Each change of the values restarts all three in turn.
func restartServers(n *node) {
	n.sh("kubectl -n chancery delete pod chancery-0 chancery-1")
	n.await("kubectl chancery status", "3 of 3 answered, 3 ready")
}

// growCluster adds a node, and moves programs to it without waiting for its agent.
func growCluster(n *node) {
	n.addNode().sh(nameProxyImage)
	restartPrograms(n)
}

// drainNewestNode drains a node that has programs, and a server since the servers' last restart.
func drainNewestNode(n *node) {
	drainNode(n, n.on(len(n.hosts)).name())
	awaitProgramsOn(n, "n1")
}

// shrinkCluster removes the drained node.
func shrinkCluster(n *node) {
	leaving := n.on(len(n.hosts))
	leaving.powerOff()
	n.await("kubectl chancery status", "node "+leaving.name())

	n.step("delete it")
	n.sh("kubectl delete node " + leaving.name())
	awaitHealthy(n)
}

// drainNode drains a node that has a server.
func drainNode(n *node, name string) {
	if nodes := serverNodes(n); !strings.Contains(nodes, name) {
		n.Fatalf("before the drain of %s, the servers run on %q", name, nodes)
	}
	n.sh("kubectl cordon " + name)
	awaitCordonSeen(n)
	n.sh("kubectl drain " + name + " --ignore-daemonsets --delete-emptydir-data --timeout 3m")
	// The StatefulSet's status can predate the eviction, so look at the pods first.
	n.await(`kubectl -n chancery get pods -l app.kubernetes.io/name=chancery -o json |
		jq -r '[.items[].spec.nodeName | values] | "\(length) are scheduled"'`, "3 are scheduled")
	n.sh("kubectl -n chancery rollout status statefulset/chancery")
	if nodes := serverNodes(n); len(strings.Fields(nodes)) != 3 || strings.Contains(nodes, name) {
		n.Fatalf("after the drain of %s, the servers run on %q", name, nodes)
	}
}

// awaitCordonSeen waits until the scheduler knows that a node is cordoned. It watches nodes and pods separately, so it
// can otherwise see an evicted pod's replacement first. The probe fits no node, and the scheduler reports the reason
// for each. It does not retry a pod when a node is cordoned, so each attempt needs a new one.
func awaitCordonSeen(n *node) {
	n.Helper()
	n.await(`trap 'kubectl delete pod cordon-probe --ignore-not-found' EXIT
		kubectl run cordon-probe --image images.test/pause:1 --overrides '{"spec": {"nodeSelector": {"no": "node"}}}'
		kubectl wait --for=condition=PodScheduled=false pod/cordon-probe
		kubectl get pod cordon-probe -o 'jsonpath={.status.conditions[*].message}'`, "1 node(s) were unschedulable")
}

func addAdmin(n *node) {
	n.sh("kubeadm kubeconfig user --config /root/kubeadm.yaml --client-name carol >/root/carol.conf")
	n.fails(carol+"whoami", "chancery-admin")
	n.sh("kubectl create clusterrolebinding chancery-admin-carol --clusterrole chancery-admin --user carol")
	n.await(carol+"state export -o /root/carol-1.json", "Exported version")
}

func removeAdmin(n *node) {
	n.sh(carol + "state export -o /root/carol-2.json") // so she has a session
	n.sh("kubectl delete clusterrolebinding chancery-admin-carol")
	n.await(carol+"whoami", "chancery-admin")
	n.fails(carol+"state export -o /root/carol-3.json", "chancery-admin")
}

// deployUnprotectedPod makes a real mistake, which status must name: anyone can call a pod that a policy closes.
func deployUnprotectedPod(n *node) {
	n.sh("kubectl apply -f " + lifecycleData + "forgotten.yaml")
	n.sh("kubectl wait --for=condition=Ready --timeout=4m pod/forgotten")
	n.await("busybox wget -qO- http://$(kubectl get pod forgotten -o jsonpath={.status.podIP}):8080", "hello")
	n.await("kubectl chancery status", "without a proxy (default/forgotten)")
	n.fails("kubectl chancery status", "policy.unenforced")
	n.sh("kubectl delete -f " + lifecycleData + "forgotten.yaml")
}
