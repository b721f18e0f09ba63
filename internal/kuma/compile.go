package kuma

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/registry"
)

// Input is what a Mesh is compiled from.
type Input struct {
	Config
	// TrustDomains are the local ones, the current one first.
	TrustDomains []string
	// Objects are valid objects of Kinds and Selectors. Of two with the same kind, mesh and name, the first applies.
	Objects []*registry.Object
	// Workloads and Egress are needed only if Config names an egress.
	Workloads []Workload
	Egress    *mesh.Egress
}

// Workload is a known client.
type Workload struct {
	// Name is NAMESPACE/NAME.
	Name string
	mesh.Client
}

// Warning is about a valid object that may not do what its author expects.
type Warning struct {
	Object  *registry.Object
	Message string
}

// Mesh is the compiled form of a Kuma mesh.
type Mesh struct {
	// Destinations has one for each value of kuma.io/service, and one for each host.
	Destinations []*mesh.Destination
	Warnings     []Warning
	// UsesWorkloads reports whether the destinations depend on Input.Workloads.
	UsesWorkloads bool
	// Unknown lists the values of kuma.io/service in effective sources that no Dataplane or Service gives.
	Unknown []string

	in              Input
	objects         map[any]*registry.Object // by Value
	services        []*externalService
	permissions     []*permission
	meshPermissions []*meshPermission
	dataplanes      []*dataplane
	inbounds        map[string][]inbound // by service, and all under *
	rules           map[any]mesh.AccessRule
	// matched has the permissions that match an external service: nil for one that decides, else what overrides it.
	matched map[any][]string
}

// Compile decides the permissions of every external service.
func Compile(in Input) *Mesh {
	m := &Mesh{
		in: in, objects: map[any]*registry.Object{}, inbounds: map[string][]inbound{}, rules: map[any]mesh.AccessRule{},
		matched: map[any][]string{},
	}
	seen := map[string]bool{}
	for _, o := range in.Objects {
		m.add(o, seen)
	}
	slices.SortFunc(m.services, func(x, y *externalService) int { return cmp.Compare(x.Backend.Name, y.Backend.Name) })
	slices.SortFunc(m.meshPermissions, func(x, y *meshPermission) int {
		return cmp.Or(slices.Index(targetKinds, y.Target.Kind)-slices.Index(targetKinds, x.Target.Kind),
			cmp.Compare(x.Name.Name, y.Name.Name))
	})
	backends := make([]mesh.Backend, len(m.services))
	for i, s := range m.services {
		backends[i] = m.backend(s)
	}
	m.Destinations = m.destinations(backends)
	for _, p := range m.permissions {
		m.warnUnused(p)
	}
	for _, p := range m.meshPermissions {
		m.warnUnused(p)
	}
	return m
}

func (m *Mesh) warn(o *registry.Object, format string, args ...any) {
	m.Warnings = append(m.Warnings, Warning{o, fmt.Sprintf(format, args...)})
}

func (m *Mesh) add(o *registry.Object, seen map[string]bool) {
	if s, ok := o.Value.(*selecting); ok {
		m.index(s.inbounds(o)...)
		return
	}
	head, key := o.Value.(interface{ head() meta }).head(), o.Kind.Kind+" "+o.Name.Name
	if o.Kind == Dataplanes {
		key += " " + o.Namespace
	}
	switch {
	case o.Kind == Dataplanes && o.Cluster != registry.Files:
		return // whoever may create one in any namespace could take any tag
	case head.Mesh != m.in.mesh():
		m.warn(o, "is ignored: its mesh is %.80q, not %q", head.Mesh, m.in.mesh())
		return
	case o.Kind == MeshTrafficPermissions && !head.Universal && o.Namespace != m.in.namespace():
		m.warn(o, "is ignored: it is not in the namespace %s", m.in.namespace())
		return
	case seen[key]:
		m.warn(o, "is ignored: an earlier source has one with this name")
		return
	}
	seen[key], m.objects[o.Value] = true, o
	switch v := o.Value.(type) {
	case *externalService:
		m.services = append(m.services, v)
	case *permission:
		m.permissions = append(m.permissions, v)
	case *meshPermission:
		m.meshPermissions = append(m.meshPermissions, v)
	case *dataplane:
		m.dataplanes = append(m.dataplanes, v)
		for _, tags := range v.Tags {
			m.index(inbound{of: v.Of, tags: tags})
		}
	}
}

