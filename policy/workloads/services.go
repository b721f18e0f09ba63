package workloads

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// Istio's labels for waypoints.
const (
	useWaypoint          = "istio.io/use-waypoint"
	useWaypointNamespace = "istio.io/use-waypoint-namespace"
	waypointFor          = "istio.io/waypoint-for"
	managedLabel         = "gateway.istio.io/managed"
)

// Services holds the Services, ServiceEntries and Namespaces that say more about workloads: the protocols of their
// ports, and what a waypoint serves. The zero value is empty.
type Services struct {
	services   map[string][]*service        // by namespace
	namespaces map[string]map[string]string // the labels of each namespace
	seen       map[[3]string]bool           // by kind, namespace and name
}

type service struct {
	Kind     string `json:"-"`
	Metadata meta   `json:"metadata"`
	Spec     struct {
		Selector map[string]string `json:"selector"`
		Ports    []servicePort     `json:"ports"`
	} `json:"spec"`
}

type servicePort struct {
	Name        string `json:"name"`
	Protocol    string `json:"protocol"`
	AppProtocol string `json:"appProtocol"`
	Port        uint16 `json:"port"`
	Target      any    `json:"targetPort"` // a number or a name
}

// Add records a Service, a ServiceEntry or a Namespace, and reports whether the document is one. Of objects with one
// name, the first counts. namespace is the default namespace.
func (s *Services) Add(d yamldoc.Document, namespace string) (known bool, err error) {
	o := &service{Kind: d.Kind}
	switch d.Group() + "/" + d.Kind {
	case "/Service":
		err = d.DecodePart(o)
	case "/Namespace", "networking.istio.io/ServiceEntry":
		err = d.DecodePart(&struct {
			Metadata *meta `json:"metadata"`
		}{&o.Metadata})
	default:
		return false, nil
	}
	m := &o.Metadata
	m.Namespace = cmp.Or(m.Namespace, namespace)
	key := [3]string{d.Kind, m.Namespace, m.Name}
	if err != nil || s.seen[key] {
		return true, err
	}
	s.seen = collect.Put(s.seen, key, true)
	if d.Kind == "Namespace" {
		s.namespaces = collect.Put(s.namespaces, m.Name, m.Labels)
	} else {
		s.services = collect.Put(s.services, m.Namespace, append(s.services[m.Namespace], o))
	}
	return true, nil
}

// Apply gives each workload the ports and protocols of the Services that select it. A waypoint that lists no Services
// gets those that use it. It returns notes on conflicts.
func (s *Services) Apply(all []*Workload) (notes []string) {
	served := s.byWaypoint()
	for _, w := range all {
		protocols := map[uint16]string{}
		for _, o := range s.services[w.Namespace] {
			if !o.selects(w) {
				continue
			}
			for _, p := range o.Spec.Ports {
				port := p.target(w)
				protocol := p.protocol()
				if before := protocols[port]; port != 0 && before != "" && protocol != "" && before != protocol {
					notes = append(notes, fmt.Sprintf(
						"Services declare port %d of %s as both http and tcp; it is treated as tcp", port, w))
					protocol = "tcp"
				}
				protocols[port] = cmp.Or(protocol, protocols[port])
			}
		}
		// Port 0 collected the Service ports that lead to no TCP port.
		delete(protocols, 0)
		w.setProtocols(protocols)
		if g := w.Gateway; g != nil && g.Waypoint && len(g.Services) == 0 &&
			w.Labels[waypointFor] != "workload" && w.Labels[waypointFor] != "none" {
			copied := *g
			copied.Services = served[[2]string{w.Namespace, g.Name}]
			w.Gateway = &copied
		}
	}
	return notes
}

// setProtocols adds the ports that Services lead to, and sets their protocols. A protocol from a Workload document is
// kept.
func (w *Workload) setProtocols(protocols map[uint16]string) {
	for _, port := range slices.Sorted(maps.Keys(protocols)) {
		if !w.Listens(port) {
			w.Ports = append(w.Ports, Port{Number: port})
		}
	}
	for i, p := range w.Ports {
		if protocol := protocols[p.Number]; protocol != "" && (!w.explicit || p.Protocol == "") {
			w.Ports[i].Protocol = protocol
		}
	}
}

// byWaypoint returns the Services and ServiceEntries by their waypoint's namespace and name.
func (s *Services) byWaypoint() map[[2]string][]policy.TargetRef {
	served := map[[2]string][]policy.TargetRef{}
	for _, namespace := range slices.Sorted(maps.Keys(s.services)) {
		for _, o := range s.services[namespace] {
			labels := o.Metadata.Labels
			if labels[managedLabel] != "" { // a gateway's own Service
				continue
			}
			if labels[useWaypoint] == "" {
				labels = s.namespaces[namespace]
			}
			if name := labels[useWaypoint]; name != "" && name != "none" {
				key := [2]string{cmp.Or(labels[useWaypointNamespace], namespace), name}
				served[key] = append(served[key],
					policy.TargetRef{Kind: o.Kind, Namespace: namespace, Name: o.Metadata.Name})
			}
		}
	}
	return served
}

// selects reports whether the Service selects any pod of the workload.
func (o *service) selects(w *Workload) bool {
	for key, value := range o.Spec.Selector {
		if have, ok := w.Labels[key]; ok && have == value {
			continue
		}
		if !slices.Contains(volatile, key) ||
			!slices.ContainsFunc(w.instances(), func(p instance) bool { return p.labels[key] == value }) {
			return false
		}
	}
	return len(o.Spec.Selector) > 0
}

// target returns the workload's TCP port that the Service port leads to, or 0.
func (p servicePort) target(w *Workload) uint16 {
	if cmp.Or(p.Protocol, "TCP") != "TCP" {
		return 0
	}
	switch t := p.Target.(type) {
	case float64:
		return cmp.Or(uint16(t), p.Port)
	case string:
		if w.Pod != nil && len(w.Pod.PortNames[t]) > 0 {
			return w.Pod.PortNames[t][0]
		} else if len(w.portNames[t]) > 0 {
			return w.portNames[t][0]
		}
		return 0
	}
	return p.Port
}

// serverFirst are the ports that Istio treats as TCP unless they declare a protocol: SMTP, DNS, MySQL and MongoDB.
var serverFirst = []uint16{25, 53, 3306, 27017}

// protocol follows Istio: appProtocol takes precedence over the name.
func (p servicePort) protocol() string {
	protocol := protocolOf(cmp.Or(p.AppProtocol, p.Name))
	if protocol == "" && slices.Contains(serverFirst, p.Port) {
		return "tcp"
	}
	return protocol
}
