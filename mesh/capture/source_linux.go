package capture

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// RemoteDialer returns a dialer with which the proxy's user connects to an address of the pod for a remote client.
func RemoteDialer(pod netip.Addr) *net.Dialer {
	return &net.Dialer{
		LocalAddr: &net.TCPAddr{IP: ProxySource(pod).AsSlice()},
		Control: func(_, _ string, c syscall.RawConn) (err error) {
			mark := func(fd uintptr) {
				err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, RemotePriority)
			}
			if failed := c.Control(mark); failed != nil {
				return failed
			}
			return err
		},
	}
}

// sourceRules returns the rules that translate the source of the marked connections.
func sourceRules() (rules []rule) {
	marked := meta(expr.MetaKeyPRIORITY, binary.NativeEndian.AppendUint32(nil, RemotePriority))
	for _, s := range sources {
		rules = append(rules,
			slices.Concat(withinPod, marked, fromAddress(s.bound), translate(expr.NATTypeSourceNAT, s.apparent)))
	}
	return rules
}

// replyRules returns the rules for packets that the application sends to an apparent address, and which belong to no
// connection that the kernel tracks.
func replyRules() (rules []rule) {
	for _, s := range sources {
		rules = append(rules,
			// An application that calls its client back would reach its own pod.
			slices.Concat(toAddress(s.apparent), opens, drop),
			// The kernel has forgotten a quiet connection, which may still be open.
			slices.Concat(toAddress(s.apparent), translate(expr.NATTypeDestNAT, s.bound)))
	}
	return rules
}

// forgeryRules returns the rules that keep the addresses of the sources within the pod. They see every packet of any
// protocol, whereas a chain for NAT sees only the first of a connection.
func forgeryRules() []rule {
	rules := []rule{slices.Concat(fromPod, bypass)}
	for _, s := range sources {
		for _, a := range []netip.Addr{s.bound, s.apparent} {
			rules = append(rules, slices.Concat(fromAddress(a), drop), slices.Concat(toAddress(a), drop))
		}
	}
	return rules
}

// translate replaces the source or the destination address, and keeps the port.
func translate(kind expr.NATType, to netip.Addr) rule {
	family := uint32(unix.NFPROTO_IPV6)
	if to.Is4() {
		family = unix.NFPROTO_IPV4
	}
	return rule{&expr.Immediate{Register: 1, Data: to.AsSlice()}, &expr.NAT{Type: kind, Family: family, RegAddrMin: 1}}
}

// addSources prepares the loopback interface for each IP version that it has among the local addresses.
func addSources(local []netip.Addr) error {
	if slices.Contains(local, loopback4) {
		if err := addLocalRoute(unix.AF_INET, source4.apparent); err != nil {
			return err
		}
	}
	if !slices.Contains(local, netip.IPv6Loopback()) {
		return nil
	}
	if err := addLocalRoute(unix.AF_INET6, source6.apparent); err != nil {
		return err
	}
	return addProxySource()
}

// addLocalRoute routes an address to the loopback interface, without assigning it. The kernel routes the application's
// replies before it translates them. A pod may have no default route, and that one's MTU would shrink the segments.
func addLocalRoute(family uint8, a netip.Addr) error {
	route := unix.RtMsg{
		Family: family, Dst_len: uint8(a.BitLen()), Table: unix.RT_TABLE_LOCAL, Protocol: unix.RTPROT_STATIC,
		Scope: unix.RT_SCOPE_HOST, Type: unix.RTN_LOCAL,
	}
	return explain("adding a route to "+a.String(), create(unix.RTM_NEWROUTE, route,
		netlink.Attribute{Type: unix.RTA_DST, Data: a.AsSlice()},
		netlink.Attribute{Type: unix.RTA_OIF, Data: binary.NativeEndian.AppendUint32(nil, loopbackIndex)}))
}

// addProxySource lets the proxy bind to its IPv6 source address. The IPv4 one is part of the loopback network.
func addProxySource() error {
	address := unix.IfAddrmsg{Family: unix.AF_INET6, Prefixlen: 128, Flags: unix.IFA_F_NODAD, Index: loopbackIndex}
	return explain("adding the address "+source6.bound.String(),
		create(unix.RTM_NEWADDR, address, netlink.Attribute{Type: unix.IFA_LOCAL, Data: source6.bound.AsSlice()}))
}

// create adds or replaces an address or a route. header is the fixed part of that kind of message.
func create(kind netlink.HeaderType, header any, attributes ...netlink.Attribute) error {
	c, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	data, err := binary.Append(nil, binary.NativeEndian, header)
	if err != nil {
		return err
	}
	rest, err := netlink.MarshalAttributes(attributes)
	if err != nil {
		return err
	}
	_, err = c.Execute(netlink.Message{Data: append(data, rest...), Header: netlink.Header{
		Type: kind, Flags: netlink.Request | netlink.Acknowledge | netlink.Create | netlink.Replace,
	}})
	return err
}
