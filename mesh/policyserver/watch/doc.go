// Package watch watches policies in a Kubernetes API server, serves their admission webhook, and writes their status.
// It parses Istio's kinds with policy/istio; the caller supplies other kinds and their parser.
//
// A failed request is never treated as an empty result: an unreachable cluster keeps its last known policies, and one
// that was never read reports none.
package watch
