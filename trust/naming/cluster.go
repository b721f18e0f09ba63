package naming

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/trust"
)

// This file stores the objects of a cluster, by namespace. A source is an object that gives a service identities: a
// Service, an EndpointSlice or a ServiceEntry. A class is the pods of a namespace that have the same service account
// and labels. Selectors match classes, and EndpointSlices refer to single pods. Every change adjusts the sources'
// counts of identities at once, so nothing is computed from scratch.

// Cluster receives the objects of one cluster.
type Cluster struct {
	engine *Engine
	name   string
	domain trust.Domain
	shared bool // its objects count for every cluster; see Config.Shared

	// Guarded by the engine's mutex.
	spaces map[string]*space
	listed map[listing][]*source // the slices of Services without a selector, by how they name a pod
	links  quota.Quota[string]   // what each namespace uses of maxLinks
	read   map[Kind]bool         // the kinds that have synced
	epoch  uint32                // incremented by Replace; objects that it did not list keep an older epoch
}

// space is a namespace of a cluster.
type space struct {
	cluster   *Cluster
	name      string
	pods      *podSet // includes pods that slices refer to but that have not been seen
	workloads *podSet // WorkloadEntries
	classes   map[classKey]*class
	byLabel   map[label][]*class   // the classes that have each label
	services  map[string]*source   // Services, by name
	slices    map[string]*source   // EndpointSlices, by name
	entries   map[string]*source   // ServiceEntries, by name
	selectors map[label][]*source  // the sources with a selector, each under one of its labels
	backends  map[string][]*source // EndpointSlices by service
	problems  map[string]string    // of WorkloadEntries, by name
	starved   map[*source]bool     // the sources that were refused identities because of a limit
}

// pod is a pod or WorkloadEntry.
type pod struct {
	name  string
	uid   UID
	class *class // nil if the pod has not been seen or has terminated
	uses  []use  // the EndpointSlices that refer to it
	epoch uint32 // the cluster's epoch when it was last put

	hostNetwork bool
	addresses   [2]address // one of each IP family, or zero
}

// podSet holds pods by their name.
type podSet = collect.Keyed[string, pod]

func newPodSet() *podSet { return collect.NewKeyed(func(p *pod) string { return p.name }) }

// use is an EndpointSlice's reference to a pod.
type use struct {
	slice *source
	uid   UID
}

// class groups the pods that have the same service account and labels, so that selectors are matched against a few
// classes instead of thousands of pods.
type class struct {
	key     classKey
	space   *space
	id      trust.ID // zero for a WorkloadEntry without a service account
	labels  []label
	n       int       // the number of pods
	sources []*source // sources whose selectors match
}

type classKey struct {
	account string
	labels  Labels
}

// Put adds or updates an object.
func (c *Cluster) Put(o Object) { c.engine.change(func() { c.put(o) }) }

// Drop removes an object.
func (c *Cluster) Drop(k Key) { c.engine.change(func() { c.drop(k) }) }

// Replace sets all objects of a kind and removes the others. The first call marks the kind as synced.
func (c *Cluster) Replace(kind Kind, all []Object) {
	c.engine.change(func() {
		c.epoch++
		for _, o := range all {
			if o.Key().Kind == kind {
				c.put(o)
			}
		}
		for _, k := range c.older(kind) {
			c.drop(k)
		}
		if !c.read[kind] {
			c.read[kind] = true
			c.engine.unread--
		}
	})
}

// Unread returns the kinds that have not synced yet.
func (c *Cluster) Unread() (kinds []Kind) {
	c.engine.mu.Lock()
	defer c.engine.mu.Unlock()
	return collect.Filter(Kinds, func(k Kind) bool { return !c.read[k] })
}

// older returns the objects of a kind that the last Replace did not list.
func (c *Cluster) older(kind Kind) (keys []Key) {
	for _, sp := range c.spaces {
		pods, sources := sp.of(kind)
		for p := range pods.All() {
			if p.class != nil && p.epoch != c.epoch {
				keys = append(keys, Key{kind, sp.name, p.name})
			}
		}
		for name, s := range sources {
			if s.epoch != c.epoch {
				keys = append(keys, Key{kind, sp.name, name})
			}
		}
	}
	return keys
}

