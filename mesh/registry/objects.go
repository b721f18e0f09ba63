package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unique"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

// Kind describes a kind of object.
type Kind struct {
	Group, Kind, Resource string
	// Versions are in order of preference.
	Versions []string
	// ClusterScoped kinds have no namespace.
	ClusterScoped bool
	// Persist marks kinds whose last valid versions should survive a restart.
	Persist bool
	// FilesOnly marks kinds that are not read from API servers.
	FilesOnly bool
	// Parse returns the object's Value from its JSON, or the errors that make it invalid. Optional.
	// It may set o.Warnings.
	Parse func(o *Object, data []byte) (any, []policy.Problem)
	// Close returns the Value that stands for an invalid object without an earlier valid version. That value must fail
	// closed: it denies the traffic that the object targets, but only traffic that the object's author could have
	// configured. It must be small, whatever data holds. Close returns nil for an object that could only have granted
	// access. Close also gets valid objects that are over their namespace's quota, and "{}" for the stand-in of
	// forgotten objects (see quota.go). Optional: without it, such objects are ignored.
	Close func(o *Object, data []byte) any
}

// custom reports whether a CRD defines the kind, whose objects may then have any fields.
func (k *Kind) custom() bool { return k.Group != "" && k.Group != "discovery.k8s.io" }

// Built-in kinds. Namespaces and Nodes have only metadata.
var (
	Pods       = &Kind{Kind: "Pod", Resource: "pods", Versions: []string{"v1"}, Parse: parsePod}
	Services   = &Kind{Kind: "Service", Resource: "services", Versions: []string{"v1"}, Parse: parseService}
	Namespaces = &Kind{Kind: "Namespace", Resource: "namespaces", Versions: []string{"v1"}, ClusterScoped: true}
	Nodes      = &Kind{Kind: "Node", Resource: "nodes", Versions: []string{"v1"}, ClusterScoped: true}
	Slices     = &Kind{
		Group: "discovery.k8s.io", Kind: "EndpointSlice", Resource: "endpointslices", Versions: []string{"v1"},
		Parse: parseSlice,
	}
)

// Name is an object's namespace and name.
type Name struct{ Namespace, Name string }

// String returns NAMESPACE/NAME, or the name alone.
func (n Name) String() string { return strings.TrimPrefix(n.Namespace+"/"+n.Name, "/") }

// Key identifies an object.
type Key struct {
	Cluster string
	Kind    *Kind
	Name
}

// Object is what is kept of an object. It is immutable once it is in a Registry.
type Object struct {
	Key
	UID     string
	Created time.Time
	// Source is the file and line, or empty for an object from an API server.
	Source string
	// Annotations are only those of meshes and of Kubernetes' topology.
	Labels, Annotations map[string]string
	// Value is the result of Kind.Parse.
	Value any
	// Errors make the object invalid.
	Errors []policy.Problem
	// Warnings name what a valid object asks for and is not enforced.
	Warnings []policy.Problem
	// Closed is set if the object is invalid or over its namespace's quota, and Value closes its targets.
	Closed bool

	data  []byte        // its JSON, for kinds with Persist or Close
	named naming.Object // for the kinds of secure naming
	size  int           // what it costs in its namespace's quota
	// overQuota marks the remains of an object that does not fit. No earlier version stays in effect.
	overQuota bool
}

// Pod is the Value of a pod.
type Pod struct {
	Account, Node      string
	Addresses          []netip.Addr
	Ready, HostNetwork bool
	// OwnerKind and OwnerName identify its controller, such as a Deployment.
	OwnerKind, OwnerName string
	Capture              Capture
}

// parsePod is the Parse function of Pods. A pod that is being deleted is not ready.
func parsePod(o *Object, data []byte) (any, []policy.Problem) {
	var in struct {
		Metadata struct {
			DeletionTimestamp *string
			OwnerReferences   []struct{ Kind, Name string }
		}
		Spec struct {
			ServiceAccountName, NodeName string
			HostNetwork                  bool
		}
		Status struct {
			Phase, PodIP string
			PodIPs       []struct{ IP string }
			Conditions   []struct{ Type, Status string }
		}
	}
	if err := json.Unmarshal(data, &in); err != nil {
		return nil, Problems(err)
	}
	p := &Pod{Account: cmp.Or(in.Spec.ServiceAccountName, "default"), Node: in.Spec.NodeName,
		HostNetwork: in.Spec.HostNetwork, Capture: captureOf(o.Annotations)}
	texts := []string{in.Status.PodIP}
	for _, ip := range in.Status.PodIPs {
		texts = append(texts, ip.IP)
	}
	for _, c := range in.Status.Conditions {
		p.Ready = p.Ready || (c.Type == "Ready" && c.Status == "True" && in.Metadata.DeletionTimestamp == nil)
	}
	if owners := in.Metadata.OwnerReferences; len(owners) > 0 {
		p.OwnerKind, p.OwnerName = dataplane.WorkloadOf(owners[0].Kind, owners[0].Name, o.Labels)
	}
	if in.Status.Phase == "Succeeded" || in.Status.Phase == "Failed" {
		return p, nil // it still shows the addresses that it has given back
	}
	var problems []policy.Problem
	p.Addresses, problems = addresses("status.podIPs", texts)
	return p, problems
}

