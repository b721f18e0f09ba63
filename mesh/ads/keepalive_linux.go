package ads

import (
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/mesh/capture"
)

// peerOptions make a socket fail once its peer is dead. The application's own keepalive probes end at its proxy.
//
// An idle connection fails after 30 s. One with unacknowledged data is not probed, and fails after the kernel's 15
// retransmissions, which take 28 s with this limit on their interval. The two add up if the application writes just
// before the last probe. TCP_USER_TIMEOUT would also close the connection to a live peer that has stopped reading.
//
// The proxy reaches its agent over a Unix socket, so both have the same kernel.
var peerOptions = sync.OnceValue(func() []*corev3.SocketOption {
	all := []*corev3.SocketOption{
		socketOption(unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
		socketOption(unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 10),
		socketOption(unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 2),
		socketOption(unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 10),
	}
	if capture.HasMaxRTO() {
		all = append(all, socketOption(unix.IPPROTO_TCP, capture.TCPMaxRTO, 2000))
	}
	return all
})

// dialOptions also give up on a silent address after 2 or 3 s, so that the next attempt can go elsewhere. A shorter
// connect timeout would do that too, but would fail the TLS handshakes of a busy server.
var dialOptions = sync.OnceValue(func() *corev3.BindConfig {
	oneRetransmission := []*corev3.SocketOption{socketOption(unix.IPPROTO_TCP, unix.TCP_SYNCNT, 1)}
	return &corev3.BindConfig{SocketOptions: append(oneRetransmission, peerOptions()...)}
})

func socketOption(level, name, value int64) *corev3.SocketOption {
	return &corev3.SocketOption{Level: level, Name: name, Value: &corev3.SocketOption_IntValue{IntValue: value}}
}
