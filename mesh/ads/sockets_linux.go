package ads

import (
	"slices"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/mesh/capture"
)

// probeOptions make an idle socket fail once its peer is dead, because the application's own keepalive probes end at
// its proxy. The connection survives an outage of 140 s, and fails after 165 s at most.
var probeOptions = sync.OnceValue(func() []*corev3.SocketOption { return keepalive(15, 10, 15) })

// keepalive returns the options for some probes, given their delay and their interval in seconds.
func keepalive(delay, interval, probes int64) []*corev3.SocketOption {
	return []*corev3.SocketOption{
		socketOption(unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
		socketOption(unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, delay),
		socketOption(unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, interval),
		socketOption(unix.IPPROTO_TCP, unix.TCP_KEEPCNT, probes),
	}
}

// withMaxRTO makes a socket with unacknowledged data fail too, which is not probed. It does so after the kernel's 15
// retransmissions, which take 28 s with this limit on their interval. TCP_USER_TIMEOUT would also close the connection
// to a live peer that has stopped reading. The proxy reaches its agent over a Unix socket, so both have the same kernel.
func withMaxRTO(options []*corev3.SocketOption) []*corev3.SocketOption {
	if !capture.HasMaxRTO() {
		return options
	}
	return append(slices.Clip(options), socketOption(unix.IPPROTO_TCP, capture.TCPMaxRTO, 2000))
}

// formerOptions are those of the listeners of release 0.9.0; see formerSockets.
func formerOptions() []*corev3.SocketOption { return withMaxRTO(keepalive(10, 2, 10)) }

// listenOptions are for a listener whose clients may be outside the pod. They also limit what the kernel holds for a
// slow client. The end of a response is often left to a closed socket, which withMaxRTO would give up after a pause of
// 3 s. Only the capture's settings prevent that.
func listenOptions(captured bool) []*corev3.SocketOption {
	all := append(slices.Clip(probeOptions()), socketOption(unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes))
	if captured {
		return withMaxRTO(all)
	}
	return all
}

// applicationOptions set that limit for the connection to the application, whose round trip needs no large buffer.
var applicationOptions = sync.OnceValue(func() []*corev3.SocketOption {
	return append(slices.Clip(probeOptions()), socketOption(unix.SOL_SOCKET, unix.SO_RCVBUF, receiveBytes))
})

// dialOptions also give up on a silent address after 2 or 3 s, so that the next attempt can go elsewhere. A shorter
// connect timeout would do that too, but would fail the TLS handshakes of a busy server.
var dialOptions = sync.OnceValue(func() *corev3.BindConfig {
	oneRetransmission := []*corev3.SocketOption{socketOption(unix.IPPROTO_TCP, unix.TCP_SYNCNT, 1)}
	return &corev3.BindConfig{SocketOptions: append(oneRetransmission, withMaxRTO(probeOptions())...)}
})

func socketOption(level, name, value int64) *corev3.SocketOption {
	return &corev3.SocketOption{Level: level, Name: name, Value: &corev3.SocketOption_IntValue{IntValue: value}}
}
