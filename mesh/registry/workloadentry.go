package registry

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

// Workload is the workload that a WorkloadEntry describes.
type Workload struct {
	// Machine names the enrolled machine that runs it, if there is one.
	Machine string
	Account string
	// Endpoint has no valid address if the entry's address is missing or is a DNS name.
	Endpoint SliceEndpoint
	Ports    map[string]uint16
	// Proxied is set if it takes mTLS.
	Proxied bool
}

// port returns the workload's port for a port of a service, or 0.
func (w *Workload) port(p ServicePort) uint16 {
	if p.TargetName != "" {
		return cmp.Or(w.Ports[p.Name], w.Ports[p.TargetName])
	}
	return cmp.Or(w.Ports[p.Name], p.Target)
}

// parseWorkloadEntry is the Parse function of WorkloadEntries. It never returns errors; problems become warnings.
func parseWorkloadEntry(o *Object, data []byte) (any, []policy.Problem) {
	r := &entryReader{Entry: Entry{Labels: map[string]string{}}, object: o}
	var in struct {
		Spec struct {
			entryEndpoint  `json:",inline"`
			ServiceAccount string            `json:"serviceAccount"`
			Ports          map[string]uint16 `json:"ports"`
		} `json:"spec"`
	}
	r.decode(data, &in)
	spec := &in.Spec
	r.rejectUnknownFields(data) // the API server does not drop them with the chart's CRD
	maps.Copy(r.Labels, spec.Labels)
	maps.Copy(r.Labels, o.Labels)
	if err := naming.CheckLabels(spec.Labels); err != nil {
		r.Unreadable = true
		r.warn("spec.labels", "%v", err)
	}
	r.Tunnel = r.Labels[tunnelLabel] == "http"
	if r.Tunnel {
		r.warn("spec.labels", "proxies use HBONE only for pods and waypoints")
	}
	r.Tunnel = r.Tunnel || o.Annotations["ambient.istio.io/redirection"] == "enabled"
	mode, labeled := r.Labels[mesh.ProxyLabel]
	r.Workload = &Workload{
		Machine: cmp.Or(r.Labels[mesh.MachineLabel], o.Name.Name), Account: spec.ServiceAccount, Ports: spec.Ports,
		Proxied: mode == mesh.ProxyLabelValue || (!labeled && spec.ServiceAccount != ""), // as in Istio
	}
	if r.Workload.Proxied && spec.ServiceAccount == "" {
		r.warn("spec.serviceAccount", "is missing, so proxies are not sent this endpoint, which takes mTLS")
	}
	if a, err := netip.ParseAddr(spec.Address); err == nil && a.Zone() == "" {
		r.Addresses = r.add(nil, "spec.address", spec.Address)
		r.Workload.Endpoint = SliceEndpoint{Address: a.Unmap(), Ready: true}
	} else if spec.Address != "" {
		r.warn("spec.address", "is not an IP address, so proxies are not sent this endpoint")
	}
	return &r.Entry, nil
}

var (
	workloadFields = []string{"address", "labels", "locality", "network", "ports", "serviceAccount", "weight"}
	metadataFields = []string{
		"annotations", "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "finalizers",
		"generateName", "generation", "labels", "managedFields", "name", "namespace", "ownerReferences",
		"resourceVersion", "selfLink", "uid",
	}
)

// rejectUnknownFields makes a WorkloadEntry with a misspelled or misplaced field unreadable. Without its labels a
// workload would escape the policies that select it, and without its account it would be called in plaintext.
func (r *entryReader) rejectUnknownFields(data []byte) {
	var top map[string]any
	if json.Unmarshal(data, &top) != nil {
		return // decode has reported it
	}
	check := func(prefix string, fields any, known []string, same func(a, b string) bool) {
		object, _ := fields.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(object)) {
			if !slices.ContainsFunc(known, func(k string) bool { return same(k, name) }) {
				r.Unreadable = true
				r.warn(prefix+name, "unknown field, which makes the entry invalid")
				return
			}
		}
	}
	check("", top, topFields, strings.EqualFold)
	check("metadata.", top["metadata"], metadataFields, strings.EqualFold)
	check("spec.", top["spec"], workloadFields, func(a, b string) bool { return a == b })
}

// parseSelected returns the service that a ServiceEntry with a workloadSelector defines for each of its hosts, or nil.
func parseSelected(r *entryReader, data []byte) *Service {
	var in struct {
		Spec struct {
			WorkloadSelector any         `json:"workloadSelector"`
			Ports            []entryPort `json:"ports"`
		} `json:"spec"`
	}
	err := json.Unmarshal(data, &in)
	if in.Spec.WorkloadSelector == nil {
		return nil
	} else if err != nil {
		r.warn("spec.ports", "%.200s", err)
		return nil
	}
	s := &Service{Headless: len(r.Addresses) == 0}
	seen := map[uint16]bool{0: true}
	for _, p := range r.Addresses {
		if p.IsSingleIP() {
			s.Addresses = append(s.Addresses, p.Addr())
		} else {
			r.warn("spec.addresses", "Envoy selects the entry's workloads only by single addresses, not by ranges")
		}
	}
	for _, p := range in.Spec.Ports {
		if !seen[p.Number] && p.Protocol != "UDP" {
			seen[p.Number] = true
			s.Ports = append(s.Ports, ServicePort{
				Name: p.Name, Number: p.Number, Target: cmp.Or(p.TargetPort, p.Number),
				Protocol: protocolOf(cmp.Or(p.Protocol, p.Name), p.Number),
			})
		}
	}
	return s
}

// checkSelecting warns about the fields that have no effect in a ServiceEntry with a workloadSelector.
func (r *entryReader) checkSelecting(data []byte) {
	spec := new(serviceEntrySpec)
	if !r.strictSpec(data, spec, "it has no effect") {
		return
	}
	if len(spec.Endpoints) > 0 {
		r.warn("spec.endpoints", "proxies are not sent these endpoints, because the entry has a workloadSelector")
	}
	for _, host := range spec.Hosts {
		if !IsEntryHost(strings.ToLower(host)) {
			r.warn("spec.hosts", "%.80q defines no service: it is a wildcard, a Service's name or invalid", host)
		}
	}
	for _, p := range spec.Ports {
		if p.Protocol == "UDP" {
			r.warn("spec.ports", "port %d has no effect: proxies do not capture UDP", p.Number)
		}
	}
}

// Selector returns the labels by which a Service or ServiceEntry selects workloads, as secure naming reads them. It is
// empty if the object selects none.
func (o *Object) Selector() naming.Labels {
	switch n := o.named.(type) {
	case *naming.Service:
		if !n.External {
			return n.Selector
		}
	case *naming.Entry:
		return n.Selector
	}
	return ""
}

// EndpointOf returns a WorkloadEntry as an endpoint.
func EndpointOf(entry *Object) Endpoint {
	return Endpoint{SliceEndpoint: &entry.Value.(*Entry).Workload.Endpoint, Slice: entry}
}

// Entry returns the WorkloadEntry that an endpoint stands for, or nil.
func (e Endpoint) Entry() *Entry {
	entry, _ := e.Slice.Value.(*Entry)
	return entry
}
