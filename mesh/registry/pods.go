package registry

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/namingwatch"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

// podSet holds the pods of a watched cluster. To save memory, it stores the records of the server's pod watch, and
// builds an Object only when a reader asks for one. The registry's lock guards it.
type podSet struct {
	registry *Registry
	cluster  string
	spaces   map[string]*podSpace          // by namespace
	at       multimap[hash, *podwatch.Pod] // those within their quota, by address
}

// podSpace applies the quota to one namespace. Unlike an allowance it forgets nothing, because the watch holds every record
// anyway.
type podSpace struct {
	quota.Admission[podwatch.Pod]
	excess int // how many of the pods over the quota get a Status of their own
	byName *podwatch.Names
}

// podHandler returns what feeds the registry with a cluster's pods.
func (r *Registry) podHandler(cluster string) podwatch.Handler {
	s := &podSet{registry: r, cluster: cluster, spaces: map[string]*podSpace{}}
	return podwatch.Handler{
		Put:     func(p *podwatch.Pod) { s.change(Name{p.Namespace, p.Name}, p) },
		Drop:    func(p *podwatch.Pod) { s.change(Name{p.Namespace, p.Name}, nil) },
		Replace: s.replace,
	}
}

// podUsage returns the percentage of its quota of pods that a cluster's fullest namespace takes.
func (r *Registry) podUsage(cluster string) (most int) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if s := r.pods[cluster]; s != nil {
		for _, space := range s.spaces {
			most = max(most, percentOf(&space.Admission))
		}
	}
	return most
}

func (s *podSet) key(name Name) Key { return Key{s.cluster, Pods, name} }

// object returns a record as an Object, or nil for nil.
func (s *podSet) object(p *podwatch.Pod) *Object {
	if p == nil {
		return nil
	}
	both := &struct {
		Object
		value Pod
	}{
		Object{
			Key: s.key(Name{p.Namespace, p.Name}), UID: p.UID, Created: p.Created(), Labels: p.Labels,
			Annotations: p.Annotations,
		},
		Pod{
			Account: cmp.Or(p.Account, "default"), Node: p.Node, Addresses: p.Addresses, Ready: p.Ready,
			HostNetwork: p.HostNetwork, OwnerKind: p.OwnerKind, OwnerName: p.OwnerName,
			Capture: captureOf(p.Annotations),
		},
	}
	both.Value = &both.value
	return &both.Object
}

// get returns a pod that is within its quota, or nil.
func (s *podSet) get(name Name) *podwatch.Pod {
	space := s.spaces[name.Namespace]
	if space == nil {
		return nil
	}
	p := space.byName.Get(name.Name)
	if p != nil && !space.Admits(p) {
		return nil
	}
	return p
}

// all returns the pods that are within their quota, namespace by namespace.
func (s *podSet) all() []*podwatch.Pod {
	n := 0
	for _, space := range s.spaces {
		n += len(space.Admitted())
	}
	all := make([]*podwatch.Pod, 0, n)
	for _, space := range s.spaces {
		all = append(all, space.Admitted()...)
	}
	return all
}

// podsOf returns a cluster's pods. Pods from files are returned as objects. Those of a watched cluster are returned as
// records, which s.object converts.
func (r *Registry) podsOf(cluster string) (objects []*Object, s *podSet, records []*podwatch.Pod) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if s = r.pods[cluster]; s != nil {
		records = s.all()
	}
	return slices.Collect(maps.Values(r.objects[part{cluster, Pods}])), s, records
}

// AllPods iterates over the pods of all clusters, in no order. Unlike List, it does not hold an Object for each.
func (r *Registry) AllPods() iter.Seq[*Object] {
	return func(yield func(*Object) bool) {
		for _, cluster := range r.clusters {
			objects, s, records := r.podsOf(cluster)
			for _, o := range objects {
				if !yield(o) {
					return
				}
			}
			for _, p := range records {
				if !yield(s.object(p)) {
					return
				}
			}
		}
	}
}

