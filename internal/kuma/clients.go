package kuma

import (
	"cmp"
	"encoding/json/v2"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/registry"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// Tags with a meaning.
const (
	serviceTag   = "kuma.io/service"
	protocolTag  = "kuma.io/protocol"
	zoneTag      = "kuma.io/zone"
	meshTag      = "kuma.io/mesh"
	workloadTag  = "kuma.io/workload"
	namespaceTag = "k8s.kuma.io/namespace"
	accountTag   = "k8s.kuma.io/service-account"
)

// inbound is one set of tags that some clients have. A source must match one set as a whole.
type inbound struct {
	of   mesh.Selector
	tags Tags
	// labels adds the client's labels to the tags.
	labels bool
}

// dataplane is the Value of a Dataplane.
type dataplane struct {
	meta
	Of      mesh.Selector
	Tags    []Tags
	Gateway bool
}

func parseDataplane(o *registry.Object, data []byte) (any, []policy.Problem) {
	type tagged struct {
		Tags Tags           `json:"tags"`
		Rest map[string]any `json:",embed"`
	}
	var spec struct {
		Networking struct {
			Inbound []tagged       `json:"inbound"`
			Gateway *tagged        `json:"gateway"`
			Rest    map[string]any `json:",embed"`
		} `json:"networking"`
		Rest map[string]any `json:",embed"`
	}
	p := decode(o, data, true, &spec)
	if p.problems != nil {
		return p.result(nil)
	}
	out := &dataplane{meta: p.meta, Gateway: spec.Networking.Gateway != nil, Of: mesh.Selector{
		Namespace:      cmp.Or(p.Labels[namespaceTag], o.Namespace),
		ServiceAccount: cmp.Or(p.Labels[accountTag], p.Labels[workloadTag], o.Name.Name),
	}}
	for i, in := range spec.Networking.Inbound {
		p.tags(fmt.Sprintf("networking.inbound[%d].tags", i), in.Tags, false)
		out.Tags = append(out.Tags, in.Tags)
	}
	if g := spec.Networking.Gateway; g != nil {
		p.tags("networking.gateway.tags", g.Tags, false)
		out.Tags = append(out.Tags, g.Tags)
	}
	if out.Tags == nil {
		p.fail("networking", "must have an inbound or a gateway")
	}
	return p.result(out)
}

// Selectors is the kind Service again, for what gives its pods their tags. It is separate from registry.Services so
// that a Service with an invalid address or annotation keeps its tags, and a Deny on them still matches.
var Selectors = &registry.Kind{Kind: "Service", Resource: "services", Versions: []string{"v1"}, Parse: parseSelector}

// selecting is the Value of Selectors.
type selecting struct {
	Selector map[string]string `json:"selector"`
	Ports    []struct {
		Port int `json:"port"`
	} `json:"ports"`
}

func parseSelector(_ *registry.Object, data []byte) (any, []policy.Problem) {
	var in struct {
		Spec selecting `json:"spec"`
	}
	if err := json.Unmarshal(data, &in); err != nil {
		return nil, []policy.Problem{{Message: fmt.Sprintf("%.300s", yamldoc.DecodingError(err))}}
	}
	return &in.Spec, nil
}

// inbounds returns the tags of the pods that a Service selects, one set for each port.
func (s *selecting) inbounds(o *registry.Object) (all []inbound) {
	if len(s.Selector) == 0 {
		return nil
	}
	of := mesh.Selector{Namespace: o.Namespace, Labels: s.Selector}
	if o.Cluster != registry.Files {
		of.Cluster = o.Cluster
	}
	for _, p := range s.Ports {
		port := strconv.Itoa(p.Port)
		all = append(all, inbound{of, Tags{
			serviceTag: o.Name.Name + "_" + o.Namespace + "_svc_" + port, "k8s.kuma.io/service-name": o.Name.Name,
			"k8s.kuma.io/service-port": port,
		}, true})
	}
	return all
}

// reserved reports whether a tag is Kuma's own. No label can set it.
func reserved(key string) bool {
	domain, _, _ := strings.Cut(key, "/")
	return domain == Group || strings.HasSuffix(domain, "."+Group)
}

// clients translates a source into a selector of the clients whose tags on this inbound match it.
func (in inbound) clients(source Tags) (out mesh.Selector, ok bool) {
	out = in.of
	out.Labels = nil
	narrow := func(field *string, want string) bool {
		if want == "*" {
			return true
		}
		*field = cmp.Or(*field, want)
		return *field == want
	}
	labels := map[string]string{}
	maps.Copy(labels, in.of.Labels)
	for key, want := range source {
		got, fixed := in.tags[key]
		switch {
		case fixed:
			ok = want == "*" || want == got
		case key == namespaceTag:
			ok = narrow(&out.Namespace, want)
		case key == accountTag:
			ok = narrow(&out.ServiceAccount, want)
		case key == zoneTag:
			ok = narrow(&out.Cluster, want)
		default:
			got, fixed = labels[key]
			ok = in.labels && !reserved(key) && (!fixed || want == "*" || want == got)
			if !fixed {
				labels[key] = want
			}
		}
		if !ok {
			return out, false
		}
	}
	if len(labels) > 0 {
		out.Labels = labels
	}
	return out, true
}

// own returns the inbound that every workload has, whose service is SERVICEACCOUNT_NAMESPACE_svc, narrowed to the
// workloads that a value of that tag names.
func own(service string) inbound {
	if parts := strings.Split(service, "_"); len(parts) == 3 && parts[0] != "" && parts[1] != "" && parts[2] == "svc" {
		return inbound{mesh.Selector{Namespace: parts[1], ServiceAccount: parts[0]}, Tags{serviceTag: service}, true}
	}
	return inbound{tags: Tags{serviceTag: "*"}, labels: true}
}

// clients returns selectors of the clients that one of the sources matches.
func (m *Mesh) clients(sources ...Tags) (all []mesh.Selector) {
	for _, source := range sources {
		service := source[serviceTag]
		general, ok := own(service).clients(source)
		if ok {
			all = append(all, general)
		}
		candidates := m.inbounds[service]
		if service == "" || service == "*" {
			candidates = m.inbounds["*"]
		}
		for _, in := range candidates {
			if ok && in.labels {
				continue // the general selector covers it
			}
			if s, matches := in.clients(source); matches && (!ok || len(general.Labels) > 0 || general.Cluster != "" ||
				!general.Matches(mesh.Client{Namespace: s.Namespace, ServiceAccount: s.ServiceAccount})) {
				all = append(all, s)
			}
		}
	}
	return slices.CompactFunc(all, func(x, y mesh.Selector) bool { return reflect.DeepEqual(x, y) })
}

// peers returns the patterns of the SPIFFE IDs of the selected clients. A certificate has no labels or cluster, so a
// selector with those stands for the identities of the workloads that it selects now.
func (m *Mesh) peers(selectors []mesh.Selector) (all []string) {
	paths := map[string]bool{}
	for _, s := range selectors {
		switch {
		case len(s.Labels) > 0 || s.Cluster != "" || s.Namespace == "" && s.ServiceAccount != "":
			m.UsesWorkloads = true
			for _, w := range m.in.Workloads {
				if s.Matches(w.Client) {
					paths["/ns/"+w.Namespace+"/sa/"+w.ServiceAccount] = true
				}
			}
		case s.ServiceAccount != "":
			paths["/ns/"+s.Namespace+"/sa/"+s.ServiceAccount] = true
		case s.Namespace != "":
			paths["/ns/"+s.Namespace+"/"] = true
		default:
			paths["/"] = true
		}
	}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		for _, domain := range m.in.TrustDomains {
			all = append(all, "spiffe://"+domain+path)
		}
	}
	return all
}
