// Package policy defines the policy model, the set of policies that applies to a workload, and the decision on a
// request.
//
// The model is neutral: Istio's policies (policy/istio) and Linkerd's parse into it, and policy/envoy and
// policy/ztunnel compile from it. Agents receive a Set rather than proxy configuration, so that one set serves filters,
// ext_authz checks and explanations.
// Decisions depend only on their arguments, never on a clock, file or network.
package policy