// PodsIn returns the pods of a namespace in a cluster, in no order.
func (r *Registry) PodsIn(cluster, namespace string) (all []*Object) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for name, o := range r.objects[part{cluster, Pods}] {
		if name.Namespace == namespace {
			all = append(all, o)
		}
	}
	if s := r.pods[cluster]; s != nil && s.spaces[namespace] != nil {
		for _, p := range s.spaces[namespace].Admitted() {
			all = append(all, s.object(p))
		}
	}
	return all
}

// Replicas counts pods that have equal labels, annotations, account and owner.
type Replicas struct {
	namespace string
	n         int
	first     [dataplane.MaxExamples]string // the alphabetically first names, sorted
}

// Alone returns the Replicas of a single object.
func Alone(o *Object) Replicas {
	r := Replicas{namespace: o.Namespace}
	r.add(o.Name.Name)
	return r
}

// add counts a pod, and keeps its name if that is among the alphabetically first.
func (r *Replicas) add(name string) {
	named := min(r.n, len(r.first))
	if i, _ := slices.BinarySearch(r.first[:named], name); i < len(r.first) {
		copy(r.first[i+1:], r.first[i:])
		r.first[i] = name
	}
	r.n++
}

// Group returns the number of pods, with the first names as examples.
func (r *Replicas) Group() dataplane.Group {
	g := dataplane.Group{Workloads: r.n}
	for _, name := range r.first[:min(r.n, len(r.first))] {
		g.Examples = append(g.Examples, Name{r.namespace, name}.String())
	}
	return g
}

// AllReplicas iterates over the pods that have an address, in no order. One pod stands for its replicas.
func (r *Registry) AllReplicas() iter.Seq2[*Object, Replicas] {
	return func(yield func(*Object, Replicas) bool) {
		for _, cluster := range r.clusters {
			objects, s, records := r.podsOf(cluster)
			for _, o := range objects {
				if len(addressesOf(o)) > 0 && !yield(o, Alone(o)) {
					return
				}
			}
			for p, replicas := range replicasOf(records) {
				if !yield(s.object(p), replicas) {
					return
				}
			}
		}
	}
}

// replicasOf groups the pods that have an address by their template, and yields the first pod of each group with the
// group's Replicas. The pods of a namespace must be adjacent, as in podSet.all, so that only one namespace's groups are
// in memory at a time.
func replicasOf(pods []*podwatch.Pod) iter.Seq2[*podwatch.Pod, Replicas] {
	return func(yield func(*podwatch.Pod, Replicas) bool) {
		var first []*podwatch.Pod
		var groups []Replicas
		index := map[*podwatch.Template]int{}
		for n, p := range pods {
			if len(p.Addresses) > 0 {
				i, known := index[p.Template]
				if !known {
					i = len(first)
					index[p.Template] = len(first)
					first = append(first, p)
					groups = append(groups, Replicas{namespace: p.Namespace})
				}
				groups[i].add(p.Name)
			}
			if n+1 < len(pods) && pods[n+1].Namespace == p.Namespace {
				continue
			}
			// p was the last pod of its namespace, so the groups are complete.
			for i, p := range first {
				delete(index, p.Template)
				if !yield(p, groups[i]) {
					return
				}
			}
			first = first[:0]
			groups = groups[:0]
		}
	}
}

// change stores a pod, or removes it if p is nil. It tells secure naming about every pod that this moves into or out of
// the quota.
func (s *podSet) change(name Name, p *podwatch.Pod) {
	r := s.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	affected := s.set(name, p)
	to := r.namingOf(s.cluster, Pods)
	if to == nil {
		return
	}
	for _, one := range affected {
		if current := s.get(Name{one.Namespace, one.Name}); current != nil {
			to.Put(namingwatch.PodsOf(current)[0])
		} else {
			to.Drop(naming.Key{Kind: naming.KindPod, Namespace: one.Namespace, Name: one.Name})
		}
	}
}

