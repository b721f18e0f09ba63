package kuma

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// dataplane is the parsed form of a Dataplane, which gives tags to the workloads of one identity.
type dataplane struct {
	meta
	Of      mesh.Selector // the workloads that it describes
	Tags    []Tags        // one set for each inbound, and one for a gateway
	Gateway bool
}

func parseDataplane(o *registry.Object, data []byte) (any, []policy.Problem) {
	// A mistyped key could hide tags from a Deny, so the objects that lead to tags have no unknown fields.
	type unused = jsontext.Value
	var spec struct {
		Networking *struct {
			Inbound []struct {
				Tags           Tags   `json:"tags"`
				Address        unused `json:"address"`
				Health         unused `json:"health"`
				Name           unused `json:"name"`
				Port           unused `json:"port"`
				Protocol       unused `json:"protocol"`
				ServiceAddress unused `json:"serviceAddress"`
				ServicePort    unused `json:"servicePort"`
				ServiceProbe   unused `json:"serviceProbe"`
				State          unused `json:"state"`
			} `json:"inbound"`
			Gateway *struct {
				Tags Tags   `json:"tags"`
				Type unused `json:"type"`
			} `json:"gateway"`
			Transparent struct {
				Services unused `json:"reachableServices,case:ignore"`
				Backends unused `json:"reachableBackends,case:ignore"`
				Rest     unused `json:",embed"`
			} `json:"transparentProxying,case:ignore"`
			Address    unused `json:"address"`
			Admin      unused `json:"admin"`
			Advertised unused `json:"advertisedAddress"`
			Listeners  unused `json:"listeners"`
			Outbound   unused `json:"outbound"`
		} `json:"networking"`
		Metrics unused `json:"metrics"`
		Probes  unused `json:"probes"`
	}
	p := decode(o, data, true, &spec)
	n := spec.Networking
	if p.problems == nil && n == nil {
		p.fail("networking", "is required")
	}
	if p.problems != nil {
		return p.result(nil)
	}
	out := &dataplane{meta: p.meta, Gateway: n.Gateway != nil, Of: p.identity(o)}
	for i, in := range n.Inbound {
		if len(in.Tags) > 0 {
			p.tags(fmt.Sprintf("networking.inbound[%d].tags", i), in.Tags)
			out.Tags = append(out.Tags, in.Tags)
		}
	}
	if n.Gateway != nil {
		p.tags("networking.gateway.tags", n.Gateway.Tags)
		out.Tags = append(out.Tags, n.Gateway.Tags)
	}
	if n.Transparent.Services != nil || n.Transparent.Backends != nil {
		p.warn("networking.transparentProxying", "reachableServices and reachableBackends have no effect: permissions "+
			"decide what a client reaches")
	}
	return p.result(out)
}

// identity returns the workloads that a Dataplane describes.
func (p *parser) identity(o *registry.Object) mesh.Selector {
	return mesh.Selector{
		Namespace: cmp.Or(p.labels[namespaceTag], o.Namespace),
		ServiceAccount: cmp.Or(o.Annotations[accountTag], p.labels[accountTag], o.Annotations[workloadTag],
			p.labels[workloadTag], o.Name.Name),
	}
}

// closeDataplane returns a Dataplane that every Deny matches, because its tags are unknown.
func closeDataplane(o *registry.Object, data []byte) any {
	p, _ := closing(o, data, true)
	return &dataplane{meta: p.meta, Of: p.identity(o)}
}

// clients returns the Dataplane's workloads, once for each set of its tags that a source matches. For a Deny, each tag
// may come from another set, because Kuma checks them against a certificate that has them all.
func (d *dataplane) clients(source Tags, denies bool) (all []mesh.Selector) {
	sets := d.Tags
	if denies && d.Closed {
		return []mesh.Selector{d.Of}
	} else if denies && len(sets) > 1 {
		merged := Tags{}
		for key, want := range source {
			for _, set := range sets {
				if got, ok := set[key]; ok && merged[key] != want {
					merged[key] = got
				}
			}
		}
		sets = append(slices.Clip(sets), merged)
	}
	for _, tags := range sets {
		if s, ok := (inbound{of: d.Of, tags: tags}).clients(source, denies); ok {
			all = append(all, s)
		}
	}
	return all
}
