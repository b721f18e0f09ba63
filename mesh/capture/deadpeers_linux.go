package capture

import (
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// TCPMaxRTO is the socket option TCP_RTO_MAX_MS of Linux 6.15, which limits the time between retransmissions.
const TCPMaxRTO = 44

// HasMaxRTO reports whether the kernel knows TCPMaxRTO.
var HasMaxRTO = sync.OnceValue(func() bool {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, TCPMaxRTO, 1000) == nil
})

const retriesSysctl = "/proc/sys/net/ipv4/tcp_retries2" // also for IPv6

// limitRetransmissions makes the connections of the current network namespace give up on unacknowledged data after
// about 26 s instead of 15 minutes. It stands in for TCPMaxRTO on older kernels, and keeps the pod's own value.
func limitRetransmissions() error {
	current, err := os.ReadFile(retriesSysctl)
	if err != nil || strings.TrimSpace(string(current)) != "15" {
		return err
	}
	return os.WriteFile(retriesSysctl, []byte("6"), 0)
}