// replace sets all pods from a full list, and marks the cluster's pods as listed.
func (s *podSet) replace(all []*podwatch.Pod) {
	slices.SortFunc(all, podwatch.CompareAge) // so that none is admitted and then pushed out
	listed := map[string]map[string]bool{}
	r := s.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pods[s.cluster] != nil { // not the first list: remove the pods that have gone
		for _, p := range all {
			listed[p.Namespace] = collect.Put(listed[p.Namespace], p.Name, true)
		}
		for namespace, space := range s.spaces {
			for _, p := range slices.Backward(slices.Clone(space.All())) {
				if !listed[namespace][p.Name] {
					s.set(Name{namespace, p.Name}, nil)
				}
			}
		}
		maps.DeleteFunc(r.invalid, func(k Key, _ *Object) bool { return k.Cluster == s.cluster && k.Kind == Pods })
	}
	r.pods[s.cluster] = s
	r.markListed(part{s.cluster, Pods})
	for _, p := range all {
		s.set(Name{p.Namespace, p.Name}, p)
	}
	if to := r.namingOf(s.cluster, Pods); to != nil {
		to.Replace(naming.KindPod, namingwatch.PodsOf(s.all()...))
	}
}

// set stores or, with nil, removes a pod. It returns the records that came into effect or went out of it.
func (s *podSet) set(name Name, p *podwatch.Pod) (affected []*podwatch.Pod) {
	if p != nil && p.MetadataSize > maxMetadata { // its last valid version stays in effect
		s.registry.invalid[s.key(name)] = &Object{UID: p.UID, Errors: []policy.Problem{tooMuchMetadata(p.MetadataSize)}}
		return nil
	}
	delete(s.registry.invalid, s.key(name))
	space := s.spaces[name.Namespace]
	if space == nil {
		limit := s.registry.limitIn(name.Namespace, limitOf(Pods))
		space = &podSpace{
			Admission: quota.Admission[podwatch.Pod]{Limit: limit, ByAge: podwatch.CompareAge, Cost: podCost},
			excess:    maxExcess, byName: podwatch.NewNames(),
		}
		s.spaces[name.Namespace] = space
	}
	old := space.byName.Get(name.Name)
	if p != nil {
		space.byName.Put(p)
	} else {
		space.byName.Delete(name.Name)
	}
	space.Replace(old, p, func(p *podwatch.Pod, admitted bool) {
		affected = append(affected, p)
		for _, a := range p.Addresses {
			if admitted {
				s.at.add(hashOf(a), p)
			} else {
				s.at.remove(hashOf(a), p)
			}
		}
		key := s.key(Name{p.Namespace, p.Name})
		s.registry.announce(key, s.registry.servicesOf(key), p.Addresses)
	})
	if len(space.All()) == 0 {
		delete(s.spaces, name.Namespace)
	}
	return affected
}

func podCost(p *podwatch.Pod) quota.Cost {
	text := len(p.Name) + len(p.Account) + len(p.Node) + len(p.OwnerKind) + len(p.OwnerName)
	return quota.Cost{Count: 1, Bytes: objectOverhead + p.MetadataSize + text}
}

// overQuota describes the oldest pods that do not fit, and counts the rest.
func (s *podSet) overQuota() (all []Status) {
	for namespace, space := range s.spaces {
		over := space.Refused()
		for _, p := range over[:min(len(over), space.excess)] {
			all = append(all, Status{
				Key: s.key(Name{namespace, p.Name}), UID: p.UID,
				Errors: []policy.Problem{exceeded(namespace, Pods, space.Limit)},
			})
		}
		if n := len(over) - space.excess; n > 0 {
			all = append(all, Status{Key: s.key(Name{namespace, standInName}), Errors: []policy.Problem{{
				Message: fmt.Sprintf("namespace %s has %s over its quota of %s",
					namespace, text.Count(n, "more pod"), describeLimit(space.Limit)),
			}}})
		}
	}
	return all
}
