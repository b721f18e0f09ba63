// Package istio parses Istio's AuthorizationPolicy, PeerAuthentication and RequestAuthentication (security.istio.io)
// into the policy model. The commands, the admission webhook and the cluster watch all use it, so they accept the same
// objects.
//
// It rejects what Istio's validation and CRD schemas reject, as well as unknown fields and patterns that no enforcer
// can express. Envoy must accept everything that this package accepts: a set that does not compile is refused as a
// whole, so one bad field would block all later changes to a workload. The package does not know which workloads and
// providers exist.
package istio
