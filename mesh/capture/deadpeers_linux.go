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

// sysctlDir has the settings of the current network namespace, also for IPv6.
const sysctlDir = "/proc/sys/net/ipv4/"

// tuneTCP changes those settings that the proxy's sockets need and the pod has not chosen itself. A container that may
// not change them keeps the kernel's.
func tuneTCP(hasMaxRTO bool) {
	change := func(name, standard, value string) {
		if current, _ := os.ReadFile(sysctlDir + name); strings.TrimSpace(string(current)) == standard {
			_ = os.WriteFile(sysctlDir+name, []byte(value), 0)
		}
	}
	if hasMaxRTO {
		// The kernel resets a closed socket with unsent data once its probes have reached the longest interval. With
		// TCPMaxRTO, a reader that pauses for 3 s would lose the end of its data. No count of probes reaches this value
		// while the peer answers.
		change("tcp_orphan_retries", "0", "16")
	} else {
		// This stands in for TCPMaxRTO: unacknowledged data ends a connection after about 26 s instead of 15 minutes.
		change("tcp_retries2", "15", "6")
	}
	// When Envoy replaces a listener's sockets, the connections in their queues move instead of being reset.
	change("tcp_migrate_req", "0", "1")
}
