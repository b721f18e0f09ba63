// Package linkerd tests the server as Linkerd's control plane, on a real API server.
//
// The tests TestRealProxy* run only where LINKERD_PROXY_BIN names a linkerd2-proxy binary. They need root, for a
// network namespace, and the tools `node` and `kubernetes`, for iptables and kubectl. The other tests use a stand-in
// for the proxy.
package linkerd