// addresses parses IP addresses, without empty and repeated ones.
func addresses(field string, texts []string) (all []netip.Addr, _ []policy.Problem) {
	for _, text := range texts {
		a, err := netip.ParseAddr(text)
		switch {
		case text == "":
		case err != nil || a.Zone() != "":
			return nil, []policy.Problem{{Field: field, Message: fmt.Sprintf("invalid IP address %.80q", text)}}
		case !slices.Contains(all, a.Unmap()):
			all = append(all, a.Unmap())
		}
	}
	return all, nil
}

// Service is the Value of a Service.
type Service struct {
	Addresses []netip.Addr
	Headless  bool
	// IPv4 and IPv6 reflect spec.ipFamilies. A Service in a file may have neither.
	IPv4, IPv6 bool
	// External marks type ExternalName, and ExternalName is the host that it stands for.
	External     bool
	ExternalName string
	// Ports are the TCP ports.
	Ports []ServicePort
	// TrafficDistribution, NodeLocal and PublishNotReady reflect the spec's fields; NodeLocal is internalTrafficPolicy.
	TrafficDistribution        string
	NodeLocal, PublishNotReady bool
	// Sticky marks sessionAffinity ClientIP.
	Sticky bool
}

// ServicePort is a port of a Service.
type ServicePort struct {
	Name   string
	Number uint16
	// Target is 0 if it is a name, which each endpoint resolves.
	Target uint16
	// TargetName is that name.
	TargetName string
	Protocol   mesh.Protocol
}

func parseService(_ *Object, data []byte) (any, []policy.Problem) {
	var in corev1.Service
	if err := json.Unmarshal(data, &in); err != nil {
		return nil, Problems(err)
	}
	return serviceOf(&in.Spec)
}

// serviceOf returns a *Service, or the errors that make the Service invalid.
func serviceOf(spec *corev1.ServiceSpec) (any, []policy.Problem) {
	s := &Service{
		Headless: spec.ClusterIP == "None", External: spec.Type == "ExternalName",
		IPv4: slices.Contains(spec.IPFamilies, "IPv4"), IPv6: slices.Contains(spec.IPFamilies, "IPv6"),
		TrafficDistribution: valueOr(spec.TrafficDistribution, ""), Sticky: spec.SessionAffinity == "ClientIP",
		ExternalName: spec.ExternalName,
		NodeLocal:    valueOr(spec.InternalTrafficPolicy, "") == "Local", PublishNotReady: spec.PublishNotReadyAddresses,
	}
	for i, p := range spec.Ports {
		port := ServicePort{Name: p.Name, Number: uint16(p.Port), TargetName: p.TargetPort.StrVal}
		port.Protocol = protocolOf(cmp.Or(valueOr(p.AppProtocol, ""), p.Name), port.Number)
		if port.TargetName == "" {
			port.Target = cmp.Or(uint16(p.TargetPort.IntVal), port.Number)
		}
		repeated := slices.ContainsFunc(s.Ports, func(q ServicePort) bool { return q.Number == port.Number })
		switch {
		case cmp.Or(p.Protocol, "TCP") != "TCP": // UDP and SCTP ports are left out
		case p.Port <= 0 || p.Port > math.MaxUint16 || repeated:
			return nil, []policy.Problem{{Field: fmt.Sprintf("spec.ports[%d].port", i),
				Message: "is missing or repeated, or above 65535"}}
		default:
			s.Ports = append(s.Ports, port)
		}
	}
	var problems []policy.Problem
	if !s.Headless {
		s.Addresses, problems = addresses("spec.clusterIP", append([]string{spec.ClusterIP}, spec.ClusterIPs...))
	}
	return s, problems
}

