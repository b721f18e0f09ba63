package kuma

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Input is what a Mesh is compiled from.
type Input struct {
	Config
	// TrustDomains are the local ones, the current one first.
	TrustDomains []string
	// Objects are valid or closed objects of Kinds and Selectors. Of two with the same kind, mesh and name, the first
	// applies, and the second can only take access away.
	Objects   []*registry.Object
	Workloads []Workload
	// Zones are the names of the server's clusters.
	Zones []string
	// Egress is needed only if Config names one.
	Egress *mesh.Egress
	// Cluster, if set, is the one whose proxies the Mesh is for. Other clusters' objects then only restrict its clients
	// and add the external services that it lacks. With Isolated they do neither.
	Cluster  string
	Isolated bool
}

// Workload is a known client.
type Workload struct {
	// Name is NAMESPACE/NAME.
	Name string
	mesh.Client
	// Aliases are the names of its pod and of that pod's controller.
	Aliases []string
	// Unlabeled marks a pod that does not declare a proxy. It may still have one, so it counts for a Deny.
	Unlabeled bool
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
	// Unknown lists the values of kuma.io/service in effective sources that no known client has.
	Unknown []string
	// Conflicts describes other clusters' objects that disagree with those of Input.Cluster, and Inherited the others
	// that apply to its clients.
	Conflicts, Inherited []string

	in              Input
	objects         map[any]*registry.Object // by Value
	services        []*externalService
	decided         []mesh.Backend // of services
	permissions     []*permission
	meshPermissions []*meshPermission
	dataplanes      []*dataplane
	// byService has the Dataplanes by kuma.io/service, all under *, and the closed ones under "".
	byService  map[string][]*dataplane
	selecting  serviceIndex
	workloads  map[string][]Workload   // by namespace
	exceeded   map[string]bool         // the namespaces that exceeded a selection
	egressFits map[*meshPermission]fit // caches the results of resolveTarget
	rules      map[any]mesh.AccessRule // caches the results of rule and identities
	// matched has an entry for each permission that matches an external service. It is nil if the permission decides
	// for some service. Otherwise it holds the name of what decides instead, and that of the service.
	matched map[any][]string
}

// Compile decides the permissions of every external service.
func Compile(in Input) *Mesh {
	if in.Cluster != "" {
		return compileFor(in)
	}
	return compileAlike(in)
}

// compileAlike treats the objects of all clusters alike.
func compileAlike(in Input) *Mesh {
	m := &Mesh{
		in: in, objects: map[any]*registry.Object{}, byService: map[string][]*dataplane{},
		selecting: serviceIndex{byName: map[string][]*registry.Object{}}, workloads: map[string][]Workload{},
		exceeded: map[string]bool{}, egressFits: map[*meshPermission]fit{}, rules: map[any]mesh.AccessRule{},
		matched: map[any][]string{},
	}
	first := map[string]any{}
	for _, o := range in.Objects {
		m.add(o, first)
	}
	for _, w := range in.Workloads {
		m.workloads[w.Namespace] = append(m.workloads[w.Namespace], w)
	}
	slices.SortFunc(m.services, func(x, y *externalService) int { return cmp.Compare(x.Backend.Name, y.Backend.Name) })
	slices.SortStableFunc(m.meshPermissions, (*meshPermission).compare)
	for _, s := range m.services {
		m.decided = append(m.decided, m.backend(s))
	}
	m.Destinations = m.destinations(m.decided)
	for _, p := range m.permissions {
		m.warnUnused(p)
	}
	for _, p := range m.meshPermissions {
		m.warnUnused(p)
		m.warnUnknownSNI(p)
	}
	return m
}

func (m *Mesh) warn(o *registry.Object, format string, args ...any) {
	m.Warnings = append(m.Warnings, Warning{o, fmt.Sprintf(format, args...)})
}

// add adds an object to the Mesh, or warns that it does not apply. first has the first value of each kind and name.
func (m *Mesh) add(o *registry.Object, first map[string]any) {
	if _, ok := o.Value.(*selecting); ok {
		m.selecting.add(o)
		return
	}
	head := o.Value.(interface{ head() meta }).head()
	key := o.Kind.Kind + " " + o.Name.Name
	if o.Kind == Dataplanes {
		key += " " + o.Namespace
	}
	p, _ := o.Value.(*meshPermission)
	switch {
	case o.Kind == Dataplanes && o.Cluster != registry.Files:
		return // whoever may create one in any namespace could take any tag
	case p != nil && !head.Universal && o.Namespace != m.in.SystemNamespace():
		m.warn(o, "is ignored: it is not in the namespace %s", m.in.SystemNamespace())
		return
	case head.Mesh != m.in.mesh() && head.Mesh != anyMesh:
		m.warn(o, "is ignored: its mesh is %.80q, not %q", head.Mesh, m.in.mesh())
		return
	case p != nil && p.DryRun:
		return
	}
	value := o.Value
	if earlier := first[key]; earlier == nil {
		first[key] = value
	} else {
		value = restrictionsOf(value, earlier)
		if value == nil {
			m.warn(o, "is ignored: an earlier source has one with this name")
			return
		}
		m.warn(o, "allows nobody: an earlier source has a different one with this name")
	}
	if p, ok := value.(*meshPermission); ok && !m.coversZones(o, p.Zone) {
		m.warn(o, "allows nobody: its labels limit it to the zone %.80q, and clients may be in others", p.Zone)
		value = p.withoutAllows()
	}
	m.objects[value] = o
	switch v := value.(type) {
	case *externalService:
		m.services = append(m.services, v)
	case *permission:
		m.permissions = append(m.permissions, v)
	case *meshPermission:
		m.meshPermissions = append(m.meshPermissions, v)
	case *dataplane:
		m.addDataplane(v)
	}
}

