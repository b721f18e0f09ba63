package cluster

import "strings"

// testVanishedClient deletes a pod whose proxy holds a download for a client that no longer answers.
func testVanishedClient(n *node) {
	const (
		kubectl = "kubectl -n vanished "
		client  = kubectl + "exec client -- sh -c "
		fetch   = "wget -qO- http://web.vanished.svc.cluster.local."
	)
	n.await("kubectl apply -f "+appsData+"vanished.yaml && echo 'all applied'", "all applied")
	defer n.try("kubectl delete namespace vanished --wait=false")
	n.sh(kubectl + "wait --for=condition=Ready --timeout=4m pod --all")
	n.await(client+"'timeout 60 "+fetch+"'", "ready")
	n.sh(client + "'" + fetch + "/file | { head -c 10000000 >/dev/null; ip link set eth0 down; }'")
	n.step("delete the server")
	// The kernel gives up on the client after about a minute. The log shows that the pod did not wait for that.
	log := n.sh(kubectl + "logs web -c chancery-drain --follow & " + kubectl + "delete pod web --timeout=4m; wait")
	n.step("the server is gone")
	if !strings.Contains(log, "not waiting for a peer that acknowledges nothing") {
		n.Errorf("the drain did not give up on the client:\n%s", log)
	}
}
