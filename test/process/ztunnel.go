package process

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// ZtunnelHeader returns the PROXY header with which ztunnel hands an IPv4 connection to a waypoint. The caller is a
// SPIFFE ID, or empty.
func ZtunnelHeader(source netip.Addr, dialed netip.AddrPort, caller string) []byte {
	number := func(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }
	body := slices.Concat(source.AsSlice(), dialed.Addr().AsSlice(), number(40000), number(int(dialed.Port())))
	if caller != "" {
		body = slices.Concat(body, []byte{0xd0}, number(len(caller)), []byte(caller))
	}
	return slices.Concat([]byte("\r\n\r\n\x00\r\nQUIT\n\x21\x11"), number(len(body)), body)
}
