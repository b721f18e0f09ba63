package registry

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

// These approximate the memory that the registry and its consumers spend besides text.
const (
	objectOverhead   = 512
	entryOverhead    = 48 // of a label, an annotation, a port or a problem
	endpointOverhead = 160
)

// maxClosedPorts bounds the ports of a closed Service.
const maxClosedPorts = 100

func (o *Object) metadataSize() int { return podwatch.Size(o.Labels) + podwatch.Size(o.Annotations) }

// measure returns what an object costs in its quota. It depends only on the fields that are kept, so a change of
// managedFields or of a container's status does not move other objects out.
func (o *Object) measure(data []byte) int {
	size := objectOverhead + o.metadataSize() + len(o.Name.Name)
	for _, p := range slices.Concat(o.Errors, o.Warnings) {
		size += entryOverhead + len(p.Field) + len(p.Message)
	}
	switch v := o.Value.(type) {
	case *Pod:
		size += len(v.Account) + len(v.Node) + len(v.OwnerKind) + len(v.OwnerName)
	case *Service:
		size += len(v.TrafficDistribution) + len(v.ExternalName)
		for _, p := range v.Ports {
			size += entryOverhead + len(p.Name) + len(p.TargetName)
		}
	case *Slice:
		for name := range v.Ports {
			size += entryOverhead + len(name)
		}
		for _, e := range v.Endpoints {
			// Hints usually repeat the node and the zone, and endpoints then share all four.
			t := e.Topology()
			size += endpointOverhead + len(e.Pod) + max(len(t.Node), len(t.ForNodes)) + max(len(t.Zone), len(t.ForZones))
		}
	case nil:
		if o.named != nil {
			size += len(data)
		}
	default:
		size += len(data)
	}
	switch n := o.named.(type) {
	case *naming.Pod:
		size += len(n.Labels)
	case *naming.Service:
		size += len(n.Selector)
	case *naming.Slice:
		size += 2 * entryOverhead * len(n.Endpoints)
		for _, p := range n.Pods {
			size += entryOverhead + len(p.Namespace) + len(p.Name)
		}
	}
	return size
}

// shrunk returns a small invalid object to keep instead of o, which is too large or over its quota. The result fails
// closed for o's targets if the kind supports that. data is o's JSON, or nil if that is no longer available.
func (o *Object) shrunk(data []byte, why policy.Problem) *Object {
	s := &Object{
		Key: o.Key, UID: o.UID, Created: o.Created, Source: o.Source, size: o.size, Errors: []policy.Problem{why},
		Labels: firstEntries(podwatch.MeshEntries(o.Labels)), Annotations: firstEntries(o.Annotations),
	}
	if service, ok := o.Value.(*Service); ok {
		// Without its addresses, clients would pass its traffic through in plaintext.
		s.Closed = true
		s.Value = &Service{
			Addresses: service.Addresses, Headless: service.Headless, External: service.External,
			Ports: slices.Clone(service.Ports[:min(len(service.Ports), maxClosedPorts)]),
		}
	} else if data != nil {
		s.invalidate(data, s.Errors)
	} else if o.Closed {
		s.Closed = true
		s.Value = o.Value
	}
	return s
}

// firstEntries returns the entries that fit into maxClosedMetadata, in the order of their keys.
func firstEntries(all map[string]string) (kept map[string]string) {
	size := 0
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if n := entryOverhead + len(key) + len(all[key]); size+n <= maxClosedMetadata {
			kept = collect.Put(kept, key, all[key])
			size += n
		}
	}
	return kept
}