func (m *Mesh) index(all ...inbound) {
	for _, in := range all {
		for _, key := range []string{"*", in.tags[serviceTag]} {
			m.inbounds[key] = append(m.inbounds[key], in)
		}
	}
}

// backend returns an external service with its access rules.
func (m *Mesh) backend(s *externalService) mesh.Backend {
	b := s.Backend
	best, matching := choose(m.permissions, s.Tags)
	var applying []*meshPermission
	var names []string
	for _, p := range m.meshPermissions {
		if m.targets(p.Target, s) {
			applying, names, m.matched[p] = append(applying, p), append(names, p.String()), nil
		}
	}
	switch {
	case applying != nil:
		b.By, b.Access = strings.Join(names, ", "), m.merge(applying, s)
	case best != nil:
		b.By, b.CloseDenied, m.matched[best] = best.String(), true, nil
		b.Access = []mesh.AccessRule{m.rule(best, b.By, allow, best.Sources...)}
	case len(m.permissions) == 0:
		// As in Kuma, gateways are filtered only in a mesh that uses TrafficPermissions.
		r := mesh.AccessRule{By: "the default for gateways"}
		for _, d := range m.dataplanes {
			if d.Gateway {
				r.Clients = append(r.Clients, d.Of)
			}
		}
		if r.Peers = m.peers(r.Clients); r.Clients != nil {
			b.By, b.Access = r.By, []mesh.AccessRule{r}
		}
	}
	for _, p := range matching {
		if _, known := m.matched[p]; !known {
			m.matched[p] = []string{b.By, b.Name}
		}
	}
	return b
}

// targets reports whether a MeshTrafficPermission applies to an external service. One for Dataplanes does if it selects
// the egress.
func (m *Mesh) targets(t targetRef, s *externalService) bool {
	if t.Kind != "Dataplane" {
		return t.selector().match(s.Tags).tags > 0
	}
	e := m.in.Egress
	if e == nil || cmp.Or(t.Name, e.ServiceAccount) != e.ServiceAccount ||
		cmp.Or(t.Namespace, e.Namespace) != e.Namespace {
		return false
	}
	m.UsesWorkloads = m.UsesWorkloads || len(t.Labels) > 0
	egress := mesh.Selector{Namespace: e.Namespace, ServiceAccount: e.ServiceAccount, Labels: t.Labels}
	return len(t.Labels) == 0 || slices.ContainsFunc(m.in.Workloads,
		func(w Workload) bool { return egress.Matches(w.Client) })
}

// merge orders the entries of MeshTrafficPermissions. Among `rules`, a denial wins. Among `from`, the last entry of the
// most specific policy wins.
func (m *Mesh) merge(all []*meshPermission, s *externalService) (rules []mesh.AccessRule) {
	names := []string{"", s.Backend.SNI(), meshHost(s.Tags[serviceTag])}
	for _, action := range actions {
		for _, p := range all {
			r := mesh.AccessRule{By: p.String(), Deny: action == deny, Shadow: action == shadow}
			for _, one := range p.Matches {
				if one.Action == action && slices.Contains(names, one.SNI) {
					r.IDs = append(r.IDs, one.ids(m.in.TrustDomains)...)
				}
			}
			if r.IDs != nil {
				rules = append(rules, r)
			}
		}
	}
	for _, p := range all {
		for i, f := range slices.Backward(p.From) {
			rules = append(rules, m.rule(&p.From[i], p.String(), f.Action, f.Source))
		}
	}
	return rules
}

// rule returns the rule for some sources. It is computed once for each key.
func (m *Mesh) rule(key any, by, action string, sources ...Tags) mesh.AccessRule {
	r, known := m.rules[key]
	if !known {
		r = mesh.AccessRule{By: by, Deny: action == deny, Shadow: action == shadow, Clients: m.clients(sources...)}
		if m.in.Egress != nil {
			r.Peers = m.peers(r.Clients)
		}
		m.rules[key] = r
		for _, source := range sources {
			name := cmp.Or(source[serviceTag], "*")
			if own(name).tags[serviceTag] != name && m.inbounds[name] == nil && !slices.Contains(m.Unknown, name) {
				m.Unknown = append(m.Unknown, name)
			}
		}
	}
	return r
}

func (m *Mesh) warnUnused(p any) {
	switch lost, matched := m.matched[p]; {
	case !matched:
		m.warn(m.objects[p], "has no effect: it matches no external service, and services in the mesh are not affected")
	case lost != nil:
		m.warn(m.objects[p], "has no effect: %s decides for ExternalService %s, and permissions are not combined",
			lost[0], lost[1])
	}
}
