// Package mesh defines what a client's proxy needs to know about the services that it may call: their addresses, how to
// secure a connection, and who may serve them. Servers derive it from the service registry and send it to agents, which
// turn it into proxy configuration.
package mesh

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
)

// Table holds the Settings under SettingsKey, each Destination under its name, and each Pod under the key of its
// PodAddress. An agent's table also has the name of its node under NodeKey, if the server knows it. A server's table
// has the zone of each node under its ZoneKey, and an agent's only that of its own.
type Table = notify.Table[*Resource]

// Keys of the resources of which there is only one.
const (
	SettingsKey = "settings"
	NodeKey     = "node"
)

// Resource is a value of a Table. One field is set, unless it comes from a newer server.
type Resource struct {
	Settings    *Settings    `json:"settings,omitempty"`
	Destination *Destination `json:"destination,omitempty"`
	Pod         *Pod         `json:"pod,omitempty"`
	Node        string       `json:"node,omitempty"`
	Zone        string       `json:"zone,omitempty"`
	// Reserved stands in for a Pod at the address of a Service, or of a pod without a proxy. No subnet opens it.
	Reserved bool `json:"reserved,omitempty"`
}

// AsDestination returns the resource's destination, or nil. r may be nil.
func (r *Resource) AsDestination() *Destination {
	if r == nil {
		return nil
	}
	return r.Destination
}

const zonePrefix = "zone:"

// ZoneKey returns the key of a node's zone.
func ZoneKey(node string) string { return zonePrefix + node }

// IsZoneKey reports whether a key is a result of ZoneKey.
func IsZoneKey(key string) bool { return strings.HasPrefix(key, zonePrefix) }

// Settings apply to all proxies.
type Settings struct {
	// Passthrough lets connections to unknown addresses leave the proxy unchanged. Otherwise they are closed.
	Passthrough bool `json:"passthrough,omitempty"`
	// OnlyTLS13 rules out TLS 1.2 for mesh mTLS. Otherwise CipherSuites, if any, replace the default ones.
	OnlyTLS13    bool     `json:"onlyTLS13,omitempty"`
	CipherSuites []string `json:"cipherSuites,omitempty"`
	// Egress is set if there can be destinations outside the mesh.
	Egress bool `json:"egress,omitempty"`
	// Networks contain the addresses of all pods and Services, if entries can open wildcards.
	Networks []netip.Prefix `json:"networks,omitempty"`
}

// ProxyLabel marks a pod or an EndpointSlice whose endpoints accept mesh mTLS, if its value is ProxyLabelValue. It is
// Istio's, so that both meshes' proxies recognize each other.
const (
	ProxyLabel      = "security.istio.io/tlsMode"
	ProxyLabelValue = "istio"
)

// WaypointPort is where ztunnel hands connections to a waypoint.
const WaypointPort = 15088

// AnyPod is the Service, in a waypoint's namespace, whose policies decide on calls to pods' addresses. No Service has
// that name, so they are those of the Gateway and its class.
const AnyPod = "any.pod"

// PodsPrefix starts the name of the destination, within a namespace, that has the Pods of a waypoint. The waypoint's
// name follows.
const PodsPrefix = "pods:"

