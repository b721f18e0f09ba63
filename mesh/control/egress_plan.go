package control

import (
	"fmt"
	"maps"
	"net/netip"
	"path"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
)

// outsidePrefix is part of the names of these destinations. No namespace has a dot, and no Service a slash.
const outsidePrefix = "istio.entry"

// scope is the clients for which something is open. Empty fields stand for all.
type scope struct{ cluster, namespace string }

// andWider returns the scopes that contain s, the widest first. Some may be equal.
func (s scope) andWider() []scope {
	return []scope{{}, {cluster: s.cluster}, {namespace: s.namespace}, s}
}

// opening is a port of a host or an IP address, for some clients.
type opening struct {
	scope
	host string
	port uint16
}

func (at opening) name() string {
	return path.Join(at.namespace, outsidePrefix, at.host, fmt.Sprint(at.port), at.cluster)
}

// widestIn returns the destination of the widest scope that contains the opening's, or nil.
func (at opening) widestIn(all map[opening]*mesh.Destination) *mesh.Destination {
	for _, s := range at.andWider() {
		if d := all[opening{s, at.host, at.port}]; d != nil {
			return d
		}
	}
	return nil
}

// egressPlan is one derivation from all entries. It is immutable once it is published.
type egressPlan struct {
	egressRule
	opened    map[opening]*mesh.Destination
	refused   map[opening]*mesh.Destination // see egress_plaintext.go
	takers    map[opening]*mesh.Destination // those with Outside.TakesPort, by an opening without a host
	published []string                      // the names of all the destinations above
	found     []finding
	notes     []finding             // remarks that need no correction
	rules     map[registry.Key]bool // the DestinationRules that match an opened host

	// The remaining fields are the inputs besides the entries and the rules, so that affected can tell when they
	// change. addresses and services are those that inCluster has looked up.
	kuma      *kuma.Mesh
	kumaHosts map[string]bool
	addresses map[netip.Addr]bool
	services  map[registry.Name]bool
	// externalNames has the result of externalName for each such Service.
	externalNames map[registry.Name]*registry.Service
}

// affected reports whether changes make a new derivation necessary.
func (x *egressPlan) affected(objects *clusterObjects, in egressInput, changes registry.Changes) bool {
	if x.closedBy != in.closedBy || changes.Has(registry.ServiceEntries, registry.Sidecars, destinationrule.Kind) {
		return true
	}
	for a := range changes.Addresses {
		if x.addresses[a] {
			return true
		}
	}
	for name := range changes.Services {
		if x.services[name] || x.externalNames[name] != objects.externalName(name) {
			return true
		}
	}
	return in.kuma != x.kuma && !maps.Equal(in.kuma.Hosts(), x.kumaHosts)
}

// openedFor returns the destination of the opening that applies to the clients of a scope, or nil.
func (x *egressPlan) openedFor(at opening) *mesh.Destination { return at.widestIn(x.opened) }

// takerOf returns the destination that gets a scope's refused connections to a port, or nil.
func (x *egressPlan) takerOf(at opening) *mesh.Destination {
	return opening{scope: at.scope, port: at.port}.widestIn(x.takers)
}

// reached returns the destination that the clients of a scope reach at a host or an address, or nil.
func (x *egressPlan) reached(at opening) *mesh.Destination {
	candidates := patternsOf(at.host)
	if ip, err := netip.ParseAddr(at.host); err == nil && ip.IsGlobalUnicast() {
		for bits := ip.BitLen(); bits >= 0; bits-- {
			candidates = append(candidates, netip.PrefixFrom(ip, bits).Masked().String())
		}
	}
	for _, at.host = range candidates {
		if d := x.openedFor(at); d != nil && len(d.Ports[0].Endpoints) == 0 {
			return nil
		} else if d != nil && (d.Preloaded() || len(d.Addresses)+len(d.LocalAddresses) > 0) {
			return d
		}
	}
	return nil
}

// patternsOf returns a host and the wildcards that match it, the most specific first. For a.b.c, they are a.b.c, *.b.c
// and *.c.
func patternsOf(host string) []string {
	all := []string{host}
	for i, c := range host[:min(len(host), validation.DNS1123SubdomainMaxLength)] {
		if c == '.' {
			all = append(all, "*"+host[i:])
		}
	}
	return all
}

// refusal returns the object because of which a client's plaintext to a host is refused, or "".
func (x *egressPlan) refusal(client mesh.Client, host string, port uint16) (by string) {
	for at, d := range x.refused {
		if at.port == port && mesh.MatchesHost(d.Outside.Name, host) && d.ExistsFor(client) {
			by = max(by, d.Outside.By)
		}
	}
	return by
}
