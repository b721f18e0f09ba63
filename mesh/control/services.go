package control

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy/percluster"
)

// serviceDeriver derives the destinations of one cluster's Services, within the budgets of their namespaces.
type serviceDeriver struct {
	settings *Settings
	objects  *clusterObjects
	entries  *entryIndex
	naming   *namingserver.Controller
	policies *percluster.Attachers // nil if policies are not configured
	scopes   wds.Scopes            // selects the global Services

	// Only the goroutine of the passes uses these.
	addresses addressOwners
	budgets   map[string]*budget // by namespace

	usage budgetUsage
	rules atomic.Pointer[destinationrule.Index] // nil before the first pass
	found sync.Map                              // the findings of each Service: []finding by registry.Name
}

// derive adds the destinations that changes affect to an update, or all. It adds their names to changes.Services, and
// reports whether it has derived all, which a change of the DestinationRules can also require.
func (s *serviceDeriver) derive(changes registry.Changes, all bool, next update) (derivedAll bool) {
	r := s.objects.registry
	dirty := changes.Services
	s.entries.update(r, changes)
	s.addresses.markDependents(changes.Addresses, dirty)
	if oldRules := s.rules.Load(); oldRules == nil || changes.Has(destinationrule.Kind) {
		rules := s.settings.indexRules(r.List(destinationrule.Kind))
		s.rules.Store(rules)
		all = oldRules == nil || rules.Changed(oldRules, dirty) || all
	}
	if all {
		for _, o := range r.List(registry.Services) {
			dirty[o.Name] = true
		}
		for namespace := range s.entries.objects {
			markReselected(namespace, nil, s.entries.space(namespace), dirty)
		}
	}

	byNamespace := map[string][]registry.Name{}
	for name := range dirty {
		byNamespace[name.Namespace] = append(byNamespace[name.Namespace], name)
	}
	for namespace, names := range byNamespace {
		s.deriveNamespace(namespace, names, next)
	}
	s.usage.measure(s.budgets, byNamespace)
	return all
}

// deriveNamespace adds some of a namespace's destinations to an update, and those whose allowance they change.
func (s *serviceDeriver) deriveNamespace(namespace string, dirty []registry.Name, next update) {
	if s.budgets[namespace] == nil {
		s.budgets = collect.Put(s.budgets, namespace, &budget{services: map[string]*account{}})
	}
	b := s.budgets[namespace]
	inputs := map[registry.Name]*serviceInput{}
	for _, name := range dirty {
		inputs[name] = s.inputOf(name)
		b.set(name.Name, accountOf(inputs[name], s.settings, s.rules.Load()))
	}
	// The change may open or close other Services of the namespace, which are then rebuilt too.
	for _, service := range b.assign() {
		if name := (registry.Name{Namespace: namespace, Name: service}); inputs[name] == nil {
			inputs[name] = s.inputOf(name)
			fresh := accountOf(inputs[name], s.settings, s.rules.Load())
			known := b.services[service]
			if fresh == nil || fresh.cost != known.cost || fresh.tcp != known.tcp {
				delete(inputs, name) // it has changed since it was charged; the next pass rebuilds it
			}
		}
	}
	for name, in := range inputs {
		s.addresses.forget(name)
		next[name.String()] = nil
		if len(in.instances) > 0 {
			next[name.String()] = &mesh.Resource{Destination: s.destination(in, b.services[name.Name])}
		}
		if len(in.found) > 0 {
			s.found.Store(name, in.found)
		} else {
			s.found.Delete(name)
		}
	}
	if len(b.services) == 0 {
		delete(s.budgets, namespace)
	}
}

// serviceInput is what one Service's destination is built from.
type serviceInput struct {
	name       registry.Name
	instances  []registry.Instance // empty if clients dial no address of it
	identities []string
	headless   bool
	found      []finding
}

func (s *serviceDeriver) inputOf(name registry.Name) *serviceInput {
	in := &serviceInput{name: name}
	in.instances, in.found = s.entries.instancesOf(s.objects.registry, name)
	in.instances = slices.DeleteFunc(in.instances, func(i registry.Instance) bool { return i.External })
	in.headless = slices.ContainsFunc(in.instances, func(i registry.Instance) bool { return i.Headless })
	in.identities, _ = s.naming.Source()(s.objects.cluster, name.String())
	slices.Sort(in.identities)
	return in
}

// declaresTCP reports whether a Service of a namespace declares a port as TCP. Only then do the namespace's pods depend
// on its destinations, which are costly to decode.
func (s *serviceDeriver) declaresTCP(namespace string) bool {
	b := s.budgets[namespace]
	return b != nil && b.tcp > 0
}

// warn adds a warning about a Service that this pass has derived.
func (s *serviceDeriver) warn(service *registry.Object, cause, effect string) {
	stored, _ := s.found.Load(service.Name)
	earlier, _ := stored.([]finding)
	s.found.Store(service.Name, append(slices.Clip(earlier), warningOf(service, cause, effect)))
}

// encodedCost returns the bytes that a derived Service's JSON is charged for.
func (s *serviceDeriver) encodedCost(service registry.Name) int {
	return s.budgets[service.Namespace].services[service.Name].cost.encoded
}