// Destination is a service, merged over all clusters.
type Destination struct {
	// Name is NAMESPACE/NAME, as in secure naming.
	Name string `json:"name"`
	// Hosts are its DNS names, the full one first.
	Hosts []string `json:"hosts,omitempty"`
	// Addresses are those that clients dial, by the client's cluster; under "" for clients of every cluster.
	Addresses map[string][]netip.Addr `json:"addresses,omitempty"`
	// LocalAddresses are like Addresses, but count only for the clients of the destination's namespace.
	LocalAddresses map[string][]netip.Addr `json:"localAddresses,omitempty"`
	// Headless marks a service whose clients dial the endpoints' own addresses.
	Headless bool `json:"headless,omitempty"`
	// NodeLocal marks a service whose endpoints may name a Node (internalTrafficPolicy: Local).
	NodeLocal bool `json:"nodeLocal,omitempty"`
	// Sticky keeps each client on one endpoint (sessionAffinity: ClientIP).
	Sticky bool `json:"sticky,omitempty"`
	// Yields lists the addresses that it shares with a service of another namespace, which gets their connections.
	Yields []netip.AddrPort `json:"yields,omitempty"`
	// Blocked is set if the destination is closed and Ports is incomplete. Connections to these addresses never pass
	// through, on any port. The keys are those of Addresses.
	Blocked map[string][]netip.Addr `json:"blocked,omitempty"`
	// Identities are the SPIFFE IDs that may serve it, sorted. They cover every endpoint that is marked MTLS.
	Identities []string `json:"identities,omitempty"`
	Ports      []Port   `json:"ports,omitempty"`
	// Rules are its DestinationRules in order of precedence. For applies them.
	Rules []Rule `json:"rules,omitempty"`
	// External is set for a destination outside the mesh.
	External *External `json:"external,omitempty"`
	// Outside is set for a destination that a ServiceEntry opens.
	Outside *Outside `json:"outside,omitempty"`
	// Hinted marks a service whose endpoints have topology hints (trafficDistribution).
	Hinted bool `json:"hinted,omitempty"`
	// Waypoints are the Gateways of its namespace that ztunnel sends its connections to. A waypoint also gets those
	// to RemoteAddresses, which a global Service has in other clusters.
	Waypoints       []string     `json:"waypoints,omitempty"`
	RemoteAddresses []netip.Addr `json:"remoteAddresses,omitempty"`
	// Pods are the addresses of the pods that use its waypoint. Such a destination has nothing else; see PodsPrefix.
	Pods []netip.Addr `json:"pods,omitempty"`
}

// IsPods reports whether the destination stands for the pods of a waypoint.
func (d *Destination) IsPods() bool {
	return len(d.Waypoints) > 0 && strings.Contains(d.Name, "/"+PodsPrefix)
}

// Protocol is what a port is declared to speak.
type Protocol string

// Protocols.
const (
	Unknown Protocol = ""
	HTTP    Protocol = "http"
	HTTP2   Protocol = "http2" // also gRPC
	TCP     Protocol = "tcp"   // including protocols in which the server speaks first
)

// Port is a port that clients dial.
type Port struct {
	Number    uint16     `json:"number"`
	Protocol  Protocol   `json:"protocol,omitempty"`
	TLS       TLS        `json:"tls,omitzero"`
	Endpoints []Endpoint `json:"endpoints,omitempty"`
	// Remote are the ready endpoints of a global Service in other clusters, each with that Cluster. Proxies use them
	// only as the last fallback.
	Remote []Endpoint `json:"remote,omitempty"`
	// RewriteHost replaces the Host of a request with that of the external backend that it goes to.
	RewriteHost bool `json:"rewriteHost,omitempty"`
}

// UsableRemote returns the remote endpoints, unless a rule has replaced mesh mTLS or closed the port.
func (p *Port) UsableRemote() []Endpoint {
	if p.TLS.Mode != Auto && p.TLS.Mode != MeshMutual {
		return nil
	}
	return p.Remote
}

// Endpoint is a backend of a port.
type Endpoint struct {
	// Address is an IP address or, for an external service, also a DNS name.
	Address string `json:"address"`
	Port    uint16 `json:"port"`
	// Cluster is empty for an endpoint that clients of every cluster may use.
	Cluster string `json:"cluster,omitempty"`
	// NotReady endpoints get no new connections through the service's address.
	NotReady bool `json:"notReady,omitempty"`
	// Draining marks a NotReady endpoint that is terminating and still serves. It is used while none is ready.
	Draining bool `json:"draining,omitempty"`
	// Node restricts the endpoint to the clients on that node. Only a NodeLocal destination sets it.
	Node string `json:"node,omitempty"`
	// ForNodes and ForZones are its topology hints: the nodes and zones whose clients prefer it, separated by commas.
	ForNodes string `json:"forNodes,omitempty"`
	ForZones string `json:"forZones,omitempty"`
	// MTLS marks an endpoint that has a proxy, on a port whose mode is not DISABLE.
	MTLS bool `json:"mtls,omitempty"`
	// Local marks an endpoint of a headless service whose address is not known to belong to the service's namespace.
	// Only the proxies of that namespace take connections to the address for the service.
	Local bool `json:"local,omitempty"`
	// Backend names the entry of External.Backends that the endpoint leads to.
	Backend string `json:"backend,omitempty"`
	// Fallback is set by the agent. A proxy uses the endpoint only while it cannot reach any with a lower value.
	Fallback uint8 `json:"-"`
}

