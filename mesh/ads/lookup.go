package ads

import (
	"net/netip"
	"slices"
	"time"

	"github.com/chancery-project/chancery/mesh"
)

// probePort is where an injected pod answers the kubelet's probes. Like ReadyPort, it is never captured.
const probePort = 15020

// match is the result of looking up an address in the catalog. For equal matches, view returns equal results.
type match struct {
	entry *entry    // the destination that has the address, or nil
	pod   *mesh.Pod // the pod with a proxy that has the IP address, or nil
	dialed
	// blocked marks an unknown address that must not pass through.
	blocked bool
	// reserved marks the address of a Service, or of a pod without a proxy.
	reserved bool
	// pending marks an address about which no server has answered. The other fields are then empty.
	pending bool
}

// reservedAddress is what the catalog keeps for mesh.Resource.Reserved.
var reservedAddress = new(mesh.Pod)

// known reports whether a destination or a pod has the address.
func (m match) known() bool { return m.entry != nil || m.pod != nil }

// changed returns a channel that is closed when the results of find may have changed.
func (c *catalog) changed() <-chan struct{} { return c.applied.Next() }

// find looks up where an address leads for the clients of a namespace.
func (c *catalog) find(namespace string, a netip.AddrPort) match {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if !c.coverage.decides(namespace, a.Addr()) {
		return match{pending: true}
	}
	m := match{dialed: dialed{address: a, port: a.Port(), direct: true}}
	list := c.claims.of(a, namespace)
	if len(list) > 0 {
		m.entry, _ = c.entries.Get(list[0].name)
		m.port = list[0].of
		m.direct = list[0].precedence.direct()
	} else {
		m.blocked = c.blocked[a.Addr()] > 0
	}
	// An endpoint's address, or one without a destination, may be that of a pod.
	if m.direct && !m.blocked {
		m.pod = c.pods[mesh.PodAddress{Cluster: c.clusterName(), IP: a.Addr()}]
		if m.pod == nil {
			m.pod = c.pods[mesh.PodAddress{IP: a.Addr()}]
		}
	}
	if m.pod == reservedAddress {
		m.pod = nil
		m.reserved = true
	}
	return m
}

// view returns the destination of a known address as a client sees it, and its port with only the endpoints to use.
func (m match) view(c mesh.Client, pin *affinity) (*mesh.Destination, *mesh.Port) {
	if m.entry == nil {
		return podView(m.pod, m.address)
	}
	d := m.entry.destination.For(c)
	p := *portOf(d, m.port)
	if !m.direct {
		return d, usablePort(d, &p, m.address.Addr(), pin)
	}
	all := p.Endpoints
	p.Endpoints = nil // stays empty if the client may not use the endpoint
	for _, e := range all {
		if ip, _ := netip.ParseAddr(e.Address); netip.AddrPortFrom(ip, e.Port) == m.address {
			e.NotReady = false
			p.Endpoints = []mesh.Endpoint{e}
		}
	}
	if m.pod != nil { // accept only the pod's identities that may serve the destination
		narrowed := *d
		narrowed.Identities = slices.DeleteFunc(slices.Clone(m.pod.Identities), func(id string) bool {
			return !slices.Contains(d.Identities, id)
		})
		d = &narrowed
	}
	return d, &p
}

// podView returns a destination that consists of one port of a pod. The ports for readiness and probes are not
// captured, so they never use mTLS.
func podView(pod *mesh.Pod, a netip.AddrPort) (*mesh.Destination, *mesh.Port) {
	p := mesh.Port{Number: a.Port(), Endpoints: []mesh.Endpoint{{Address: a.Addr().String(), Port: a.Port()}}}
	if !pod.MTLS(p.Number) || p.Number == ReadyPort || p.Number == probePort {
		p.Protocol = mesh.TCP
		p.TLS.Mode = mesh.Disable
	} else {
		p.Endpoints[0].MTLS = true
		if slices.Contains(pod.TCP, p.Number) {
			p.Protocol = mesh.TCP
		}
	}
	d := &mesh.Destination{
		Name: mesh.PodAddress{IP: a.Addr()}.Key(), Identities: pod.Identities, Ports: []mesh.Port{p},
	}
	return d, &d.Ports[0]
}

// setPod replaces or, with nil, removes a pod. If a pod keeps its identities but its ports switch to or from mTLS, the
// change is delayed by clientDelay.
func (c *catalog) setPod(a mesh.PodAddress, next *mesh.Pod, now time.Time) {
	old := c.pods[a]
	samePod := old != nil && next != nil && slices.Equal(old.Identities, next.Identities)
	if samePod && (old.Plaintext != next.Plaintext || !slices.Equal(old.Except, next.Except)) {
		d, running := c.delayedPods[a]
		if !running {
			d.until = now.Add(clientDelay)
		}
		if now.Before(d.until) {
			c.delayedPods[a] = delay[mesh.Pod]{next, d.until}
			return
		}
	}
	delete(c.delayedPods, a)
	if old == nil && next != nil {
		c.ranges.add(a.IP, "", 1)
	} else if old != nil && next == nil {
		c.ranges.add(a.IP, "", -1)
	}
	c.pods[a] = next
	if next == nil {
		delete(c.pods, a)
	}
}

// block adds n, which is 1 or -1, to the count of each address that a destination blocks. The destination may be nil.
func (c *catalog) block(d *mesh.Destination, n int) {
	if d == nil {
		return
	}
	for _, ip := range slices.Concat(d.Blocked[""], d.Blocked[c.clusterName()]) {
		c.ranges.add(ip, "", n)
		c.blocked[ip] += n
		if c.blocked[ip] <= 0 {
			delete(c.blocked, ip)
		}
	}
}
