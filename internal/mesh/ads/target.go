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

// dialTarget is an address that an on-demand proxy has dialed, with the resources that the proxy gets for it.
type dialTarget struct {
	address netip.AddrPort
	used    time.Time // when the proxy last requested or reported the address
	pin     affinity
	// inner is set once an internal listener may use the address. It is never cleared, because the connections of that
	// listener stay open when the port's protocol changes.
	inner bool
	// subscribed is set while the agent subscribes to the address for this target. pending is set until a server has
	// answered the subscription.
	subscribed, pending bool

	from      source
	resources *resources // nil until they are built
	bytes     int
	// rejection is Envoy's error message if it rejected a cluster that was built from this source. The target then has
	// a cluster that refuses connections.
	rejection string
}

// source holds all inputs of a target's resources. They are built again only when it changes.
type source struct {
	match
	style   *style // replaced whenever the client changes
	cluster string // the Kubernetes cluster of the client
	// For an address outside the mesh, unknown names the Envoy cluster that handles it. byName is set if destinations
	// that are dialed by name have a listener for its port.
	unknown string
	byName  bool
}

// targetBytes is roughly the memory of a target, without its encoded resources.
const targetBytes = 768

// parseClusterName returns the address in the name of an on-demand cluster, and whether the cluster is for internal
// listeners.
func parseClusterName(name string) (a netip.AddrPort, inner, ok bool) {
	if len(name) > 64 {
		return a, false, false
	}
	text, inner := strings.CutPrefix(name, innerPrefix)
	a, err := netip.ParseAddrPort(text)
	return a, inner, err == nil && a.Addr().Zone() == "" && a.String() == text
}

// build derives the resources from the source.
func (t *dialTarget) build(client mesh.Client) {
	r, name := new(resources), t.address.String()
	var d *mesh.Destination
	var p *mesh.Port
	listener := ""
	if t.from.known() {
		d, p = t.from.view(client, &t.pin)
		listener = innerListenerOf(p)
		t.inner = t.inner || listener != ""
	} else if t.from.byName {
		listener = byNameListener(t.address.Port())
	}
	add := func(name string) {
		var c *clusterv3.Cluster
		switch {
		case t.rejection != "" || t.from.unknown == blockedCluster:
			c = newCluster(name, clusterv3.Cluster_STATIC)
			c.AltStatName = blockedCluster
		case d == nil:
			c = remoteCluster(name, clusterv3.Cluster_ORIGINAL_DST)
			c.AltStatName = passthroughCluster
		default:
			c = t.destinationCluster(r, name, d, p)
		}
		r.clusters = append(r.clusters, ownedCluster(c))
	}
	if t.inner {
		add(innerPrefix + name)
	}
	if listener == "" {
		add(name)
	} else {
		r.clusters = append(r.clusters, ownedCluster(hopCluster(name, listener)))
	}
	t.resources, t.bytes = r, targetBytes
	for _, x := range slices.Concat(r.clusters, r.endpoints) {
		t.bytes += proto.Size(x)
	}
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

func (t *dialTarget) current() *resources { return cmp.Or(t.resources, none) }
