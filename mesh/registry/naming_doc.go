// Package kube watches the objects that secure naming needs: Services, EndpointSlices, pods and, if their CRDs are
// installed, Istio's ServiceEntries and WorkloadEntries. It passes the relevant fields to trust/naming and reports
// failures.
//
// A failed request is never treated as an empty list: an unreachable cluster keeps its last known state, and one that
// has never synced contributes nothing.
package registry
