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

	"github.com/chancery-project/chancery/internal/mesh"
)

// load is an address that an on-demand proxy has dialed.
type load struct {
	address netip.AddrPort
	used    time.Time
	pin     affinity
	// inner is set once an internal listener may use the address. Its connections outlive a change of protocol.
	inner bool
	// held is set while the agent subscribes to the address for this load, and pending while that is not answered.
	held, pending bool

	from      source
	resources *resources
	bytes     int
	// rejection is Envoy's message about a cluster of this source, which was then replaced by one that refuses.
	rejection string
}

// source is all that the resources of a load depend on.
type source struct {
	match
	style   *style // replaced whenever the client changes
	cluster string
	// For an address that is not known: the cluster that it is treated as, and whether its port has a named listener.
	unknown string
	byName  bool
}

// loadBytes is roughly what a load takes, beyond its encoded resources.
const loadBytes = 768

// parseClusterName returns the address in the name of an on-demand cluster.
func parseClusterName(name string) (a netip.AddrPort, inner, ok bool) {
	if len(name) > 64 {
		return a, false, false
	}
	text, inner := strings.CutPrefix(name, innerPrefix)
	a, err := netip.ParseAddrPort(text)
	return a, inner, err == nil && a.Addr().Zone() == "" && a.String() == text
}

// build derives the resources from the source.
func (l *load) build(client mesh.Client) {
	r, name := new(resources), l.address.String()
	var d *mesh.Destination
	var p *mesh.Port
	listener := ""
	if l.from.known() {
		d, p = l.from.view(client, &l.pin)
		listener = innerListenerOf(p)
		l.inner = l.inner || listener != ""
	} else if l.from.byName {
		listener = byNameListener(l.address.Port())
	}
	add := func(name string) {
		var c *clusterv3.Cluster
		switch {
		case l.rejection != "" || l.from.unknown == blockedCluster:
			c = newCluster(name, clusterv3.Cluster_STATIC)
			c.AltStatName = blockedCluster
		case d == nil:
			c = remoteCluster(name, clusterv3.Cluster_ORIGINAL_DST)
			c.AltStatName = passthroughCluster
		default:
			c = l.destinationCluster(r, name, d, p)
		}
		r.clusters = append(r.clusters, ownedCluster(c))
	}
	if l.inner {
		add(innerPrefix + name)
	}
	if listener == "" {
		add(name)
	} else {
		r.clusters = append(r.clusters, ownedCluster(hopCluster(name, listener)))
	}
	l.resources, l.bytes = r, loadBytes
	for _, x := range slices.Concat(r.clusters, r.endpoints) {
		l.bytes += proto.Size(x)
	}
}

// destinationCluster returns the cluster of a known address, and adds its endpoints to r unless it contains them.
func (l *load) destinationCluster(r *resources, name string, d *mesh.Destination, p *mesh.Port) (c *clusterv3.Cluster) {
	switch trust := l.from.style.trust; {
	case d.External != nil:
		c = externalCluster(name, d, p, trust)
	case l.from.direct || needsDNS(p.Endpoints):
		c = inlineCluster(name, d, p, p.Endpoints, trust)
	default:
		c = r.addEDS(name, fmt.Sprint(l.address, ":"), d, p, p.Endpoints, trust)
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

func (l *load) current() *resources { return cmp.Or(l.resources, none) }
