package ads

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/internal/mesh"
)

// usablePort returns a port with only the endpoints that kube-proxy would use for a connection to an address of the
// destination. Without a pin, there is no session affinity.
func usablePort(d *mesh.Destination, p *mesh.Port, dialed netip.Addr, pin *affinity) *mesh.Port {
	out := *p
	if d.External != nil {
		return &out
	}
	if dualStack(d) {
		out.Endpoints = slices.DeleteFunc(slices.Clone(p.Endpoints), func(e mesh.Endpoint) bool {
			ip, err := netip.ParseAddr(e.Address)
			return err == nil && ip.Is4() != dialed.Is4()
		})
	}
	if out.Endpoints = readyEndpoints(&out); d.Sticky && pin != nil {
		out.Endpoints = pin.choose(out.Endpoints)
	}
	return &out
}

// dualStack reports whether a destination, as one cluster sees it, has addresses of both families.
func dualStack(d *mesh.Destination) bool {
	for _, all := range d.Addresses {
		if slices.ContainsFunc(all, netip.Addr.Is4) && slices.ContainsFunc(all, netip.Addr.Is6) {
			return true
		}
	}
	return false
}

// readyEndpoints returns the ready endpoints or, if there are none, the terminating ones that still serve.
func readyEndpoints(p *mesh.Port) []mesh.Endpoint {
	var ready, draining []mesh.Endpoint
	for _, e := range p.Endpoints {
		if !e.NotReady {
			ready = append(ready, e)
		} else if e.Draining {
			e.NotReady = false
			draining = append(draining, e)
		}
	}
	if len(ready) == 0 {
		return draining
	}
	return ready
}

// onNode returns a destination as the clients on a node see it: if it is node-local, no endpoint on another node is
// usable. Clients that are on no known node, such as VMs, use all endpoints.
func onNode(d *mesh.Destination, node string) *mesh.Destination {
	if !d.NodeLocal || node == "" {
		return d
	}
	out := *d
	out.Ports = slices.Clone(d.Ports)
	for i := range out.Ports {
		endpoints := slices.Clone(out.Ports[i].Endpoints)
		for j := range endpoints {
			if e := &endpoints[j]; e.Node != "" && e.Node != node {
				e.NotReady, e.Draining = true, false
			}
		}
		out.Ports[i].Endpoints = endpoints
	}
	return &out
}

// affinity keeps one client on one endpoint of a port, for as long as that endpoint is usable. A hash policy in Envoy
// would move some clients whenever an endpoint is added.
type affinity struct {
	client string
	chosen string // the endpoint's address and port
}

// choose returns the client's endpoint, if there is any. A new choice is made by rendezvous hashing, which spreads
// clients evenly, and gives the same result in a restarted agent unless endpoints were added.
func (a *affinity) choose(all []mesh.Endpoint) (one []mesh.Endpoint) {
	var best [sha256.Size]byte
	was := a.chosen
	a.chosen = ""
	for _, e := range all {
		name := fmt.Sprint(e.Address, " ", e.Port)
		if name == was {
			a.chosen = name
			return []mesh.Endpoint{e}
		}
		if sum := sha256.Sum256([]byte(a.client + " " + e.Address)); bytes.Compare(sum[:], best[:]) >= 0 {
			best, a.chosen, one = sum, name, []mesh.Endpoint{e}
		}
	}
	return one
}
