// Package inject is the mutating admission webhook that adds a proxy and traffic capture to pods.
//
// # Why a pod gets three containers
//
// The kubelet takes a second for each container, so a sidecar that also asked for the capture rules would be quicker
// than chancery-init. But nothing that is quicker holds the user's containers back reliably:
//
//   - A postStart hook does not. A kubelet that restarts during the hook takes the sidecar for started, and goes on
//     (Kubernetes issue 122803). If the agent is down, the application then runs without the rules.
//   - A startup probe does, but its result costs the kubelet the same second as an init container's exit.
//
// TestCluster/start shows the first on a real kubelet, and TestCost measures both layouts.
//
// Only the wait for Envoy relies on a hook. If the kubelet skips it, the rules exist, so the application's connections
// are refused until Envoy is ready. None bypasses the proxy.
package inject
