package capture

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// verifyTimeout limits a connection on the loopback interface, which the kernel answers at once.
const verifyTimeout = 10 * time.Second

var loopback4 = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Verify proves that the rules act on the caller's own connections. A sandbox has a network stack of its own, so rules
// that were installed without an error may never see the pod's traffic.
//
// The test connections stay on the loopback interface. They depend on no route, no exclusion and no fixed port.
func Verify() error {
	local, err := localAddresses()
	if err != nil {
		return fmt.Errorf("listing the network namespace's addresses: %w", err)
	}
	if !slices.Contains(local, loopback4) {
		return errors.New("cannot test the capture: this network namespace lacks the address 127.0.0.1, which the " +
			"proxy also needs; run `ip link set lo up` first")
	}
	err = connectThrough(testAddress4, loopback4)
	if err == nil && usesIPv6(local) {
		err = connectThrough(testAddress6, netip.IPv6Loopback())
	}
	if err == nil {
		return nil
	}
	return fmt.Errorf("this pod's traffic is not captured: the rules did not redirect a test connection: %w. %s",
		err, sandboxAdvice)
}

// usesIPv6 is false for a pod that has only IPv4, whose firewall may block IPv6 even on the loopback interface.
func usesIPv6(local []netip.Addr) bool {
	return slices.Contains(local, netip.IPv6Loopback()) && slices.ContainsFunc(local, func(a netip.Addr) bool {
		return a.Is6() && a.IsGlobalUnicast() && a != source6.bound
	})
}

// connectThrough listens only on loopback, and connects to that port at another address.
func connectThrough(address, loopback netip.Addr) error {
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(loopback, 0)))
	if err != nil {
		return err
	}
	defer l.Close()
	to := netip.AddrPortFrom(address, l.Addr().(*net.TCPAddr).AddrPort().Port())
	if to.Port() == OutboundPort || to.Port() == InboundPort { // the pod has widened its range of ephemeral ports
		return connectThrough(address, loopback)
	}
	// The kernel adds the route of a new IPv6 address in the background, which takes a while on a busy node.
	for deadline := time.Now().Add(verifyTimeout); ; time.Sleep(10 * time.Millisecond) {
		err = connect(loopback, to)
		if !errors.Is(err, unix.ENETUNREACH) || time.Now().After(deadline) {
			break
		}
	}
	if err != nil {
		return err
	}
	l.SetDeadline(time.Now().Add(verifyTimeout))
	accepted, err := l.Accept()
	if err == nil {
		accepted.Close()
	}
	return err
}

// connect resets its connection at once. A socket in TIME_WAIT would keep the application from listening on its port.
func connect(from netip.Addr, to netip.AddrPort) error {
	d := net.Dialer{Timeout: verifyTimeout, LocalAddr: &net.TCPAddr{IP: from.AsSlice()}}
	conn, err := d.Dial("tcp", to.String())
	if err == nil {
		conn.(*net.TCPConn).SetLinger(0)
		conn.Close()
	}
	return err
}

// sharedIntoSandbox reports whether a directory is on 9P or virtio-fs, through which gVisor and Kata provide volumes.
func sharedIntoSandbox(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && (fs.Type == unix.V9FS_MAGIC || fs.Type == unix.FUSE_SUPER_MAGIC)
}
