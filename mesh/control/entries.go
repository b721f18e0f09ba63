package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
)

// maxSelections limits the work for a namespace's WorkloadEntries. Each host of a selecting object counts once for each
// entry that has the selector's rarest label, and at least once.
const maxSelections = 200_000

// entryIndex matches WorkloadEntries with the Services and ServiceEntries that select them, and with machines. As in
// secure naming, a selector applies only in its own namespace and cluster.
type entryIndex struct {
	objects map[string]map[registry.Key]*registry.Object // entries and selectors by namespace; owned by update

	changed *notify.Signal         // shared by the indexes of all clusters
	mu      sync.RWMutex           // guards spaces
	spaces  map[string]*entrySpace // by namespace; nil until the sources are synced
}

// entrySpace is the index of one namespace's entries. It is immutable.
type entrySpace struct {
	selections map[string][]selection           // by the name of a Service, or a host
	machines   map[[2]string][]*registry.Object // WorkloadEntries by machine and service account
	named      map[string][]*registry.Object    // WorkloadEntries by name
}

// selection is a Service or ServiceEntry with the WorkloadEntries that are its endpoints.
type selection struct {
	by       *registry.Object
	entries  []*registry.Object
	exceeded bool // the namespace is over maxSelections, so entries is empty
}

// update applies changes, and marks the services whose selections may differ.
func (x *entryIndex) update(r *registry.Registry, changes registry.Changes) {
	next := map[string]*entrySpace{} // the namespaces to index again
	for key := range changes.Objects {
		if k := key.Kind; k != registry.WorkloadEntries && k != registry.ServiceEntries && k != registry.Services {
			continue
		}
		if o := r.Get(key); o != nil && (key.Kind == registry.WorkloadEntries || o.Selector() != "") {
			x.objects = collect.Put(x.objects, key.Namespace, collect.Put(x.objects[key.Namespace], key, o))
		} else {
			collect.DeleteFrom(x.objects, key.Namespace, key)
		}
		// A Service matters only in a namespace that has entries.
		if key.Kind != registry.Services || x.space(key.Namespace) != nil {
			next[key.Namespace] = nil
		}
	}
	for namespace := range next {
		next[namespace] = newEntrySpace(x.objects[namespace])
		markReselected(namespace, x.space(namespace), next[namespace], changes.Services)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.spaces != nil && len(next) == 0 {
		return
	}
	if x.spaces == nil {
		x.spaces = map[string]*entrySpace{}
	}
	for namespace, s := range next {
		x.spaces[namespace] = s
		if s == nil {
			delete(x.spaces, namespace)
		}
	}
	x.changed.Notify()
}

// markReselected marks the services that differ between two versions of a namespace, of which either may be nil.
func markReselected(namespace string, before, after *entrySpace, dirty map[registry.Name]bool) {
	before = cmp.Or(before, new(entrySpace))
	after = cmp.Or(after, new(entrySpace))
	same := func(a, b selection) bool {
		return a.by == b.by && a.exceeded == b.exceeded && slices.Equal(a.entries, b.entries)
	}
	for _, s := range []*entrySpace{before, after} {
		for name := range s.selections {
			if !slices.EqualFunc(before.selections[name], after.selections[name], same) {
				dirty[registry.Name{Namespace: namespace, Name: name}] = true
			}
		}
	}
}

// space returns a namespace's entries, or nil.
func (x *entryIndex) space(namespace string) *entrySpace {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.spaces[namespace]
}

// newEntrySpace matches the objects of a namespace, oldest first. It returns nil if none is an entry.
func newEntrySpace(objects map[registry.Key]*registry.Object) *entrySpace {
	all := slices.SortedFunc(maps.Values(objects), func(a, b *registry.Object) int {
		return cmp.Or(a.Created.Compare(b.Created), a.Name.Compare(b.Name), cmp.Compare(a.Cluster, b.Cluster),
			cmp.Compare(a.Kind.Kind, b.Kind.Kind))
	})
	if !slices.ContainsFunc(all, func(o *registry.Object) bool { return o.Kind != registry.Services }) {
		return nil
	}
	s := &entrySpace{map[string][]selection{}, map[[2]string][]*registry.Object{}, map[string][]*registry.Object{}}
	byLabel := map[[2]string][]*registry.Object{} // by cluster and KEY=VALUE
	for _, o := range all {
		if o.Kind != registry.WorkloadEntries {
			continue
		}
		e := o.Value.(*registry.Entry)
		key := [2]string{e.Workload.Machine, e.Workload.Account}
		s.machines[key] = append(s.machines[key], o)
		s.named[o.Name.Name] = append(s.named[o.Name.Name], o)
		if e.Unreadable || !e.Workload.Endpoint.Address.IsValid() {
			continue
		}
		for k, v := range e.Labels {
			label := [2]string{o.Cluster, k + "=" + v}
			byLabel[label] = append(byLabel[label], o)
		}
	}
	work := quota.Quota[string]{Limit: quota.Cost{Count: maxSelections}}
	for _, o := range all {
		if names := servicesOf(o); len(names) > 0 {
			s.addSelector(o, names, byLabel, &work)
		}
	}
	return s
}

// servicesOf returns the names of the services that an object defines. A ServiceEntry's are its hosts, except those
// that secure naming would reject or take for a Service.
func servicesOf(o *registry.Object) (names []string) {
	e, isEntry := o.Value.(*registry.Entry)
	if !isEntry {
		return []string{o.Name.Name}
	}
	for _, host := range e.Hosts {
		if host = strings.ToLower(host); e.Selected != nil && !e.Unreadable && registry.IsEntryHost(host) {
			names = append(names, host)
		}
	}
	return collect.Distinct(names)
}

// addSelector records the WorkloadEntries that a Service or ServiceEntry selects, under each name of its services. It
// tests only the entries that have the selector's rarest label.
func (s *entrySpace) addSelector(
	o *registry.Object, names []string, byLabel map[[2]string][]*registry.Object, work *quota.Quota[string],
) {
	labels := strings.Split(string(o.Selector()), ",")
	var candidates []*registry.Object
	for i, label := range labels {
		if list := byLabel[[2]string{o.Cluster, label}]; i == 0 || len(list) < len(candidates) {
			candidates = list
		}
	}
	one := selection{by: o}
	if !work.Add(o.Namespace, quota.Cost{Count: len(names) * max(len(candidates), 1)}) {
		one.exceeded = true
		candidates = nil
		names = names[:1]
	}
	for _, candidate := range candidates {
		lacks := func(label string) bool {
			k, v, _ := strings.Cut(label, "=")
			got, ok := candidate.Value.(*registry.Entry).Labels[k]
			return !ok || got != v
		}
		if !slices.ContainsFunc(labels, lacks) {
			one.entries = append(one.entries, candidate)
		}
	}
	for _, name := range names {
		// Of a cluster's ServiceEntries for one host, the oldest applies. A Service without entries needs no selection.
		taken := slices.ContainsFunc(s.selections[name], func(x selection) bool { return x.by.Cluster == o.Cluster })
		if !taken && (len(one.entries) > 0 || one.exceeded || o.Kind == registry.ServiceEntries) {
			s.selections[name] = append(s.selections[name], one)
		}
	}
}

// instancesOf returns a service in each cluster that has it, with the WorkloadEntries that it selects.
func (x *entryIndex) instancesOf(r *registry.Registry, name registry.Name) (all []registry.Instance, found []finding) {
	all = r.Service(name)
	s := x.space(name.Namespace)
	isService := len(all) > 0
	if s == nil {
		return all, nil
	}
	for _, one := range s.selections[name.Name] {
		if e, ok := one.by.Value.(*registry.Entry); ok && !isService {
			all = append(all, registry.Instance{Object: one.by, Service: e.Selected})
		}
		i := slices.IndexFunc(all, func(i registry.Instance) bool { return i.Key == one.by.Key && !i.Closed })
		if i < 0 {
			continue
		}
		for _, o := range one.entries {
			all[i].Endpoints = append(all[i].Endpoints, registry.EndpointOf(o))
		}
		if one.exceeded {
			found = append(found, findingOf(one.by, fmt.Sprintf("the namespace has more than %d pairs of a service "+
				"and a WorkloadEntry", maxSelections), "it gets no WorkloadEntries as endpoints"))
		}
	}
	return all, found
}

// ofMachine returns the labels of a machine's workload, from the WorkloadEntries with its namespace and service
// account. If there is none, or if they are invalid or disagree, the result has a Problem instead. It is nil until the
// sources have synced. The channel is closed when the result may have changed.
func (x *entryIndex) ofMachine(machine, namespace, account string) (*meshsync.MachineEntry, <-chan struct{}) {
	changed := x.changed.Next()
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.spaces == nil {
		return nil, changed
	}
	all := cmp.Or(x.spaces[namespace], new(entrySpace)).machines[[2]string{machine, account}]
	if len(all) == 0 {
		return &meshsync.MachineEntry{Problem: fmt.Sprintf("namespace %s has no WorkloadEntry for machine %s; "+
			"create one with serviceAccount %s, and the name %[2]s or the label %[4]s=%[2]s",
			namespace, machine, account, mesh.MachineLabel)}, changed
	}
	// With only some of its labels, a workload could escape the policies that select it.
	labels := all[0].Value.(*registry.Entry).Labels
	for _, o := range all {
		switch e := o.Value.(*registry.Entry); {
		case e.Unreadable:
			problem := fmt.Sprintf("WorkloadEntry %s is invalid; see `chancery mesh status`", o.Name)
			return &meshsync.MachineEntry{Problem: problem}, changed
		case !maps.Equal(e.Labels, labels):
			problem := fmt.Sprintf("WorkloadEntries %s and %s describe the same workload with different labels; "+
				"make them equal, or delete one", all[0].Name, o.Name)
			return &meshsync.MachineEntry{Problem: problem}, changed
		}
	}
	entry := &meshsync.MachineEntry{Labels: labels}
	// The oldest decides, so that no cluster takes a machine from another by repeating its entry.
	if all[0].Cluster != registry.Files {
		entry.Cluster = all[0].Cluster
	}
	return entry, changed
}