// of returns where the objects of a kind are stored. One of the two results is nil.
func (sp *space) of(kind Kind) (*podSet, map[string]*source) {
	switch kind {
	case KindPod:
		return sp.pods, nil
	case KindWorkload:
		return sp.workloads, nil
	case KindService:
		return nil, sp.services
	case KindSlice:
		return nil, sp.slices
	}
	return nil, sp.entries
}

// put adds or updates an object. The caller holds the engine's mutex.
func (c *Cluster) put(o Object) {
	k := o.Key()
	sp := c.spaces[k.Namespace]
	if sp == nil {
		sp = &space{
			cluster: c, name: strings.Clone(k.Namespace), pods: newPodSet(), workloads: newPodSet(),
			classes: map[classKey]*class{}, byLabel: map[label][]*class{}, services: map[string]*source{},
			slices: map[string]*source{}, entries: map[string]*source{}, selectors: map[label][]*source{}, backends: map[string][]*source{},
		}
		c.spaces[sp.name] = sp
	}
	switch o := o.(type) {
	case *Pod:
		if o.Ended {
			c.drop(k)
			return
		}
		sp.setPod(sp.pods, o, cmp.Or(o.Account, "default"))
	case *Workload:
		sp.setWorkload(o)
	case *Service:
		sp.setService(o)
	case *Entry:
		sp.setEntry(o)
	case *Slice:
		sp.setSlice(o)
	}
	sp.tidy()
}

// drop removes an object. The caller holds the engine's mutex.
func (c *Cluster) drop(k Key) {
	sp := c.spaces[k.Namespace]
	if sp == nil {
		return
	}
	pods, sources := sp.of(k.Kind)
	if p := pods.Get(k.Name); p != nil {
		p.leave()
		if k.Kind == KindWorkload {
			delete(sp.problems, k.Name)
		}
		p.uid = 0
		// A pod that slices still refer to stays as a placeholder, without a class.
		if len(p.uses) == 0 {
			pods.Delete(k.Name)
		}
	}
	if s := sources[k.Name]; s != nil {
		sp.remove(s)
	}
	sp.tidy()
}

// tidy runs after each change. It retries the starved sources, and removes the namespace if it is empty.
func (sp *space) tidy() {
	sp.readmit()
	if sp.pods.Len()+sp.workloads.Len()+len(sp.services)+len(sp.slices)+len(sp.entries) == 0 {
		delete(sp.cluster.spaces, sp.name)
	}
}

// setPod adds or updates a pod or WorkloadEntry.
func (sp *space) setPod(in *podSet, o *Pod, account string) *pod {
	p := in.Get(o.Name)
	if p == nil {
		p = &pod{name: o.Name}
		in.Put(p)
	}
	p.epoch = sp.cluster.epoch
	key := classKey{account, o.Labels}
	addresses := [2]address{addressOf(o.Addresses[0]), addressOf(o.Addresses[1])}
	if p.class == nil || p.uid != o.UID || p.class.key != key {
		p.leave()
		p.uid = o.UID
		p.enter(sp.class(key))
	}
	if p.addresses != addresses || p.hostNetwork != o.HostNetwork {
		p.countListed(-1)
		p.addresses = addresses
		p.hostNetwork = o.HostNetwork
		p.countListed(1)
	}
	return p
}

// setWorkload adds or updates a WorkloadEntry. If it is unreadable, its last valid version stays in effect.
func (sp *space) setWorkload(o *Workload) {
	if o.Problem != "" {
		p := sp.workloads.Get(o.Name)
		if p == nil { // no valid version was ever seen, so it contributes no identity
			p = sp.setPod(sp.workloads, &Pod{Name: o.Name}, "")
		}
		sp.problems = collect.Put(sp.problems, o.Name, o.Problem)
		p.epoch = sp.cluster.epoch
		return
	}
	p := sp.setPod(sp.workloads, &Pod{Name: o.Name, Labels: o.Labels}, o.Account)
	delete(sp.problems, o.Name)
	if o.Account != "" && p.class.id.IsZero() {
		sp.problems = collect.Put(sp.problems, o.Name, "serviceAccount must be a valid service account name")
	}
}

