package process

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/net/dns/dnsmessage"
)

// Nameserver is a DNS server for tests.
type Nameserver struct {
	TTL     uint32
	Queries atomic.Int64
	records sync.Map // []string by name
}

// Set gives a name its addresses.
func (n *Nameserver) Set(name string, addresses ...string) { n.records.Store(name+".", addresses) }

// Serve answers queries until conn is closed.
func (n *Nameserver) Serve(conn net.PacketConn) {
	buffer := make([]byte, 1500)
	for size, client, err := conn.ReadFrom(buffer); err == nil; size, client, err = conn.ReadFrom(buffer) {
		var m dnsmessage.Message
		if m.Unpack(buffer[:size]) != nil || len(m.Questions) != 1 {
			continue
		}
		n.Queries.Add(1)
		q := m.Questions[0]
		m.Response = true
		m.RecursionAvailable = true
		m.Additionals = nil
		found, _ := n.records.Load(strings.ToLower(q.Name.String()))
		addresses, known := found.([]string)
		if !known {
			m.RCode = dnsmessage.RCodeNameError
		}
		for _, text := range addresses {
			r := dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: n.TTL}}
			switch ip := netip.MustParseAddr(text); {
			case ip.Is4() && q.Type == dnsmessage.TypeA:
				r.Body = &dnsmessage.AResource{A: ip.As4()}
			case ip.Is6() && q.Type == dnsmessage.TypeAAAA:
				r.Body = &dnsmessage.AAAAResource{AAAA: ip.As16()}
			default:
				continue
			}
			m.Answers = append(m.Answers, r)
		}
		if answer, err := m.Pack(); err == nil {
			conn.WriteTo(answer, client)
		}
	}
}

// WithResolver returns the start of a command line that runs a program with a file as its resolv.conf. It is empty
// without a file.
func WithResolver(file string) []string {
	if file == "" {
		return nil
	}
	return []string{"unshare", "-m", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, file}
}

// ResolvConf returns the resolv.conf that a kubelet writes.
func ResolvConf(server string) string {
	return "nameserver " + server + "\nsearch shop.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
}