// TLSMode is how a client secures connections, as in Istio's DestinationRule.
type TLSMode string

// TLS modes. Auto uses mesh mTLS for the endpoints marked MTLS, and plaintext for the others.
const (
	Auto       TLSMode = ""
	Disable    TLSMode = "DISABLE"
	Simple     TLSMode = "SIMPLE"
	Mutual     TLSMode = "MUTUAL"
	MeshMutual TLSMode = "ISTIO_MUTUAL"
	// Closed refuses all connections. Use it only through ClosedTLS.
	Closed TLSMode = "CLOSED"
)

// TLS holds a client's TLS settings.
type TLS struct {
	Mode TLSMode `json:"mode,omitempty"`
	SNI  string  `json:"sni,omitempty"`
	// SANs are the accepted server names. With mesh mTLS they replace the Identities.
	SANs []string `json:"sans,omitempty"`
	// Files on the proxy's file system, for Simple and Mutual. Without CAFile, the system's roots apply.
	CAFile   string `json:"caFile,omitempty"`
	CertFile string `json:"certFile,omitempty"`
	KeyFile  string `json:"keyFile,omitempty"`
	// SkipVerify accepts any server certificate, for Simple and Mutual.
	SkipVerify bool `json:"skipVerify,omitempty"`
}

// Client is the workload that a proxy runs beside.
type Client struct {
	Cluster, Namespace, ServiceAccount string
	Labels                             map[string]string
	// Waypoint is the name of the proxy's Gateway, if it is a waypoint behind ztunnel.
	Waypoint string
}

// For returns the destination as a client sees it: with its rule applied, and only the endpoints that it may use. It
// returns d itself if nothing differs, so that proxies can share what is derived from it.
func (d *Destination) For(c Client) *Destination {
	if c.Waypoint != "" && d.Outside == nil {
		d = d.behindZtunnel()
	}
	return d.withAccess(c).withRule(c).withoutClosed().inCluster(c.Cluster).withAddresses(c.Cluster)
}

// behindZtunnel leaves mutual TLS to ztunnel, and removes the endpoints that other clusters export.
func (d *Destination) behindZtunnel() *Destination {
	out := *d
	// The mode Disable also makes UsableRemote drop the remote endpoints.
	out.Rules = []Rule{{TLS: TLS{Mode: Disable}}}
	return &out
}

// withAddresses removes the addresses of other clusters.
func (d *Destination) withAddresses(cluster string) *Destination {
	ofOtherCluster := func(of string, _ []netip.Addr) bool { return of != "" && of != cluster }
	for of := range d.Addresses {
		if ofOtherCluster(of, nil) {
			out := *d
			out.Addresses = maps.Clone(d.Addresses)
			maps.DeleteFunc(out.Addresses, ofOtherCluster)
			return &out
		}
	}
	return d
}

// inCluster removes the endpoints of other clusters. It returns d itself if there are none.
func (d *Destination) inCluster(cluster string) *Destination {
	usable := func(e Endpoint) bool { return e.Cluster == "" || e.Cluster == cluster }
	if !slices.ContainsFunc(d.Ports, func(p Port) bool { return collect.Count(p.Endpoints, usable) < len(p.Endpoints) }) {
		return d
	}
	out := *d
	out.Ports = slices.Clone(d.Ports)
	for i, p := range d.Ports {
		out.Ports[i].Endpoints = collect.Filter(p.Endpoints, usable)
	}
	return &out
}

// NamespaceOf returns the namespace of a destination or a service whose name is NAMESPACE/NAME.
func NamespaceOf(name string) string {
	namespace, _, _ := strings.Cut(name, "/")
	return namespace
}