// class returns the class of a key, creating it if necessary.
func (sp *space) class(key classKey) *class {
	c := sp.classes[key]
	if c != nil {
		return c
	}
	c = &class{key: key, space: sp, labels: key.labels.split()}
	if key.account != "" {
		c.id, _ = trust.WorkloadID(sp.cluster.domain, sp.name, key.account) // validated by the API server
	}
	sp.classes[key] = c
	for _, l := range c.labels {
		sp.byLabel[l] = append(sp.byLabel[l], c)
		for _, s := range sp.selectors[l] {
			if covers(c.labels, s.selector) {
				c.join(s)
			}
		}
	}
	return c
}

// join records that a source's selector matches the class, unless that would exceed a limit.
func (c *class) join(s *source) {
	if !s.admit(s.joinCost()) {
		return
	}
	c.sources = append(c.sources, s)
	s.classes = append(s.classes, c)
	if !c.id.IsZero() {
		s.count(c.id, 1)
	}
}

// enter adds the pod to a class.
func (p *pod) enter(c *class) {
	p.class = c
	c.n++
	for _, u := range p.uses {
		u.slice.follow(ref{p, u.uid}, 1)
	}
}

// leave removes the pod from its class, and removes the class if that was its last pod.
func (p *pod) leave() {
	c := p.class
	if c == nil {
		return
	}
	for _, u := range p.uses {
		u.slice.follow(ref{p, u.uid}, -1)
	}
	p.countListed(-1)
	p.addresses = [2]address{}
	p.class = nil
	c.n--
	if c.n > 0 {
		return
	}
	delete(c.space.classes, c.key)
	for _, l := range c.labels {
		without(c.space.byLabel, l, c)
	}
	for _, s := range c.sources {
		s.classes = slices.DeleteFunc(s.classes, func(o *class) bool { return o == c })
		s.release(s.joinCost())
		if !c.id.IsZero() {
			s.count(c.id, -1)
		}
	}
}

// remove deletes a source.
func (sp *space) remove(s *source) {
	s.forget()
	s.setListing(false)
	sp.unrefer(s)
	s.unregister()
	s.release(s.links)
	delete(sp.starved, s)
	_, sources := sp.of(s.kind)
	delete(sources, s.name)
	switch o := s.object.(type) {
	case *Service:
		sp.updateSlices(s.name)
	case *Slice:
		without(sp.backends, o.Service, s)
	}
}

// without removes an element from the named list, and removes the list once it is empty.
func without[K, T comparable](lists map[K][]T, name K, one T) {
	list := lists[name]
	if i := slices.Index(list, one); i >= 0 {
		last := len(list) - 1
		list[i] = list[last]
		clear(list[last:])
		list = list[:last]
	}
	if lists[name] = list; len(list) == 0 {
		delete(lists, name)
	}
}

// unrefer removes a slice's references to pods.
func (sp *space) unrefer(s *source) {
	for _, r := range s.refs {
		s.follow(r, -1)
		i := slices.IndexFunc(r.pod.uses, func(u use) bool { return u.slice == s && u.uid == r.uid })
		r.pod.uses = slices.Delete(r.pod.uses, i, i+1)
		if len(r.pod.uses) == 0 && r.pod.class == nil {
			sp.pods.Delete(r.pod.name)
		}
	}
	s.refs = nil
}

// refer adds a slice's references to pods.
func (sp *space) refer(s *source, pods []PodRef) {
	s.refs = make([]ref, 0, len(pods))
	for _, want := range pods {
		p := sp.pods.Get(want.Name)
		if p == nil {
			p = &pod{name: want.Name}
			sp.pods.Put(p)
		}
		r := ref{p, want.UID}
		if slices.Contains(s.refs, r) {
			continue
		}
		p.uses = append(p.uses, use{s, r.uid})
		s.refs = append(s.refs, r)
		s.follow(r, 1)
	}
}

// updateSlices enables or disables a service's slices, depending on whether the Service exists and has a selector.
func (sp *space) updateSlices(service string) {
	s := sp.services[service]
	live := s != nil && !s.object.(*Service).External
	for _, slice := range sp.backends[service] {
		slice.setLive(live)
		slice.setListing(live && s.object.(*Service).Selector == "")
	}
}