// restrictionsOf returns the part of a permission that takes access away, for one that has the name of an earlier one.
// It returns nil for a mere copy, and for other kinds.
func restrictionsOf(value, earlier any) any {
	switch v := value.(type) {
	case *permission:
		if e := earlier.(*permission); !reflect.DeepEqual(v.Destinations, e.Destinations) {
			out := *v
			out.Sources = nil
			out.Created = e.Created // it loses a tie with the earlier one
			return &out
		}
	case *meshPermission:
		e := earlier.(*meshPermission)
		same := reflect.DeepEqual([]any{v.Target, v.Matches, v.From}, []any{e.Target, e.Matches, e.From})
		if v.DeniesAll || !same {
			return v.withoutAllows()
		}
	}
	return nil
}

func (m *meshPermission) withoutAllows() *meshPermission {
	out := *m
	out.NoAllows = true
	return &out
}

// coversZones reports whether all clients are in the zone to which a policy is limited. Kuma calls a sole zone default.
func (m *Mesh) coversZones(o *registry.Object, zone string) bool {
	if zone == "" {
		return true
	}
	ownZone := o.Cluster != registry.Files || zone == "default" || slices.Contains(m.in.Zones, zone)
	return len(m.in.Zones) <= 1 && ownZone
}

// addDataplane adds a Dataplane, and indexes it in byService.
func (m *Mesh) addDataplane(d *dataplane) {
	m.dataplanes = append(m.dataplanes, d)
	keys := map[string]bool{"*": !d.Closed, "": d.Closed}
	for _, tags := range d.Tags {
		keys[tags[serviceTag]] = true
	}
	for key, has := range keys {
		if has {
			m.byService[key] = append(m.byService[key], d)
		}
	}
}

// forGateways names the default that applies while the mesh has no TrafficPermission: only gateways are allowed.
const forGateways = "the default for gateways"

// backend returns an external service with its access rules. If any MeshTrafficPermission applies, those decide.
// Otherwise the best TrafficPermission does.
func (m *Mesh) backend(s *externalService) mesh.Backend {
	b := s.Backend
	best, matching := choose(m.permissions, s.Tags)
	var applying []*meshPermission
	var names []string
	for _, p := range m.meshPermissions {
		if m.resolveTarget(p, s) != no {
			applying = append(applying, p)
			names = append(names, p.String())
			m.matched[p] = nil
		}
	}
	switch {
	case applying != nil:
		b.By = strings.Join(names, ", ")
		b.Access = m.merge(applying, s)
	case best != nil:
		b.By = best.String()
		b.CloseDenied = true
		m.matched[best] = nil
		b.Access = []mesh.AccessRule{m.rule(best, b.By, allow, best.Sources...)}
	case len(m.permissions) == 0:
		// As in Kuma, gateways are filtered only in a mesh that uses TrafficPermissions.
		r := mesh.AccessRule{By: forGateways}
		for _, d := range m.dataplanes {
			if d.Gateway {
				r.Clients = append(r.Clients, d.Of)
			}
		}
		r.Peers = m.peers(r.Clients, false)
		if r.Clients != nil {
			b.By = r.By
			b.Access = []mesh.AccessRule{r}
		}
	}
	for _, p := range matching {
		if _, known := m.matched[p]; !known {
			m.matched[p] = []string{b.By, b.Name}
		}
	}
	return b
}

// warnUnused warns about a permission that decides for no external service.
func (m *Mesh) warnUnused(p any) {
	switch lost, matched := m.matched[p]; {
	case !matched:
		m.warn(m.objects[p], "has no effect: it matches no external service, and services in the mesh are not affected")
	case lost != nil:
		m.warn(m.objects[p], "has no effect: %s decides for ExternalService %s, and permissions are not combined",
			lost[0], lost[1])
	}
}

// warnUnknownSNI warns about a denial for a server name that no external service has here, such as one of Kuma's.
func (m *Mesh) warnUnknownSNI(p *meshPermission) {
	if _, applies := m.matched[p]; !applies {
		return
	}
	for _, one := range p.Matches {
		if one.Action == deny && !slices.ContainsFunc(m.services, one.names) {
			m.warn(m.objects[p], "denies the server name %s, which no external service has", one.SNI)
			return
		}
	}
}
