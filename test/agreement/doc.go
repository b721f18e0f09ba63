// Package agreement tests that every way of deciding a request agrees: Decide, the evaluators of the Envoy (HTTP and
// TCP) and ztunnel output, the token verifier, the Istio parser, and a real Envoy as a sidecar and as a waypoint.
//
// It contains only tests. Run them with -v to see how many cases were compared.
package agreement
