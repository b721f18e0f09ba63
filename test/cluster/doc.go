// Package cluster tests the image and the Helm chart on a real one-node Kubernetes cluster: kubelet, containerd,
// kube-proxy and CoreDNS. The node runs in its own namespaces and has no route out. The tests need root; run them with
// `make test-cluster`.
package cluster
