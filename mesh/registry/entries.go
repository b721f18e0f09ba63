package registry

import (
	"cmp"
	stdjson "encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/json"

	"github.com/chancery-project/chancery/policy"
)

// Entry is the Value of a ServiceEntry or WorkloadEntry: the addresses that its restrictions are about. Secure naming
// reads and validates the identities separately, so an Entry is never an invalid object.
type Entry struct {
	Hosts     []string
	Addresses []netip.Prefix
	// Allocated has the addresses that a controller has assigned to each host.
	Allocated map[string][]netip.Prefix
	// Private is set if exportTo names only the entry's namespace.
	Private bool
	// Labels are the object's, and for a WorkloadEntry also those in its spec.
	Labels map[string]string
	// Tunnel is set if an endpoint must be reached by HBONE. Addresses then includes the endpoint's.
	Tunnel bool
	// Unreadable is set if a field has the wrong type, an address is invalid, or a WorkloadEntry has an unknown field.
	// The rest is what could be read.
	Unreadable bool
	// Workload is set for a WorkloadEntry.
	Workload *Workload
	// Selected is set for a ServiceEntry that has a workloadSelector.
	Selected *Service
	// Outside is set for a ServiceEntry that describes destinations outside the mesh.
	Outside *Outside
	// Incomplete is set if a ServiceEntry without a workloadSelector opens less than it lists. Its warnings say why.
	Incomplete bool
	// Declared has the ports of a ServiceEntry without a workloadSelector, even if it does not open them.
	Declared []ServicePort
}

const tunnelLabel = "networking.istio.io/tunnel"

// maxEntryItems is Istio's limit on a ServiceEntry's hosts.
const maxEntryItems = 256

// entryEndpoint has the fields that a WorkloadEntry's spec shares with an endpoint of a ServiceEntry.
type entryEndpoint struct {
	Address string            `json:"address"`
	Labels  map[string]string `json:"labels"`
}

// entryReader collects an Entry, and warns once about each field.
type entryReader struct {
	Entry
	object  *Object
	hasUDP  bool // the ServiceEntry lists a UDP port
	omitted bool // something that it lists is not opened; see omit
}

// warn adds a warning to the object, unless the field already has one.
func (r *entryReader) warn(field, format string, args ...any) {
	if o := r.object; !slices.ContainsFunc(o.Warnings, func(w policy.Problem) bool { return w.Field == field }) {
		o.Warnings = append(o.Warnings, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

// decode unmarshals data. An error becomes a warning, and makes the entry Unreadable.
func (r *entryReader) decode(data []byte, into any) {
	err := json.Unmarshal(data, into)
	r.Unreadable = r.Unreadable || err != nil
	if e, ok := errors.AsType[*stdjson.UnmarshalTypeError](err); ok {
		remedy := ""
		if e.Type.Kind() == reflect.String && (e.Value == "number" || e.Value == "bool") {
			remedy = "; put it in quotes"
		}
		r.warn(strings.Replace(e.Field, ".entryEndpoint", "", 1), "invalid value: %.80s%s", e.Value, remedy)
	} else if err != nil {
		r.warn("spec", "%.200s", err)
	}
}

// add appends an IP address or CIDR range to a list. An invalid one becomes a warning, and makes the entry Unreadable.
func (r *entryReader) add(to []netip.Prefix, field, text string) []netip.Prefix {
	p, err := netip.ParsePrefix(text)
	if a, notAddr := netip.ParseAddr(text); notAddr == nil {
		p, err = a.Unmap().Prefix(a.Unmap().BitLen())
	}
	if err != nil {
		r.Unreadable = true
		r.warn(field, "invalid IP address or range %.80q", text)
		return to
	}
	return append(to, p.Masked())
}

// checkEndpoint records the transport security that Istio would use for an endpoint of a ServiceEntry.
func (r *entryReader) checkEndpoint(e entryEndpoint) {
	const field = "spec.endpoints"
	tunnel := e.Labels[tunnelLabel] == "http"
	r.Tunnel = r.Tunnel || tunnel
	if tunnel || e.Labels["security.istio.io/tlsMode"] == "istio" {
		r.warn(field, "proxies are not sent this endpoint, and use no mTLS for it; use a WorkloadEntry")
	}
	if _, err := netip.ParseAddr(e.Address); tunnel && err == nil {
		r.Addresses = r.add(r.Addresses, field, e.Address)
	}
}

// parseServiceEntry is the Parse function of ServiceEntries. It never returns errors; problems become warnings.
func parseServiceEntry(o *Object, data []byte) (any, []policy.Problem) {
	var in struct {
		Spec struct {
			Hosts     []string        `json:"hosts"`
			Addresses []string        `json:"addresses"`
			ExportTo  []string        `json:"exportTo"`
			Endpoints []entryEndpoint `json:"endpoints"`
			Selector  any             `json:"workloadSelector"`
		} `json:"spec"`
		Status struct {
			Addresses []struct {
				Value string `json:"value"`
				Host  string `json:"host"`
			} `json:"addresses"`
		} `json:"status"`
	}
	r := &entryReader{Entry: Entry{Labels: o.Labels, Allocated: map[string][]netip.Prefix{}}, object: o}
	r.decode(data, &in)
	r.Hosts = in.Spec.Hosts
	if len(r.Hosts) > maxEntryItems {
		r.Hosts = append([]string(nil), r.Hosts[:maxEntryItems]...)
		r.Unreadable = true
		r.warn("spec.hosts", "has more than %d hosts", maxEntryItems)
	}
	for _, text := range in.Spec.Addresses {
		r.Addresses = r.add(r.Addresses, "spec.addresses", text)
	}
	r.Selected = parseSelected(r, data) // reads r.Addresses, so it precedes checkEndpoint, which adds to them
	for _, a := range in.Status.Addresses {
		r.Allocated[a.Host] = r.add(r.Allocated[a.Host], "status.addresses", a.Value)
	}
	for _, e := range in.Spec.Endpoints {
		r.checkEndpoint(e)
	}
	isElsewhere := func(to string) bool { return to != "." && to != o.Namespace }
	r.Private = len(in.Spec.ExportTo) > 0 && !slices.ContainsFunc(in.Spec.ExportTo, isElsewhere)
	if in.Spec.Selector == nil {
		r.readOutside(data)
	} else {
		r.checkSelecting(data)
	}
	return &r.Entry, nil
}

// readOutside sets Outside, Declared and Incomplete for a ServiceEntry without a workloadSelector.
func (r *entryReader) readOutside(data []byte) {
	r.Outside = parseOutside(r, data) // also sets r.hasUDP and r.omitted
	r.Declared = declaredPorts(data)
	opensLess := r.omitted || r.Outside == nil
	onlyUDP := r.hasUDP && len(r.Declared) == 0 // proxies do not capture UDP, so nothing is missing
	r.Incomplete = opensLess && !onlyUDP
}

// declaredPorts returns the value of Entry.Declared: the ports that have a number and are not UDP.
func declaredPorts(data []byte) (all []ServicePort) {
	var in struct{ Spec struct{ Ports []entryPort } }
	_ = stdjson.Unmarshal(data, &in) // parseOutside warns of what cannot be read
	for _, p := range in.Spec.Ports[:min(len(in.Spec.Ports), maxEntryItems)] {
		if p.Number != 0 && !strings.EqualFold(p.Protocol, "UDP") {
			all = append(all, ServicePort{Number: p.Number, Protocol: protocolOf(cmp.Or(p.Protocol, p.Name), p.Number)})
		}
	}
	return all
}
