// Package kube watches Istio policies in a Kubernetes API server, serves their admission webhook, and writes their
// status. All parsing goes through policy/istio.
//
// A failed request is never treated as an empty result: an unreachable cluster keeps its last known policies, and one
// that was never read reports none.
package kube
