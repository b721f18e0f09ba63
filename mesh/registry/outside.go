package registry

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// This file reads the ServiceEntries for hosts and addresses outside the mesh. Such an entry only grants access, so one
// that is not understood opens nothing.

const opensNothing = "the entry opens nothing"

// TakesPortsAnnotation, with the value true, sets Outside.TakesPorts.
const TakesPortsAnnotation = "chancery.dev/default-tcp-host"

// Outside is what a ServiceEntry asks to open. It has at least one port, with a host or an address.
type Outside struct {
	// Hosts are the DNS names that clients may dial. Each may have a leading wildcard.
	Hosts []string
	// Ranges are the addresses that clients may dial.
	Ranges []netip.Prefix
	Ports  []OutsidePort
	// Endpoints are where connections go. If there are none, they go to the host or address that was dialed.
	Endpoints []OutsideEndpoint
	// Loopback is set if the endpoints are in the client's own pod. Only an ext_authz provider can use them.
	Loopback bool
	// Host is the entry's first host. ToHost is set if the entry is resolved by DNS and has no endpoints. Connections
	// to Ranges then go to Host.
	Host   string
	ToHost bool
	// ExportTo has the namespaces that the entry asks to serve, or is nil for all.
	ExportTo []string
	// SANs are the names that a server must have if the proxy starts TLS.
	SANs []string
	// TakesPorts is set if the only host gets the connections to its TCP ports that proxies would refuse.
	TakesPorts bool
}

// OutsidePort is a port of an Outside.
type OutsidePort struct {
	ServicePort
	// ByName is set if clients send the host's name, in HTTP or TLS. Opaque is set if some may not.
	ByName, Opaque bool
}

// OutsideEndpoint has an IP address or a DNS name, and its ports by the name of the entry's port.
type OutsideEndpoint struct {
	Address string
	Ports   map[string]uint16
}

// serviceEntrySpec has every field of Istio's ServiceEntry.
type serviceEntrySpec struct {
	Hosts      []string    `json:"hosts"`
	Addresses  []string    `json:"addresses"`
	Ports      []entryPort `json:"ports"`
	Location   string      `json:"location"`
	Resolution string      `json:"resolution"`
	ExportTo   []string    `json:"exportTo"`
	SANs       []string    `json:"subjectAltNames"`
	Selector   any         `json:"workloadSelector"`
	Endpoints  []struct {
		Address        string            `json:"address"`
		Ports          map[string]uint16 `json:"ports"`
		Labels         map[string]string `json:"labels"`
		Network        string            `json:"network"`
		Locality       string            `json:"locality"`
		Weight         uint32            `json:"weight"`
		ServiceAccount string            `json:"serviceAccount"`
	} `json:"endpoints"`
}

type entryPort struct {
	Name       string `json:"name"`
	Protocol   string `json:"protocol"`
	Number     uint16 `json:"number"`
	TargetPort uint16 `json:"targetPort"`
}

// strictSpec decodes an object's spec. If a field is unknown or invalid, it warns of the effect and returns false.
func (r *entryReader) strictSpec(data []byte, spec any, effect string) bool {
	var top map[string]jsontext.Value
	if json.Unmarshal(data, &top) != nil || top["spec"] == nil {
		r.warn("spec", "is missing or invalid")
		return false
	}
	for name := range top {
		if !slices.Contains(topFields, name) { // such as an exportTo with the wrong indentation
			r.warn("spec", "has an unknown field beside it, so %s", effect)
			return false
		}
	}
	err := json.Unmarshal(top["spec"], spec, json.RejectUnknownMembers(true))
	if err == nil {
		return true
	}
	field := "spec"
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		field += strings.ReplaceAll(string(e.JSONPointer), "/", ".")
	}
	r.warn(field, "%s, so %s", causeOf(err), effect)
	return false
}

// causeOf says why strict decoding has failed.
func causeOf(err error) string {
	if errors.Is(err, json.ErrUnknownName) {
		return "unknown field"
	}
	return "invalid value"
}

// parseOutside returns what a ServiceEntry without a workloadSelector opens, or nil. It warns about everything else,
// and sets r.hasUDP and r.omitted.
func parseOutside(r *entryReader, data []byte) *Outside {
	spec := new(serviceEntrySpec)
	if !r.strictSpec(data, spec, opensNothing) || !r.isOutside(spec) {
		return nil
	}
	x := &Outside{Host: strings.ToLower(spec.Hosts[0]), SANs: spec.SANs}
	if !r.resolution(x, spec) || !r.exportTo(x, spec.ExportTo) {
		return nil
	}
	r.dialed(x, spec)
	r.outsidePorts(x, spec)
	if len(x.Ports) == 0 || len(x.Hosts)+len(x.Ranges) == 0 {
		r.warn("spec", "has no usable port with a host or an address, so %s", opensNothing)
		return nil
	}
	x.TakesPorts = r.takesPorts(x)
	return x
}

