// Package cluster tests the image and the Helm chart on real Kubernetes clusters: kubelet, containerd, kube-proxy and
// CoreDNS. Each node runs in its own namespaces, keeps its disk in memory and has no route out. The tests need root.
// `make test-cluster` runs those with one node, and `make test-nodes` those with three. The stage lifecycle-cluster
// runs TestLifecycle, whose nodes come and go, and the stage disasters runs the manual's recipes for recovery.
// TestSecrets runs cert-manager as a process beside the control plane.
//
// The nodes do not model resource limits, NetworkPolicies, clock skew or the loss of unsynced writes at a power cut.
package cluster
