package capture

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

var podIPs = []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("fd00::2")}

// newCapturedPod returns a pod with podIPs and no default route, and its neighbor.
func newCapturedPod(t *testing.T) (pod, peer *namespace) {
	pod, peer = newNamespace(t), newNamespace(t)
	pod.ip(fmt.Sprint("link add eth0 type veth peer name eth0 netns ", peer.tid), "link set eth0 up",
		"addr add 192.0.2.2/24 dev eth0", "addr add fd00::2/64 dev eth0 nodad")
	peer.ip("link set eth0 up", "addr add 192.0.2.1/24 dev eth0", "addr add fd00::1/64 dev eth0 nodad")
	pod.do(func() error { return Apply(node, Exclusions{}) })
	pod.do(Verify)
	return pod, peer
}

// connect returns both ends of a connection from the proxy's user to a new listener at an address of the pod.
func (n *namespace) connect(d *net.Dialer, ip netip.Addr) (proxy, application *net.TCPConn) {
	n.t.Helper()
	n.do(func() error {
		l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, 0)))
		if err != nil {
			return err
		}
		defer l.Close()
		unix.Setfsuid(ProxyUID)
		defer unix.Setfsuid(0)
		d.Timeout = time.Minute
		c, err := d.Dial("tcp", l.Addr().String())
		if err == nil {
			proxy = c.(*net.TCPConn)
			application, err = l.AcceptTCP()
		}
		return err
	})
	for _, c := range []net.Conn{proxy, application} {
		c.SetDeadline(time.Now().Add(time.Minute))
		n.t.Cleanup(func() { c.Close() })
	}
	return proxy, application
}

func peerOf(c net.Conn) netip.Addr { return c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr() }

func expectDelivery(t *testing.T, from, to net.Conn) {
	t.Helper()
	if _, err := io.WriteString(from, "x"); err != nil {
		t.Fatal(err)
	}
	if _, err := to.Read(make([]byte, 1)); err != nil {
		t.Fatalf("from %s to %s: %v", from.LocalAddr(), to.LocalAddr(), err)
	}
}

func TestApplicationSeesAnAddressThatIsNotLocal(t *testing.T) {
	for name, setUp := range map[string]func(*namespace){
		"no default route": func(*namespace) {},
		"default route": func(n *namespace) {
			n.ip("route add default via 192.0.2.1", "route add ::/0 via fd00::1")
			n.sysctl("ipv4/conf/all/rp_filter", "1")
		},
	} {
		pod, _ := newCapturedPod(t)
		setUp(pod)
		var local []netip.Addr
		pod.do(func() (err error) { local, err = localAddresses(); return err })
		for _, ip := range podIPs {
			proxy, application := pod.connect(RemoteDialer(ip), ip)
			expectDelivery(t, proxy, application)
			expectDelivery(t, application, proxy)
			seen := peerOf(application)
			if seen != sourceFor(ip).apparent || !seen.IsGlobalUnicast() || seen.IsPrivate() || slices.Contains(local, seen) {
				t.Errorf("%s: the application sees %s, and has the addresses %s", name, seen, local)
			}
			raw, _ := application.SyscallConn()
			raw.Control(func(fd uintptr) {
				if size, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG); size <= 1500 {
					t.Errorf("%s: the application's segments to %s have %d bytes: %v", name, seen, size, err)
				}
			})

			// So connects the proxy of a gateway, or one whose agent is older.
			unmarked := &net.Dialer{LocalAddr: &net.TCPAddr{IP: ProxySource(ip).AsSlice()}}
			if _, application := pod.connect(unmarked, ip); peerOf(application) != ProxySource(ip) {
				t.Errorf("%s: without the mark, the application sees %s", name, peerOf(application))
			}
		}
	}
}

// forgetConnections empties the namespace's table of tracked connections, as their timeouts would.
func forgetConnections() error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	const deleteAll = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2
	_, err = c.Execute(netlink.Message{
		Header: netlink.Header{Type: deleteAll, Flags: netlink.Request | netlink.Acknowledge}, Data: make([]byte, 4),
	})
	return err
}

func TestTranslationOutlastsConnectionTracking(t *testing.T) {
	pod, _ := newCapturedPod(t)
	for _, ip := range podIPs {
		proxy, application := pod.connect(RemoteDialer(ip), ip)
		for _, ends := range [][2]net.Conn{{proxy, application}, {application, proxy}} {
			pod.do(forgetConnections)
			expectDelivery(t, ends[0], ends[1])
			expectDelivery(t, ends[1], ends[0])
		}
	}
}

func TestApplicationCannotCallItsClientsBack(t *testing.T) {
	pod, _ := newCapturedPod(t)
	pod.serve("application", 80)
	pod.serve("proxy", OutboundPort, InboundPort)
	for _, ip := range podIPs {
		for _, uid := range []int{1000, ProxyUID} {
			if got := pod.call(uid, "", sourceFor(ip).apparent.String(), 80, 100*time.Millisecond); got != "nobody" {
				t.Errorf("user %d reaches the %s at %s", uid, got, sourceFor(ip).apparent)
			}
		}
	}
}

// The test uses UDP, which needs no reply and is not captured.
func TestNeighborCannotUseTheSources(t *testing.T) {
	pod, peer := newCapturedPod(t)
	pod.sysctl("ipv4/conf/all/accept_local", "1") // the kernel itself would drop some of the packets
	pod.sysctl("ipv4/conf/all/rp_filter", "0")
	pod.sysctl("ipv4/conf/eth0/rp_filter", "0")
	var application net.PacketConn
	pod.do(func() (err error) { application, err = net.ListenPacket("udp", "[::]:53"); return err })
	defer application.Close()
	application.SetDeadline(time.Now().Add(time.Minute))
	send := func(from, to netip.Addr, text string) {
		peer.do(func() error {
			c, err := net.DialUDP("udp", &net.UDPAddr{IP: from.AsSlice()}, &net.UDPAddr{IP: to.AsSlice(), Port: 53})
			if err == nil {
				defer c.Close()
				_, err = io.WriteString(c, text)
			}
			return err
		})
	}
	expectOnlyHonest := func(ip netip.Addr) {
		send(ip.Prev(), ip, "honest")
		got := make([]byte, 100)
		if n, _, err := application.ReadFrom(got); string(got[:n]) != "honest" {
			t.Fatalf("the application received %q: %v", got[:n], err)
		}
	}
	for _, a := range []netip.Addr{source4.apparent, source6.apparent, source6.bound} {
		ip := podIPs[0]
		if a.Is6() {
			ip = podIPs[1]
		}
		expectOnlyHonest(ip) // the neighbor now knows the pod's link address
		peer.ip(fmt.Sprintf("route add %s via %s", a, ip))
		send(ip.Prev(), a, "to "+a.String())
		peer.ip(fmt.Sprintf("addr add %s dev eth0 nodad", a))
		send(a, ip, "from "+a.String())
		expectOnlyHonest(ip)
	}
}
