package mesh

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"strings"
)

// Outside marks a destination that a ServiceEntry opens: one port of one host or address outside the mesh. Clients
// reach it as they do an External one, but need no permission and use no egress.
//
// The name is not in Destination.Hosts. There, it would stand in for an ext_authz provider of that name.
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
	// Wildcard is set instead of Host for a wildcard, or a name below one. It must not lead into Settings.Networks.
	Wildcard string `json:"wildcard,omitempty"`
	// Resolved is the host's name if clients need not send it. They may dial what the endpoints resolve to.
	Resolved string `json:"resolved,omitempty"`
	// TakesPort is set if a Resolved host also gets the connections to its port that would be refused.
	TakesPort bool `json:"takesPort,omitempty"`
	// Subnet has the addresses that clients may dial. An endpoint that repeats it stands for the dialed address.
	Subnet netip.Prefix `json:"subnet,omitzero"`
	// AsDialed is set if the entry changes neither the host nor the port.
	AsDialed bool `json:"asDialed,omitempty"`
	// Provider is the name under which an admin's entry stands in for an ext_authz provider.
	Provider string `json:"provider,omitempty"`
	// RegistryOnly and AllowAny mark a Sidecar instead of an entry. It turns passthrough off or on for the clients with
	// the Labels; see DecidingSidecar. An agent that does not know AllowAny leaves passthrough off.
	RegistryOnly bool              `json:"registryOnly,omitempty"`
	AllowAny     bool              `json:"allowAny,omitempty"`
	Labels       map[string]string `json:"labels,omitempty"`
}

// IsSidecar reports whether o stands for a Sidecar. o may be nil.
func (o *Outside) IsSidecar() bool { return o != nil && (o.RegistryOnly || o.AllowAny) }

// DecidingSidecar returns the Sidecar that decides on a client's passthrough, or nil if Settings.Passthrough does. A
// workload's Sidecar overrides its namespace's, and that one the mesh's. Between equals, RegistryOnly wins.
func DecidingSidecar(all iter.Seq[*Destination], c Client) (deciding *Outside) {
	rank := func(o *Outside) int { return min(len(o.Labels), 1) + min(len(o.Namespace), 1) }
	for d := range all {
		o := d.Outside
		if !o.IsSidecar() || !d.ExistsFor(c) {
			continue
		}
		if deciding == nil || rank(o) > rank(deciding) || (rank(o) == rank(deciding) && deciding.AllowAny) {
			deciding = o
		}
	}
	return deciding
}

// AnyHost stands for all connections to unknown addresses on a port, whether or not they carry a name.
const AnyHost = "*"

// OnlyRefuses reports whether the destination has Outside.TLSOnly.
func (d *Destination) OnlyRefuses() bool { return d.Outside != nil && d.Outside.TLSOnly != "" }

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
	return d.DialedByName() || o.Resolved != "" || o.Subnet.IsValid() || o.IsSidecar()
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
	case d.Outside != nil:
		return cmp.Or(d.Outside.Host, d.Outside.Wildcard, d.Outside.TLSOnly)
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
