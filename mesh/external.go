package mesh

import (
	"cmp"
	"slices"
	"strings"
)

// External describes a destination outside the mesh. No proxy runs beside it, so its permissions are enforced by the
// client's proxy and by the egress. Its ports have no endpoints until For adds those that a client may use.
type External struct {
	// TrustDomain is that of the clients.
	TrustDomain string `json:"trustDomain"`
	// Report turns denials into reports: every client may use every backend.
	Report bool `json:"report,omitempty"`
	// ByAddress marks a destination that stands for one host. Each port has only the backends with that port, and each
	// of those is also a backend of a destination without this mark.
	ByAddress bool      `json:"byAddress,omitempty"`
	Backends  []Backend `json:"backends"`
	// Egress is nil if clients connect directly.
	Egress *Egress `json:"egress,omitempty"`
}

// Backend is one address of an external destination.
type Backend struct {
	// Name is unique in the mesh.
	Name     string   `json:"name"`
	Address  string   `json:"address"`
	Port     uint16   `json:"port"`
	Protocol Protocol `json:"protocol,omitempty"`
	// Zone is the only cluster from which it can be reached, or empty.
	Zone string `json:"zone,omitempty"`
	// TLS has the mode Disable, Simple or Mutual. CA holds PEM certificates that replace its CAFile.
	TLS         TLS    `json:"tls,omitzero"`
	CA          string `json:"ca,omitempty"`
	Renegotiate bool   `json:"renegotiate,omitempty"`
	// Access is evaluated in order. The first rule that matches decides, and the default is to deny.
	Access []AccessRule `json:"access,omitempty"`
	// By names the objects that Access comes from.
	By string `json:"by,omitempty"`
	// CloseDenied makes the egress close a denied connection even if it could answer with HTTP 403.
	CloseDenied bool `json:"closeDenied,omitempty"`
}

// SNI returns the server name with which clients ask the egress for the backend.
func (b *Backend) SNI() string { return b.Name + ".external.mesh" }

// AccessRule allows or denies clients. In its SPIFFE IDs, one that ends with a slash is a prefix.
type AccessRule struct {
	// By names the object that has the rule.
	By   string `json:"by"`
	Deny bool   `json:"deny,omitempty"`
	// Shadow marks a rule that allows, but is counted as if it denied.
	Shadow bool `json:"shadow,omitempty"`
	// The rule matches a client that has one of the IDs or Prefixes, or that one of the Clients selects.
	IDs     []string   `json:"ids,omitempty"`
	Clients []Selector `json:"clients,omitempty"`
	// Peers are the IDs of the Clients. The egress matches these instead, because it sees only a certificate.
	Peers []string `json:"peers,omitempty"`
	// Prefixes may end within a path segment.
	Prefixes []string `json:"prefixes,omitempty"`
}

// HasPrefixOf reports whether one of the rule's Prefixes matches a SPIFFE ID.
func (r AccessRule) HasPrefixOf(id string) bool {
	return slices.ContainsFunc(r.Prefixes, func(p string) bool { return strings.HasPrefix(id, p) })
}

// Selector selects clients. Empty fields match all, and the label value * matches any value.
type Selector struct {
	Cluster        string            `json:"cluster,omitempty"`
	Namespace      string            `json:"namespace,omitempty"`
	ServiceAccount string            `json:"serviceAccount,omitempty"`
	Labels         map[string]string `json:"labels,omitempty"`
}

// Matches reports whether the selector selects a client.
func (s Selector) Matches(c Client) bool {
	otherCluster := s.Cluster != "" && s.Cluster != c.Cluster
	otherNamespace := s.Namespace != "" && s.Namespace != c.Namespace
	otherAccount := s.ServiceAccount != "" && s.ServiceAccount != c.ServiceAccount
	if otherCluster || otherNamespace || otherAccount {
		return false
	}
	for k, v := range s.Labels {
		if got, ok := c.Labels[k]; !ok || (v != "*" && got != v) {
			return false
		}
	}
	return true
}

// Egress is the proxy through which clients reach external destinations.
type Egress struct {
	Namespace      string `json:"namespace"`
	ServiceAccount string `json:"serviceAccount"`
	// Port is where it listens.
	Port uint16 `json:"port"`
	// Endpoints are its ready instances.
	Endpoints []Endpoint `json:"endpoints,omitempty"`
}

