package ads

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh"
)

// usablePort returns a port with only the endpoints that kube-proxy would use for a connection to an address of the
// destination. Without a pin, there is no session affinity.
func usablePort(d *mesh.Destination, p *mesh.Port, dialed netip.Addr, pin *affinity) *mesh.Port {
	out := *p
	if d.External != nil {
		return &out
	}
	if dualStack(d) {
		otherFamily := func(e mesh.Endpoint) bool {
			ip, err := netip.ParseAddr(e.Address)
			return err == nil && ip.Is4() != dialed.Is4()
		}
		out.Endpoints = slices.DeleteFunc(slices.Clone(p.Endpoints), otherFamily)
		out.Remote = slices.DeleteFunc(slices.Clone(p.Remote), otherFamily)
	}
	out.Endpoints = readyEndpoints(&out)
	if d.Sticky && pin != nil {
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

// readyEndpoints returns the ready endpoints, with those of other clusters as the last fallback. If there are none, it
// returns the terminating ones that still serve.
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
	ready = followHints(ready)
	var remoteFallback uint8 // the first priority after those of the local endpoints
	for _, e := range ready {
		remoteFallback = max(remoteFallback, e.Fallback+1)
	}
	for _, e := range p.UsableRemote() {
		ready = append(ready, mesh.Endpoint{Address: e.Address, Port: e.Port, MTLS: true, Fallback: remoteFallback})
	}
	if len(ready) == 0 {
		return draining
	}
	return ready
}

// onNode replaces each topology hint of an endpoint with one of these: the hint names the client's node or zone, or it
// names only others.
const forClient, forOthers = "client", "others"

// followHints makes fallbacks of the ready endpoints that kube-proxy would not use. Hints for nodes come before those
// for zones. Either kind counts only if every endpoint has one, and one of them is for the client.
func followHints(ready []mesh.Endpoint) []mesh.Endpoint {
	for _, hint := range []func(mesh.Endpoint) string{
		func(e mesh.Endpoint) string { return e.ForNodes }, func(e mesh.Endpoint) string { return e.ForZones },
	} {
		has := func(value string) bool {
			return slices.ContainsFunc(ready, func(e mesh.Endpoint) bool { return hint(e) == value })
		}
		if has("") || !has(forClient) {
			continue
		}
		for i, e := range ready {
			if hint(e) != forClient {
				ready[i].Fallback = 1
			}
		}
		break
	}
	return ready
}

// onNode returns a destination as the clients on a node see it: if it is node-local, no endpoint on another node is
// usable, and each topology hint is reduced to whether it is for them. Clients that are on no known node, such as VMs,
// use all endpoints.
func onNode(d *mesh.Destination, node, zone string) *mesh.Destination {
	if !d.Hinted && (!d.NodeLocal || node == "") {
		return d
	}
	reduce := func(hint, own string) string {
		if hint == "" {
			return ""
		}
		for name := range strings.SplitSeq(hint, ",") {
			if name == own && own != "" {
				return forClient
			}
		}
		return forOthers
	}
	out := *d
	out.Ports = slices.Clone(d.Ports)
	for i := range out.Ports {
		endpoints := slices.Clone(out.Ports[i].Endpoints)
		for j := range endpoints {
			e := &endpoints[j]
			e.ForNodes = reduce(e.ForNodes, node)
			e.ForZones = reduce(e.ForZones, zone)
			if node != "" && e.Node != "" && e.Node != node {
				e.NotReady = true
				e.Draining = false
			}
		}
		out.Ports[i].Endpoints = endpoints
	}
	return &out
}

// affinity keeps one client on one endpoint of a port, for as long as that endpoint is usable. A hash policy in Envoy
// would move some clients whenever an endpoint is added.
type affinity struct {
	client string // the name of the client's pod
	chosen string // the endpoint's address and port
}

// choose returns the client's endpoint, if there is any, followed by the fallbacks that it would choose next. A new
// choice is made by rendezvous hashing, which spreads clients evenly, and gives the same result in a restarted agent
// unless endpoints were added.
func (a *affinity) choose(all []mesh.Endpoint) (ranked []mesh.Endpoint) {
	nameOf := func(e mesh.Endpoint) string { return fmt.Sprint(e.Address, " ", e.Port) }
	sums := make(map[string][sha256.Size]byte, len(all))
	for _, e := range all {
		sums[e.Address] = sha256.Sum256([]byte(a.client + " " + e.Address))
	}
	ranked = slices.SortedStableFunc(slices.Values(all), func(x, y mesh.Endpoint) int {
		sumX := sums[x.Address]
		sumY := sums[y.Address]
		return cmp.Or(cmp.Compare(x.Fallback, y.Fallback), bytes.Compare(sumY[:], sumX[:]))
	})
	isChosen := func(e mesh.Endpoint) bool { return e.Fallback == 0 && nameOf(e) == a.chosen }
	if i := slices.IndexFunc(ranked, isChosen); i > 0 {
		kept := ranked[i]
		ranked = slices.Insert(slices.Delete(ranked, i, i+1), 0, kept)
	}
	a.chosen = ""
	if len(ranked) > 0 {
		a.chosen = nameOf(ranked[0])
	}
	ranked = ranked[:min(len(ranked), maxAttempts)]
	for i := range ranked {
		ranked[i].Fallback = uint8(i)
	}
	return ranked
}

// Usable returns the endpoints of a port that a proxy on a node in a zone prefers. It leaves out the fallbacks, which
// the proxy uses only if it can reach none of these. d must be the client's view, from Destination.For.
func Usable(d *mesh.Destination, port uint16, node, zone string) []mesh.Endpoint {
	d = onNode(d, node, zone)
	all := usablePort(d, portOf(d, port), netip.Addr{}, nil).Endpoints
	return slices.DeleteFunc(slices.Clone(all), func(e mesh.Endpoint) bool { return e.Fallback > 0 })
}
