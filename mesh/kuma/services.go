package kuma

import (
	"cmp"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Selectors is a second registry kind for Services. It holds only the fields from which Kuma derives the tags of a
// Service's pods. It is separate from registry.Services so that a Service with an invalid address or annotation keeps
// its tags, and a Deny on them still matches.
var Selectors = &registry.Kind{
	Kind: "Service", Resource: "services", Versions: []string{"v1"}, Parse: parseSelector,
	Close: func(*registry.Object, []byte) any { return &selecting{Closed: true} },
}

// selecting is the Value of Selectors.
type selecting struct {
	Selector map[string]string
	// Ports are the TCP ports.
	Ports []uint16
	// Sections are the name and numbers of the first port, by which a policy can refer to the egress's listener.
	Sections []string
	// Ignored marks a Service from which Kuma takes no tags.
	Ignored bool
	// Closed marks one that could not be read. It may give any Service's tags to any pod of its namespace.
	Closed bool
}

func parseSelector(o *registry.Object, data []byte) (any, []policy.Problem) {
	var in struct {
		Spec struct {
			Type     string            `json:"type"`
			Selector map[string]string `json:"selector"`
			Ports    []struct {
				Name     string `json:"name"`
				Protocol string `json:"protocol"`
				Port     uint16 `json:"port"`
				Target   any    `json:"targetPort"`
			} `json:"ports"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(data, &in); err != nil {
		return nil, []policy.Problem{{Message: fmt.Sprintf("%.300s", yamldoc.DecodingError(err))}}
	}
	out := &selecting{Selector: in.Spec.Selector, Ignored: in.Spec.Type == "ExternalName" ||
		slices.Contains([]string{"true", "yes", "enabled"}, o.Annotations["kuma.io/ignore"])}
	for _, p := range in.Spec.Ports {
		if cmp.Or(p.Protocol, "TCP") != "TCP" {
			continue
		}
		out.Ports = append(out.Ports, p.Port)
		if out.Sections == nil {
			out.Sections = []string{p.Name, strconv.Itoa(int(p.Port)), fmt.Sprint(p.Target)}
		}
	}
	slices.Sort(out.Ports)
	return out, nil
}

// serviceIndex finds the Services that may give a source's tags.
type serviceIndex struct {
	// byName has them by name, by NAME_NAMESPACE_svc, and all under *.
	byName map[string][]*registry.Object
	closed []*registry.Object
}

func (x *serviceIndex) add(o *registry.Object) {
	if o.Value.(*selecting).Closed {
		x.closed = append(x.closed, o)
		return
	}
	for _, key := range []string{"*", o.Name.Name, o.Name.Name + "_" + o.Namespace + "_svc"} {
		x.byName[key] = append(x.byName[key], o)
	}
}

// selectPods adds the pods that match a source through a Service. It reports whether a Service has the source's name
// and port.
func (x *serviceIndex) selectPods(to *selection, source Tags) (found bool) {
	key := cmp.Or(source[nameTag], "*")
	port := cmp.Or(source[portTag], "*")
	namespace := cmp.Or(source[namespaceTag], "*")
	if service := cmp.Or(source[serviceTag], "*"); service != "*" {
		name, number, ok := strings.CutLast(service, "_svc_") // NAME_NAMESPACE_svc_PORT
		if !ok {
			return false
		}
		key = name + "_svc"
		port = number
		_, namespace, _ = strings.Cut(name, "_")
	}
	for _, o := range x.byName[key] {
		s := o.Value.(*selecting)
		number, ok := s.port(port)
		ignored := s.Ignored && !to.denies
		otherNamespace := namespace != "*" && namespace != o.Namespace
		if !ok || len(s.Selector) == 0 || ignored || otherNamespace {
			continue
		}
		found = true
		if len(s.Selector) > maxSelectorLabels {
			to.exceed(o.Namespace)
			continue
		}
		in := inbound{of: mesh.Selector{Namespace: o.Namespace, Labels: s.Selector}, labels: true, tags: Tags{
			serviceTag: o.Name.Name + "_" + o.Namespace + "_svc_" + number, nameTag: o.Name.Name, portTag: number,
		}}
		if o.Cluster != registry.Files {
			in.of.Cluster = o.Cluster
		}
		if pods, ok := in.clients(source, to.denies); ok {
			to.add(pods)
		}
	}
	// An unreadable Service may select any pod of its namespace, so a Deny matches the whole namespace.
	for _, o := range x.closed {
		if to.denies && (namespace == "*" || namespace == o.Namespace) {
			to.exceed(o.Namespace)
		}
	}
	return found
}

// port returns a port of the Service that a tag's value matches.
func (s *selecting) port(want string) (string, bool) {
	if want == "*" && len(s.Ports) > 0 {
		return strconv.Itoa(int(s.Ports[0])), true
	}
	number, err := strconv.ParseUint(want, 10, 16)
	_, ok := slices.BinarySearch(s.Ports, uint16(number))
	return strconv.Itoa(int(number)), ok && err == nil
}
