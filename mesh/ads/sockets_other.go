//go:build !linux

package ads

import corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

// Proxies run only on Linux.

func peerOptions() []*corev3.SocketOption { return nil }

func listenOptions() []*corev3.SocketOption { return nil }

func applicationOptions() []*corev3.SocketOption { return nil }

func keepalive(_, _, _ int64) []*corev3.SocketOption { return nil }

func dialOptions() *corev3.BindConfig { return nil }
