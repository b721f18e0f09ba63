package mesh

import (
	"cmp"
	"slices"
)

// Outside marks a destination that a ServiceEntry opens: one port of one host or address outside the mesh. Clients
// reach it as they do an External one, but need no permission and use no egress.
//
// The name is not in Destination.Hosts. Agents that do not know this type would apply it to every namespace, and it
// would stand in for an ext_authz provider of that name.
type Outside struct {
	// By is the entry's NAMESPACE/NAME.
	By string `json:"by"`
	// Cluster and Namespace limit the destination to their clients, unless they are empty.
	Cluster   string `json:"cluster,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	// Host is the DNS name that clients dial. It is empty if they dial the destination's address.
	Host string `json:"host,omitempty"`
	// TLSOnly is set instead if the destination opens nothing, and refuses the plaintext of the clients for which its
	// rules close it. It is a DNS name, which may have a leading wildcard, or AnyHost.
	TLSOnly string `json:"tlsOnly,omitempty"`
}

// AnyHost stands for all connections to unknown addresses on a port, whether or not they carry a name.
const AnyHost = "*"

// OnlyRefuses reports whether the destination has Outside.TLSOnly.
func (d *Destination) OnlyRefuses() bool { return d.Outside != nil && d.Outside.TLSOnly != "" }

// ExistsFor is false if a destination outside the mesh is for other clients only.
func (d *Destination) ExistsFor(c Client) bool {
	if d.OnlyRefuses() && !slices.ContainsFunc(d.withRule(c).Ports, func(p Port) bool { return p.TLS.Mode == Closed }) {
		return false
	}
	o := d.Outside
	return o == nil || Selector{Cluster: o.Cluster, Namespace: o.Namespace}.Matches(c)
}

// DialedName returns the DNS name by which proxies recognize the destination, or "" if they do so by its addresses.
func (d *Destination) DialedName() string {
	switch {
	case d.Outside != nil:
		return cmp.Or(d.Outside.Host, d.Outside.TLSOnly)
	case d.External != nil && len(d.Addresses) == 0 && len(d.Hosts) > 0:
		return d.Hosts[0]
	}
	return ""
}

// NameRank orders the destinations that have the same DialedName and port. The lowest gets the connections.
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