// takesPorts reports whether the entry has TakesPortsAnnotation and qualifies for it. It warns if the annotation is
// invalid or cannot apply.
func (r *entryReader) takesPorts(x *Outside) bool {
	const field = "metadata.annotations"
	oneHost := len(x.Hosts) == 1 && x.Hosts[0][0] != '*'
	hasTCP := slices.ContainsFunc(x.Ports, func(p OutsidePort) bool { return p.Opaque })
	switch value := r.object.Annotations[TakesPortsAnnotation]; {
	case value == "" || value == "false":
	case value != "true":
		r.omit(field, "%s is %.40q; use true or false", TakesPortsAnnotation, value)
	case !oneHost || !hasTCP:
		r.omit(field, "%s needs exactly one host, a TCP port and no addresses", TakesPortsAnnotation)
	default:
		return true
	}
	return false
}

// omit warns that something which the entry lists is not opened, and sets r.omitted.
func (r *entryReader) omit(field, format string, args ...any) {
	r.omitted = true
	r.warn(field, format, args...)
}

// isOutside reports whether Envoy may connect to an entry's destinations directly, and without mesh mTLS.
func (r *entryReader) isOutside(spec *serviceEntrySpec) bool {
	meshed := r.Tunnel
	for _, e := range spec.Endpoints {
		meshed = meshed || e.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue
	}
	switch waypoint := r.Labels["istio.io/use-waypoint"]; {
	case r.Unreadable || len(spec.Hosts) == 0:
		r.warn("spec", "has an invalid field or no hosts, so %s", opensNothing)
	case cmp.Or(spec.Location, "MESH_EXTERNAL") != "MESH_EXTERNAL":
		r.warn("spec.location", "is not MESH_EXTERNAL, so %s; select workloads of the mesh with a workloadSelector",
			opensNothing)
	case meshed:
		r.warn("spec", "has an endpoint that asks for mTLS, so %s", opensNothing)
	case cmp.Or(waypoint, "none") != "none":
		r.warn("metadata.labels", "Envoy proxies do not use waypoints, so for them %s", opensNothing)
	default:
		return true
	}
	return false
}

// resolution sets where connections go (x.Endpoints, x.Loopback and x.ToHost), and reports whether they can go
// anywhere. Loopback addresses are accepted only if all endpoints have one.
func (r *entryReader) resolution(x *Outside, spec *serviceEntrySpec) bool {
	mode := cmp.Or(spec.Resolution, "NONE")
	byDNS := mode == "DNS" || mode == "DNS_ROUND_ROBIN" || mode == "DYNAMIC_DNS"
	names := collect.Set(spec.Ports, func(p entryPort) string { return p.Name })
	x.Loopback = len(spec.Endpoints) > 0
	for _, e := range spec.Endpoints {
		ip, _ := netip.ParseAddr(e.Address)
		x.Loopback = x.Loopback && ip.IsLoopback() && ip.Zone() == ""
	}
	for _, e := range spec.Endpoints {
		address := strings.ToLower(e.Address)
		if ip, err := netip.ParseAddr(address); err == nil && (isRemote(ip) || x.Loopback) {
			x.Endpoints = append(x.Endpoints, OutsideEndpoint{ip.Unmap().String(), e.Ports})
		} else if byDNS && isDNSName(address) {
			x.Endpoints = append(x.Endpoints, OutsideEndpoint{address, e.Ports})
		} else {
			r.warn("spec.endpoints.address", "%.80q is ignored: use the IP address of another host, or a DNS name "+
				"with resolution DNS", e.Address)
		}
		if len(e.Labels) > 0 || e.Network+e.Locality != "" || e.Weight != 0 {
			r.warn("spec.endpoints", "labels, network, locality and weight have no effect: proxies use all alike")
		}
		if e.ServiceAccount != "" {
			r.warn("spec.endpoints.serviceAccount", "has no effect on connections, which use no mesh mTLS")
		}
		for name := range e.Ports {
			if !names[name] {
				r.warn("spec.endpoints.ports", "a name that spec.ports lacks has no effect")
			}
		}
	}
	x.ToHost = byDNS && len(spec.Endpoints) == 0
	switch {
	case x.ToHost && !isDNSName(x.Host) && len(spec.Addresses) > 0:
		r.warn("spec.resolution", "the first host cannot be resolved, so %s", opensNothing)
	case mode == "NONE" && len(spec.Endpoints) > 0:
		r.warn("spec.resolution", "must be STATIC or DNS with endpoints, so %s", opensNothing)
	case mode == "NONE" || x.ToHost:
		return true
	case !byDNS && mode != "STATIC":
		r.warn("spec.resolution", "%.40q is not supported, so %s; use NONE, STATIC or DNS", mode, opensNothing)
	case len(x.Endpoints) == 0:
		r.warn("spec.resolution", "there is no usable endpoint, so %s", opensNothing)
	default:
		return true
	}
	return false
}

// exportTo sets the namespaces that an entry asks to serve, and reports whether they are valid.
func (r *entryReader) exportTo(x *Outside, all []string) bool {
	for _, to := range all {
		if to == "." {
			to = r.object.Namespace
		}
		if to != "*" && len(validation.IsDNS1123Label(to)) > 0 {
			r.warn("spec.exportTo", "%.80q is not a namespace, so %s", to, opensNothing)
			return false
		}
		x.ExportTo = append(x.ExportTo, to)
	}
	if slices.Contains(all, "*") {
		x.ExportTo = nil
	}
	x.ExportTo = collect.Distinct(x.ExportTo)
	return true
}