// ID returns the client's SPIFFE ID in a trust domain.
func (c Client) ID(domain string) string {
	return "spiffe://" + domain + "/ns/" + c.Namespace + "/sa/" + c.ServiceAccount
}

// hasID reports whether an ID equals one of the patterns, or starts with one that ends with a slash.
func hasID(patterns []string, id string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		return p == id || (strings.HasSuffix(p, "/") && strings.HasPrefix(id, p))
	})
}

// noMatch is the rule that applies if no other does.
var noMatch = AccessRule{By: "default", Deny: true}

// Decide returns the rule that decides a client's access to a backend. It ignores Report.
func (x *External) Decide(b *Backend, c Client) AccessRule {
	id := c.ID(x.TrustDomain)
	for _, r := range b.Access {
		if hasID(r.IDs, id) || r.HasPrefixOf(id) ||
			slices.ContainsFunc(r.Clients, func(s Selector) bool { return s.Matches(c) }) {
			return r
		}
	}
	return noMatch
}

// DecideAtEgress returns the rule that the egress applies to a peer with a SPIFFE ID.
func (b *Backend) DecideAtEgress(id string) AccessRule {
	for _, r := range b.Access {
		if hasID(r.IDs, id) || hasID(r.Peers, id) || r.HasPrefixOf(id) {
			return r
		}
	}
	return noMatch
}

// ServedBy returns the backends for which a proxy is the egress.
func (x *External) ServedBy(c Client) (all []*Backend) {
	if x.ByAddress || x.Egress == nil || c.Namespace != x.Egress.Namespace ||
		c.ServiceAccount != x.Egress.ServiceAccount {
		return nil
	}
	for i := range x.Backends {
		if b := &x.Backends[i]; b.Zone == "" || b.Zone == c.Cluster {
			all = append(all, b)
		}
	}
	return all
}

// withAccess gives a destination outside the mesh the endpoints that a client may use. For a client that the
// destination does not exist for, it returns only the name.
func (d *Destination) withAccess(c Client) *Destination {
	if !d.ExistsFor(c) {
		return &Destination{Name: d.Name}
	}
	x := d.External
	if x == nil {
		return d
	}
	out := *d
	out.Ports = slices.Clone(d.Ports)
	for i := range out.Ports {
		var allowed, refused []Endpoint
		for j := range x.Backends {
			switch b := &x.Backends[j]; {
			case x.ByAddress && b.Port != out.Ports[i].Number: // the backend belongs to another port
			case x.Report || !x.Decide(b, c).Deny:
				allowed = append(allowed, x.endpoints(b, c)...)
			case x.Egress != nil && b.DecideAtEgress(c.ID(x.TrustDomain)).Deny:
				refused = append(refused, x.endpoints(b, c)...)
			}
		}
		// A client that may use nothing still goes to the egress, which counts the denial. It does not if the egress
		// would let it pass because it shares its identity with a permitted workload.
		out.Ports[i].Endpoints = allowed
		if allowed == nil {
			out.Ports[i].Endpoints = refused
		}
	}
	return &out
}

// Permits reports whether a client may use a port of a destination outside the mesh. If backend names one of its
// backends, that one's address and port must be allowed. Otherwise any backend of the port will do.
func (d *Destination) Permits(c Client, port uint16, backend string) bool {
	x := d.External
	if x == nil {
		return slices.ContainsFunc(d.For(c).Ports, func(p Port) bool { return p.Number == port && len(p.Endpoints) > 0 })
	}
	i := slices.IndexFunc(x.Backends, func(b Backend) bool { return b.Name == backend })
	return slices.ContainsFunc(x.Backends, func(b Backend) bool {
		meant := !x.ByAddress || b.Port == port
		if i >= 0 {
			meant = b.Address == x.Backends[i].Address && b.Port == x.Backends[i].Port
		}
		return meant && (x.Report || !x.Decide(&b, c).Deny)
	})
}

// endpoints returns where a client connects to reach a backend.
func (x *External) endpoints(b *Backend, c Client) (all []Endpoint) {
	zone := cmp.Or(b.Zone, c.Cluster)
	if x.Egress == nil {
		if zone != c.Cluster {
			return nil
		}
		return []Endpoint{{Address: b.Address, Port: b.Port, Backend: b.Name}}
	}
	for _, e := range x.Egress.Endpoints {
		if e.Cluster == "" || e.Cluster == zone {
			all = append(all, Endpoint{Address: e.Address, Port: e.Port, MTLS: true, Backend: b.Name})
		}
	}
	return all
}
