package capture

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// loopbackIndex is the same in every network namespace.
const loopbackIndex = 1

// Verify connects to these addresses, which the rules redirect to the same port of 127.0.0.1 or ::1. Only two IPv6
// addresses are on every pod's loopback interface.
var (
	testAddress4 = netip.MustParseAddr("127.150.0.6")
	testAddress6 = source6.bound
)

// rule is an nftables rule, or a part of one.
type rule = []expr.Any

var (
	bypass = rule{&expr.Verdict{Kind: expr.VerdictAccept}}
	drop   = rule{&expr.Verdict{Kind: expr.VerdictDrop}}
	notTCP = rule{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{unix.IPPROTO_TCP}},
	}
	toLoopback = rule{&expr.Redir{}} // keeps the port
	withinPod  = meta(expr.MetaKeyOIF, binary.NativeEndian.AppendUint32(nil, loopbackIndex))
	fromPod    = meta(expr.MetaKeyIIF, binary.NativeEndian.AppendUint32(nil, loopbackIndex))
	fromProxy  = meta(expr.MetaKeySKUID, binary.NativeEndian.AppendUint32(nil, ProxyUID))
	// opens matches the first packet of a TCP connection, which has SYN without ACK.
	opens = rule{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: flagsOffset, Len: 1},
		mask(syn | ack), equals([]byte{syn}),
	}
)

// The flags of a TCP header.
const flagsOffset, syn, ack = 13, 0x02, 0x10

// inboundRules returns the rules for packets that enter the pod. The first rule that matches decides.
func inboundRules(e Exclusions) []rule {
	rules := []rule{
		slices.Concat(notTCP, bypass),
		// The proxy would forward a direct connection to its own listener, in a loop.
		slices.Concat(toPort(OutboundPort), drop),
		slices.Concat(toPort(InboundPort), drop),
		slices.Concat(toPort(ReadyPort), bypass),
	}
	for _, port := range e.InboundPorts {
		rules = append(rules, slices.Concat(toPort(port), bypass))
	}
	return append(rules, redirect(InboundPort))
}

// outboundRules returns the rules for packets that the pod's processes send. The first rule that matches decides.
func outboundRules(e Exclusions) []rule {
	rules := append([]rule{slices.Concat(notTCP, bypass)}, replyRules()...)
	rules = append(rules,
		// A direct connection to the proxy's listeners would loop.
		slices.Concat(withinPod, toPort(OutboundPort), drop),
		slices.Concat(withinPod, toPort(InboundPort), drop),
		// The proxy connects to the application from these addresses.
		slices.Concat(withinPod, fromAddress(source4.bound), bypass),
		slices.Concat(withinPod, fromAddress(source6.bound), bypass),
		// These two are for Verify.
		slices.Concat(toAddress(testAddress4), toLoopback),
		slices.Concat(toAddress(testAddress6), toLoopback),
		slices.Concat(toNetwork(netip.MustParsePrefix("127.0.0.0/8")), bypass),
		slices.Concat(toNetwork(netip.MustParsePrefix("::1/128")), bypass),
		slices.Concat(withinPod, toPort(ReadyPort), bypass))
	for _, port := range e.InboundPorts {
		rules = append(rules, slices.Concat(withinPod, toPort(port), bypass))
	}
	rules = append(rules,
		// A pod may be the endpoint of a service that it calls. The inbound listener must then terminate the mTLS.
		slices.Concat(withinPod, fromProxy, redirect(InboundPort)),
		slices.Concat(withinPod, bypass),
		slices.Concat(fromProxy, bypass))
	for _, port := range e.OutboundPorts {
		rules = append(rules, slices.Concat(toPort(port), bypass))
	}
	for _, network := range e.OutboundNetworks {
		rules = append(rules, slices.Concat(toNetwork(network), bypass))
	}
	return append(rules, redirect(OutboundPort))
}

func equals(data []byte) expr.Any { return &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: data} }

func mask(bits ...byte) expr.Any {
	size := len(bits)
	return &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: uint32(size), Mask: bits, Xor: make([]byte, size)}
}

func meta(key expr.MetaKey, value []byte) rule {
	return rule{&expr.Meta{Key: key, Register: 1}, equals(value)}
}

func toPort(port uint16) rule {
	return rule{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		equals(binary.BigEndian.AppendUint16(nil, port)),
	}
}

// fromAddress matches the source address, which is at byte 12 of an IPv4 header and byte 8 of an IPv6 header.
func fromAddress(a netip.Addr) rule { return inNetwork(netip.PrefixFrom(a, a.BitLen()), 12, 8) }

func toAddress(a netip.Addr) rule { return toNetwork(netip.PrefixFrom(a, a.BitLen())) }

// toNetwork matches the destination address, which is at byte 16 of an IPv4 header and byte 24 of an IPv6 header.
func toNetwork(p netip.Prefix) rule { return inNetwork(p, 16, 24) }

// inNetwork matches the address at an offset of the IPv4 or the IPv6 header.
func inNetwork(p netip.Prefix, offset4, offset6 uint32) rule {
	family := byte(unix.NFPROTO_IPV6)
	offset := offset6
	size := uint32(net.IPv6len)
	if p.Addr().Is4() {
		family = unix.NFPROTO_IPV4
		offset = offset4
		size = net.IPv4len
	}
	return append(meta(expr.MetaKeyNFPROTO, []byte{family}),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		mask(net.CIDRMask(p.Bits(), p.Addr().BitLen())...), equals(p.Masked().Addr().AsSlice()))
}

func redirect(port uint16) rule {
	return rule{
		&expr.Immediate{Register: 1, Data: binary.BigEndian.AppendUint16(nil, port)},
		&expr.Redir{RegisterProtoMin: 1},
	}
}
