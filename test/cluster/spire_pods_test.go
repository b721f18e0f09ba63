package cluster

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
)

const spirePodsGuide = "docs/move-in/spire.md"

// testPodsForSPIRE runs a pod that was written for SPIRE's chart.
func testPodsForSPIRE(n *node) {
	const (
		id    = "spiffe://cluster.local/n1/greeter"
		files = "/var/lib/kubelet/pods/*/volumes/kubernetes.io~empty-dir/files/svid/"
	)
	n.step("install")
	n.sh(n.documented(spirePodsGuide, "Read the objects") +
		" --set spire.clusterSPIFFEIDs.installCRD=true,server.replicas=1,server.config.connections.drainDelay=1s")
	n.await("kubectl apply -f test/cluster/testdata/spire-pods.yaml && echo 'all applied'", "all applied")

	n.step("compare")
	n.await(n.documented(spirePodsGuide, "List what would change")+" || true", "default/greeter in cluster")
	n.await("kubectl get clusterspiffeid greeter -o jsonpath={.status.conditions[0].message}", "Pods with an ID: 1")

	n.step("serve")
	n.sh(n.documented(spirePodsGuide, "Take over the driver and the socket"))
	n.sh("kubectl wait --for=condition=Ready --timeout=4m pod/greeter")
	n.await("cat "+files+"svid.pem", "END CERTIFICATE")
	block, _ := pem.Decode([]byte(n.sh("cat " + files + "svid.pem")))
	leaf, err := x509.ParseCertificate(block.Bytes)
	n.check(err)
	if got, want := fmt.Sprint(leaf.URIs, leaf.DNSNames), "["+id+"] [greeter.example.org]"; got != want {
		n.Errorf("the pod's default SVID is for %s, want %s", got, want)
	}
	if got := leaf.Subject.CommonName; got != "greeter.example.org" {
		n.Errorf("its common name is %s", got)
	}
	n.await("kubectl chancery why default/greeter || true", "ClusterSPIFFEID greeter gives it "+id)
	for _, name := range []string{"socket", "api.sock"} {
		n.await("kubectl exec greeter -- /chancery svid fetch --socket /spiffe-workload-api/"+name, id)
	}

	n.step("the driver stays while a pod mounts it")
	n.fails(n.documented(guide, "Install the chart")+" --set spire.csiDriver=false", "default/greeter")
	n.sh("kubectl delete pod greeter --timeout=2m")
}
