package ads

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/mesh"
)

// dialTarget is an address that an on-demand proxy has dialed, with the resources that the proxy gets for it.
type dialTarget struct {
	address netip.AddrPort
	used    time.Time // when the proxy last requested or reported the address
	pin     affinity  // the chosen endpoint, if the destination has session affinity
	// inner is set once an internal listener may use the address. It is never cleared, because the connections of that
	// listener stay open when the port's protocol changes.
	inner bool
	// subscribed is set while the agent subscribes to the address for this target. pending is set until a server has
	// answered the subscription.
	subscribed, pending bool
	// vacated is when a pod last gave up the address, or zero; see direct.go.
	vacated time.Time

	from      source     // the inputs from which resources were built
	resources *resources // nil until they are built
	bytes     int        // the memory of the target and its resources
	// rejection is Envoy's error message if it rejected a cluster that was built from this source. The target then has
	// a cluster that refuses connections.
	rejection string
}

// source holds all inputs of a target's resources. They are built again only when it changes.
type source struct {
	match
	style   *style // replaced whenever the client changes
	cluster string // the Kubernetes cluster of the client
	// For an address outside the mesh, unknown names the Envoy cluster that handles it. outside is set if
	// destinations without an address have its port.
	unknown string
	outside *outsidePort
	// closable is set if the proxy has the listeners of outsidePrefix.
	closable bool
}

// targetBytes is roughly the memory of a target, without its encoded resources.
const targetBytes = 768

// parseClusterName returns the address in the name of an on-demand cluster, and whether the cluster is for internal
// listeners. The names look like "10.0.0.1:80" and "inner|10.0.0.1:80".
func parseClusterName(name string) (a netip.AddrPort, inner, ok bool) {
	if len(name) > 64 {
		return a, false, false
	}
	text, inner := strings.CutPrefix(name, innerPrefix)
	a, err := netip.ParseAddrPort(text)
	return a, inner, err == nil && a.Addr().Zone() == "" && a.String() == text
}

// build derives the target's resources from its source. The cluster that is named after the address either leads to the
// destination itself, or is a hop to an internal listener. That listener uses a second cluster, whose name starts with
// innerPrefix, to reach the destination.
func (t *dialTarget) build(client mesh.Client) {
	r := new(resources)
	name := t.address.String()
	var d *mesh.Destination
	var p *mesh.Port
	var hop, resolved *clusterv3.Cluster
	if t.from.known() {
		d, p = t.from.view(client, &t.pin)
		hop = t.hopTo(d, p)
	} else if t.from.outside != nil {
		hop, resolved = t.outsideClusters(r)
	}
	t.inner = t.inner || hop != nil
	// add adds a cluster that leads to the destination, passes connections through, or refuses them.
	add := func(name string) {
		var c *clusterv3.Cluster
		switch {
		case t.rejection == "" && resolved != nil:
			c = resolved
		case t.rejection != "" || t.from.unknown == blockedCluster:
			c = newCluster(name, clusterv3.Cluster_STATIC)
			c.AltStatName = blockedCluster
		case d == nil:
			c = remoteCluster(name, clusterv3.Cluster_ORIGINAL_DST)
			c.AltStatName = passthroughCluster
		default:
			c = t.destinationCluster(r, name, d, p)
		}
		markVacated(c, t.vacated)
		r.clusters = append(r.clusters, ownedCluster(c))
	}
	if t.inner {
		add(innerPrefix + name)
	}
	if hop == nil {
		add(name)
	} else {
		r.clusters = append(r.clusters, ownedCluster(hop))
	}
	t.resources = r
	t.bytes = targetBytes
	for _, x := range slices.Concat(r.clusters, r.endpoints) {
		t.bytes += proto.Size(x)
	}
}

// hopTo returns the hop for a port of a known address, or nil if the port is proxied as TCP.
func (t *dialTarget) hopTo(d *mesh.Destination, p *mesh.Port) *clusterv3.Cluster {
	name := t.address.String()
	switch listener := innerListenerOf(p); {
	case t.from.closable && isOutside(d):
		return hopCluster(name, outsidePrefix+listener)
	case t.from.direct && !isOutside(d):
		return directHop(name, p)
	case listener != "":
		return hopCluster(name, listener)
	}
	return nil
}

// outsideClusters returns the clusters of an unknown address on an outsidePort. inner leads to the subnet or the
// resolved host that may open the address, and is nil if there is none. hop leads to an internal listener. It is nil if
// inner is nil and no listener needs to read the host's name. If one does, its readingHop is added to r.
func (t *dialTarget) outsideClusters(r *resources) (hop, inner *clusterv3.Cluster) {
	x := t.from.outside
	name := innerPrefix + t.address.String()
	endpoints := ""
	if d := x.subnetOf(t.from.match); d != nil {
		p := d.Ports[0]
		// An endpoint that names the subnet itself stands for the address that was dialed.
		if len(p.Endpoints) > 0 && p.Endpoints[0].Address == d.Outside.Subnet.String() {
			p.Endpoints = []mesh.Endpoint{{Address: t.address.Addr().String(), Port: p.Endpoints[0].Port}}
		}
		inner = t.destinationCluster(nil, name, d, &p) // an unknown address is direct, so it needs no EDS
	} else if len(x.resolved) > 0 {
		inner, endpoints = x.resolvedCluster(name, t.from.match, t.from.style.trust)
	}
	listener := outsidePrefix
	if len(x.names) > 0 || (inner == nil && x.explains) {
		listener = byNameListener(x.number)
		r.clusters = append(r.clusters, ownedCluster(readingHop(x.number, name, endpoints)))
	} else if inner == nil {
		return nil, nil
	}
	return outsideHop(t.address.String(), listener, name, endpoints), inner
}

// destinationCluster returns the cluster of an address in the mesh. If the cluster gets its endpoints by EDS, it adds
// them to r.
func (t *dialTarget) destinationCluster(
	r *resources, name string, d *mesh.Destination, p *mesh.Port,
) (c *clusterv3.Cluster) {
	switch trust := t.from.style.trust; {
	case d.External != nil:
		c = externalCluster(name, d, p, trust)
	case t.from.direct || needsDNS(p.Endpoints):
		c = inlineCluster(name, d, p, p.Endpoints, trust)
	default:
		c = r.addEDS(name, fmt.Sprint(t.address, ":"), d, p, p.Endpoints, trust)
	}
	c.AltStatName = clusterName(d.Name, p.Number) // for statistics and the access log
	c.WaitForWarmOnInit = nil                     // the first connection must wait for DNS too
	return c
}

// ownedCluster encodes a cluster with a version that starts with a digest of the destination that it leads to.
func ownedCluster(c *clusterv3.Cluster) *resource {
	r := newResource(c.Name, c)
	r.Version = digestOf([]byte(c.AltStatName)) + "/" + r.Version
	return r
}

// sameDestination reports whether two versions of an on-demand cluster lead to the same destination.
func sameDestination(a, b string) bool {
	a, _, _ = strings.Cut(a, "/")
	b, _, _ = strings.Cut(b, "/")
	return a == b
}

// current returns the target's resources, which are empty until they are built.
func (t *dialTarget) current() *resources { return cmp.Or(t.resources, none) }