// protocolOf reads a port's appProtocol or name as Istio does: the part before the first hyphen decides, so
// "http-admin" is HTTP.
func protocolOf(name string, port uint16) mesh.Protocol {
	switch word, _, _ := strings.Cut(strings.ToLower(name), "-"); word {
	case "http", "kubernetes.io/ws":
		return mesh.HTTP
	case "http2", "grpc", "kubernetes.io/h2c":
		return mesh.HTTP2
	case "tcp", "tls", "https", "mongo", "mysql", "redis":
		return mesh.TCP
	}
	if slices.Contains([]uint16{25, 53, 3306, 27017}, port) { // the server may speak first, so nothing can be detected
		return mesh.TCP
	}
	return mesh.Unknown
}

// Slice is the Value of an EndpointSlice.
type Slice struct {
	Service string
	// Ports are the TCP ports by the name of the Service's port.
	Ports     map[string]uint16
	Endpoints []SliceEndpoint

	uids []naming.UID // of the endpoints' pods; see compactNaming
}

// SliceEndpoint is an endpoint of a Slice.
type SliceEndpoint struct {
	Address netip.Addr
	Ready   bool
	// Draining marks an endpoint that is not ready because it is terminating, and still serves.
	Draining bool
	// Pod is the name of its pod in the slice's namespace, or empty.
	Pod string

	topology unique.Handle[Topology] // the endpoints of a node mostly share one
}

// Topology is where an endpoint runs, and whose clients prefer it.
type Topology struct {
	Node, Zone string
	// ForNodes and ForZones are the names in its hints, separated by commas.
	ForNodes, ForZones string
}

// Topology returns the endpoint's node, zone and hints.
func (e *SliceEndpoint) Topology() Topology {
	if e.topology == (unique.Handle[Topology]{}) {
		return Topology{}
	}
	return e.topology.Value()
}

func parseSlice(o *Object, data []byte) (any, []policy.Problem) {
	var in discoveryv1.EndpointSlice
	if err := json.Unmarshal(data, &in); err != nil {
		return nil, Problems(err)
	}
	return sliceOf(o, &in)
}

// sliceOf returns a *Slice, or the errors that make the slice invalid. Each endpoint keeps only its first address.
func sliceOf(o *Object, in *discoveryv1.EndpointSlice) (any, []policy.Problem) {
	s := &Slice{Service: o.Labels[discoveryv1.LabelServiceName], Ports: map[string]uint16{}}
	if in.AddressType == discoveryv1.AddressTypeFQDN {
		return s, nil // as kube-proxy ignores them
	}
	for i, p := range in.Ports {
		switch number := valueOr(p.Port, 0); {
		case number < 0 || number > math.MaxUint16:
			return nil, []policy.Problem{{
				Field: fmt.Sprintf("ports[%d].port", i), Message: fmt.Sprintf("invalid value: number %d", number),
			}}
		case cmp.Or(valueOr(p.Protocol, ""), "TCP") == "TCP" && number != 0:
			s.Ports[podwatch.Intern(valueOr(p.Name, ""))] = uint16(number)
		}
	}
	for i := range in.Endpoints {
		e := &in.Endpoints[i]
		all, problems := addresses("addresses", e.Addresses)
		if problems != nil {
			problems[0].Field = fmt.Sprintf("endpoints[%d].addresses", i)
			return nil, problems
		}
		if len(all) == 0 {
			continue
		}
		at := Topology{Node: valueOr(e.NodeName, ""), Zone: valueOr(e.Zone, "")}
		at.ForNodes, at.ForZones = hintsOf(e.Hints)
		one := SliceEndpoint{Address: all[0], Ready: valueOr(e.Conditions.Ready, true), topology: unique.Make(at)}
		one.Draining = !one.Ready && valueOr(e.Conditions.Terminating, false) && valueOr(e.Conditions.Serving, true)
		if t := e.TargetRef; t != nil && t.Kind == "Pod" && cmp.Or(t.Namespace, o.Namespace) == o.Namespace {
			one.Pod = t.Name
		}
		s.Endpoints = append(slices.Grow(s.Endpoints, len(in.Endpoints)-i), one)
	}
	return s, nil
}

// hintsOf returns the values of Topology.ForNodes and Topology.ForZones.
func hintsOf(h *discoveryv1.EndpointHints) (forNodes, forZones string) {
	if h == nil {
		return "", ""
	}
	nodes := collect.Map(h.ForNodes, func(n discoveryv1.ForNode) string { return n.Name })
	zones := collect.Map(h.ForZones, func(z discoveryv1.ForZone) string { return z.Name })
	return strings.Join(nodes, ","), strings.Join(zones, ",")
}

func valueOr[T any](p *T, otherwise T) T {
	if p == nil {
		return otherwise
	}
	return *p
}
