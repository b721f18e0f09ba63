// Package linkerd tests the server as Linkerd's control plane, on a real API server.
//
// TestRealProxy runs only where LINKERD_PROXY_BIN names a linkerd2-proxy binary. It needs root, for a network
// namespace, and the tools `node` and `kubernetes`, for iptables and kubectl. The other tests use a stand-in for the
// proxy.
package linkerd
