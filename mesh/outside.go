package mesh

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"strings"
)

// OutsideKind says how proxies recognize the connections to an Outside, or what else it stands for.
type OutsideKind uint8

// The kinds of Outside.
const (
	// ByAddress is dialed at the destination's addresses. It has none if it is only for an ext_authz provider.
	ByAddress OutsideKind = iota
	// ByHost is recognized by the DNS name that clients send.
	ByHost
	// ByResolvedAddress is a host whose name clients do not send. They dial what the endpoints resolve to.
	ByResolvedAddress
	// ByHostOrResolvedAddress is a host whose name clients may send, but need not.
	ByHostOrResolvedAddress
	// ByWildcard is like ByHost for a wildcard, or a name below one. It must not lead into Settings.Networks.
	ByWildcard
	// BySubnet is dialed at the addresses of Outside.Subnet.
	BySubnet
	// RefusePlaintext opens nothing, and refuses the plaintext of the clients for which the destination's rules close
	// it. Its name may have a leading wildcard, or be AnyHost.
	RefusePlaintext
	// RegistryOnly stands for a Sidecar that turns passthrough off; see DecidingSidecar.
	RegistryOnly
	// AllowAny stands for a Sidecar that turns passthrough on. An agent that does not know it leaves passthrough off.
	AllowAny
)

// Outside marks a destination that a ServiceEntry opens: one port of one host or address outside the mesh. Clients
// reach it as they do an External one, but need no permission and use no egress. outside_wire.go has its JSON form.
type Outside struct {
	Kind OutsideKind
	// Name is the DNS name, for the kinds that have one. It is not in Destination.Hosts. There, it would stand in for an
	// ext_authz provider of that name.
	Name string
	// Subnet is set for BySubnet. An endpoint that repeats it stands for the dialed address.
	Subnet netip.Prefix

	// By is the NAMESPACE/NAME of the object that asks for the destination.
	By string
	// Cluster, Namespace and a Sidecar's Labels limit the destination to their clients, unless they are empty.
	Cluster, Namespace string
	Labels             map[string]string
	// TakesPort is set if a Resolved host also gets the connections to its port that would be refused.
	TakesPort bool
	// AsDialed is set if the entry changes neither the host nor the port.
	AsDialed bool
	// Provider is the name under which an admin's entry stands in for an ext_authz provider.
	Provider string
}

// Resolved reports whether clients may dial what the host's endpoints resolve to, without sending its name.
func (o *Outside) Resolved() bool {
	return o.Kind == ByResolvedAddress || o.Kind == ByHostOrResolvedAddress
}

// isSidecar reports whether the destination stands for a Sidecar instead of an entry.
func (d *Destination) isSidecar() bool {
	return d.Outside != nil && (d.Outside.Kind == RegistryOnly || d.Outside.Kind == AllowAny)
}

// DecidingSidecar returns the Sidecar that decides on a client's passthrough, or nil if Settings.Passthrough does. A
// workload's Sidecar overrides its namespace's, and that one the mesh's. Between equals, RegistryOnly wins.
func DecidingSidecar(all iter.Seq[*Destination], c Client) (deciding *Outside) {
	rank := func(o *Outside) int { return min(len(o.Labels), 1) + min(len(o.Namespace), 1) }
	for d := range all {
		o := d.Outside
		if !d.isSidecar() || !d.ExistsFor(c) {
			continue
		}
		if deciding == nil || rank(o) > rank(deciding) || (rank(o) == rank(deciding) && deciding.Kind == AllowAny) {
			deciding = o
		}
	}
	return deciding
}

// AnyHost stands for all connections to unknown addresses on a port, whether or not they carry a name.
const AnyHost = "*"

// OnlyRefuses reports whether the destination is of the kind RefusePlaintext.
func (d *Destination) OnlyRefuses() bool {
	return d.Outside != nil && d.Outside.Kind == RefusePlaintext
}

// ExistsFor reports whether a client has the destination. One from a ServiceEntry may be limited to other clients, and
// one that only refuses exists only for the clients for which its rules close a port.
func (d *Destination) ExistsFor(c Client) bool {
	if d.OnlyRefuses() && !slices.ContainsFunc(d.withRule(c).Ports, func(p Port) bool { return p.TLS.Mode == Closed }) {
		return false
	}
	o := d.Outside
	return o == nil || Selector{Cluster: o.Cluster, Namespace: o.Namespace, Labels: o.Labels}.Matches(c)
}

// Preloaded reports whether proxies get the destination before they dial it, because no address leads them to it.
func (d *Destination) Preloaded() bool {
	o := cmp.Or(d.Outside, new(Outside))
	return d.DialedByName() || o.Resolved() || o.Kind == BySubnet || d.isSidecar()
}

// Provides reports whether the destination stands in for the ext_authz provider at a host and port.
func (d *Destination) Provides(host string, port uint16) bool {
	if d.Outside != nil {
		return host != "" && d.Outside.Provider == host && d.Ports[0].Number == port
	}
	return slices.Contains(d.Hosts, host)
}

// MatchesHost reports whether a name, which may have a leading wildcard, matches a host in lower case.
func MatchesHost(pattern, host string) bool {
	suffix, wildcard := strings.CutPrefix(strings.ToLower(pattern), "*")
	return suffix == host || (wildcard && strings.HasSuffix(host, suffix))
}

// DialedName returns the DNS name by which proxies recognize the destination, or "" if they do so by its addresses.
func (d *Destination) DialedName() string {
	switch {
	case d.Outside != nil && d.Outside.Kind == ByResolvedAddress:
		return ""
	case d.Outside != nil:
		return d.Outside.Name
	case d.External != nil && len(d.Addresses) == 0 && len(d.Hosts) > 0:
		return d.Hosts[0]
	}
	return ""
}

// NameRank orders the destinations that have the same DialedName and port. The lowest gets the connections: an External
// one, then an entry for all namespaces, then an entry for one namespace, and last one that only refuses.
func (d *Destination) NameRank() int {
	switch {
	case d.Outside == nil:
		return 0
	case d.OnlyRefuses():
		return 3
	case d.Outside.Namespace == "":
		return 1
	}
	return 2
}
