package registry

import (
	"maps"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/quota"
)

// This file sits between the watch of a kind and the registry. It sends each object through the allowance of its
// namespace, which decides whether the object fits the quota. quota.go defines the terms: closed, forgotten, stand-in,
// stale and refill.

// quotaFilter passes the objects of one kind in one cluster to the registry, within each namespace's quota.
type quotaFilter struct {
	registry *Registry
	part
	limit  quota.Cost
	excess int // see maxExcess

	mu         sync.Mutex // held while the registry is changed, to keep changes in order
	allowances map[string]*allowance
}

// allowance returns a namespace's allowance among all, and creates it if necessary.
func (g *quotaFilter) allowance(all map[string]*allowance, namespace string) *allowance {
	if all[namespace] == nil {
		all[namespace] = &allowance{
			Admission: quota.Admission[Object]{Limit: g.registry.limitIn(namespace, g.limit), ByAge: byAge, Cost: costOf},
			part:      g.part, namespace: namespace, excess: g.excess, byName: map[string]*Object{},
		}
	}
	return all[namespace]
}

// charged returns o. If o is invalid, it first adds the size of the last valid version to o's size, because the
// registry then keeps both.
func (g *quotaFilter) charged(o *Object) *Object {
	if len(o.Errors) > 0 {
		g.registry.mu.RLock()
		defer g.registry.mu.RUnlock()
		if good := g.registry.lastGood(o); good != nil {
			o.size += good.size
		}
	}
	return o
}

func (g *quotaFilter) put(o *Object) {
	g.change(o.Name, func(l *allowance) { l.put(g.charged(o), g.registry) })
}

func (g *quotaFilter) drop(name Name) {
	g.change(name, func(l *allowance) { l.drop(name.Name, g.registry) })
}

// change runs apply on the allowance of an object's namespace, for an event of the watch. It tells a running refill to
// skip that object, and deletes the allowance once that has nothing left to track.
func (g *quotaFilter) change(name Name, apply func(*allowance)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.allowance(g.allowances, name.Namespace)
	if l.refill != nil {
		l.refill.changed[name.Name] = true
	}
	apply(l)
	if len(l.All()) == 0 && !l.forgot && l.refill == nil {
		delete(g.allowances, name.Namespace)
	}
}

// listing applies the quota while a list is read, so that the list is never in memory in full. It is the sink of its
// own temporary allowances.
type listing struct {
	filter     *quotaFilter
	allowances map[string]*allowance
	// cells are the values that the watch collects for quotaFilter.replace. An older object later in the list may push an
	// object out of the quota; its cell is then changed in place.
	cells map[Name]*decoded
}

func (g *quotaFilter) listing() *listing {
	return &listing{g, map[string]*allowance{}, map[Name]*decoded{}}
}

// add allowances for a listed object, and returns its cell.
func (l *listing) add(d *decoded) *decoded {
	l.cells[d.Name] = d
	l.filter.allowance(l.allowances, d.Namespace).put(l.filter.charged(d.Object), l)
	return d
}

// Put replaces the object in a cell. It ignores the stand-in, which has no cell.
func (l *listing) Put(o *Object) {
	if d := l.cells[o.Name]; d != nil {
		d.Object = o
	}
}

// Drop empties the cell of a forgotten object, and leaves only its namespace.
func (l *listing) Drop(key Key) {
	d := l.cells[key.Name]
	d.Object = nil
	d.forgottenIn = key.Namespace
	delete(l.cells, key.Name)
}

// collection is a sink that holds the latest version of each object.
type collection map[Name]*Object

func (c collection) Put(o *Object) { c[o.Name] = o }
func (c collection) Drop(key Key)  { delete(c, key.Name) }

// replace sets all objects, from the cells of a complete listing. It builds new allowances, and adds the objects oldest
// first, so that none is admitted and then pushed out.
func (g *quotaFilter) replace(all []*decoded) {
	allowances := map[string]*allowance{}
	objects := collection{}
	var known []*Object
	for _, d := range all {
		if d.Object == nil {
			g.allowance(allowances, d.forgottenIn).forget(objects)
		} else {
			known = append(known, d.Object)
		}
	}
	slices.SortFunc(known, byAge)
	for _, o := range known {
		g.allowance(allowances, o.Namespace).put(o, objects)
	}
	for _, l := range allowances {
		l.stale = l.incomplete() // a streaming list may have deleted objects again
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.allowances = allowances
	g.registry.Replace(g.cluster, g.kind, slices.Collect(maps.Values(objects)))
}

// usage returns the percentage of its quota that the fullest namespace takes.
func (g *quotaFilter) usage() (most int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, l := range g.allowances {
		most = max(most, percentOf(&l.Admission))
	}
	return most
}

// stale returns the namespaces that need a refill.
func (g *quotaFilter) stale() (namespaces []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for namespace, l := range g.allowances {
		if l.stale {
			namespaces = append(namespaces, namespace)
		}
	}
	return namespaces
}

// refill lists a stale namespace again, to recover the objects that were closed or forgotten and now fit. The watch
// continues meanwhile, and takes precedence. A full list may replace the allowance meanwhile; the refill then no longer
// changes the registry.
func (g *quotaFilter) refill(namespace string, list func(visit func(*Object)) error) error {
	r := &refill{changed: map[string]bool{}}
	g.mu.Lock()
	l := g.allowances[namespace]
	if l != nil {
		l.refill = r
		l.stale = false
	}
	g.mu.Unlock()
	if l == nil {
		return nil
	}
	err := list(func(o *Object) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.allowances[namespace] == l && !r.changed[o.Name.Name] {
			l.put(g.charged(o), g.registry)
		}
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	l.refill = nil
	// If the whole namespace was listed and no object had to be forgotten again, the stand-in is no longer needed.
	if err == nil && g.allowances[namespace] == l && l.forgot && !r.forgot {
		l.forgot = false
		g.registry.Drop(l.standIn())
	}
	l.stale = l.stale || err != nil || l.incomplete()
	return err
}
