//go:build !linux

package ads

import corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

// Proxies run only on Linux.

func probeOptions() []*corev3.SocketOption { return nil }

func listenOptions(bool) []*corev3.SocketOption { return nil }

func applicationOptions() []*corev3.SocketOption { return nil }

func formerOptions() []*corev3.SocketOption { return nil }

func dialOptions() *corev3.BindConfig { return nil }