// dialed sets the hosts and addresses that clients may dial.
func (r *entryReader) dialed(x *Outside, spec *serviceEntrySpec) {
	for _, p := range r.Addresses {
		// A range must start at a global unicast address, or be a wide one from zero, such as 0.0.0.0/0. A link-local
		// address is accepted only as a single address.
		fromZero := p.Addr().IsUnspecified() && p.Bits() < 8
		remoteHost := p.IsSingleIP() && isRemote(p.Addr())
		if usable := p.Addr().IsGlobalUnicast() || fromZero || remoteHost; !usable {
			r.omit("spec.addresses", "%s is not opened: it is not the address of another host", p)
		} else {
			x.Ranges = append(x.Ranges, p)
		}
	}
	if len(spec.Addresses) > 0 && len(x.Endpoints) == 0 && !x.ToHost {
		return // the hosts only label the addresses, and may resolve to others
	}
	for _, host := range spec.Hosts {
		host = strings.ToLower(host)
		example := host
		if suffix, wildcard := strings.CutPrefix(host, "*."); wildcard {
			example = "x." + suffix
		}
		if !IsEntryHost(example) || !isDNSName(example) {
			r.omit("spec.hosts", "%.80q is not opened: it is not a full DNS name outside the cluster", host)
		} else {
			x.Hosts = collect.AppendNew(x.Hosts, host)
		}
	}
}

// proxyPorts are those on which a proxy listens itself, and so cannot recognize names.
var proxyPorts = []uint16{15001, 15006, 15021}

// outsidePorts sets x.Ports, and warns of the ports that it leaves out.
func (r *entryReader) outsidePorts(x *Outside, spec *serviceEntrySpec) {
	seen := map[uint16]bool{0: true}
	for _, p := range spec.Ports {
		declared := strings.ToLower(cmp.Or(p.Protocol, p.Name))
		word, _, _ := strings.Cut(declared, "-")
		protocol := protocolOf(declared, p.Number)
		web := p.Number == 80 || p.Number == 443
		tcp := protocol == mesh.TCP && word != "tls" && word != "https"
		// On ports 80 and 443, clients are expected to send a host name even if the port is declared as TCP. An entry
		// with addresses needs no name to recognize a connection, so none of its ports is opaque.
		byName := !tcp || (web && len(x.Ranges) == 0)
		opaque := (tcp || (protocol == mesh.Unknown && !web)) && len(x.Ranges) == 0
		if !byName && opaque && slices.ContainsFunc(x.Hosts, func(host string) bool { return host[0] == '*' }) {
			r.omit("spec.ports", "port %d is not opened for wildcards: TCP carries no host name; list each host, or "+
				"declare the protocol TLS if clients begin with a TLS handshake", p.Number)
		}
		switch {
		case word == "udp":
			r.hasUDP = true
			r.warn("spec.ports.protocol", "port %d has no effect: proxies do not capture UDP", p.Number)
		case p.Protocol != "" && protocolOf(declared, 0) == mesh.Unknown:
			r.omit("spec.ports.protocol", "port %d is not opened: %.40q is unknown", p.Number, p.Protocol)
		case seen[p.Number] || slices.Contains(proxyPorts, p.Number):
			r.omit("spec.ports.number", "port %d is not opened: it is missing, repeated or the proxy's own", p.Number)
		default:
			seen[p.Number] = true
			x.Ports = append(x.Ports, OutsidePort{ByName: byName, Opaque: opaque, ServicePort: ServicePort{
				Name: p.Name, Number: p.Number, Target: cmp.Or(p.TargetPort, p.Number),
				Protocol: cmp.Or(protocol, mesh.TCP), // which also recognizes HTTP by name
			}})
		}
	}
}

// IsEntryHost reports whether a ServiceEntry may define a host: a DNS name in lower case that is not a Service's.
func IsEntryHost(host string) bool {
	fits := len(host) <= validation.DNS1123SubdomainMaxLength // the validation would scan it all
	return fits && strings.Contains(host, ".") && !strings.Contains(host+".", ".svc.") &&
		len(validation.IsDNS1123Subdomain(host)) == 0
}

// isDNSName reports whether host is a DNS name that a resolver cannot take for an IP address or for the local host. Its
// last label must start with a letter, which rules out forms such as "127.1".
func isDNSName(host string) bool {
	last := host[strings.LastIndexByte(host, '.')+1:]
	return len(validation.IsDNS1123Subdomain(host)) == 0 && last[0] >= 'a' && last != "localhost"
}

// isRemote reports whether ip can be the address of another host: a global unicast or IPv4 link-local address.
func isRemote(ip netip.Addr) bool {
	linkLocal4 := ip.Unmap().Is4() && ip.IsLinkLocalUnicast()
	return ip.Zone() == "" && (ip.IsGlobalUnicast() || linkLocal4)
}
