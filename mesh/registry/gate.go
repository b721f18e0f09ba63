package registry

import (
	"maps"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/quota"
)

// gate passes the objects of one kind in one cluster to the registry, within each namespace's quota.
type gate struct {
	registry *Registry
	part
	limit  quota.Cost
	excess int // see maxExcess

	mu      sync.Mutex // held while the registry is changed, to keep changes in order
	ledgers map[string]*ledger
}

// ledger returns a namespace's ledger among all, and creates it if necessary.
func (g *gate) ledger(all map[string]*ledger, namespace string) *ledger {
	if all[namespace] == nil {
		all[namespace] = &ledger{
			Ledger: quota.Ledger[Object]{Limit: g.registry.limitIn(namespace, g.limit), ByAge: byAge, Cost: costOf},
			part:   g.part, namespace: namespace, excess: g.excess, byName: map[string]*Object{},
		}
	}
	return all[namespace]
}

// charged adds the size of the last valid version that would stay in effect to a newly decoded object.
func (g *gate) charged(o *Object) *Object {
	if len(o.Errors) > 0 {
		g.registry.mu.RLock()
		defer g.registry.mu.RUnlock()
		if good := g.registry.lastGood(o); good != nil {
			o.size += good.size
		}
	}
	return o
}

func (g *gate) put(o *Object) { g.change(o.Name, func(l *ledger) { l.put(g.charged(o), g.registry) }) }

func (g *gate) drop(name Name) { g.change(name, func(l *ledger) { l.drop(name.Name, g.registry) }) }

func (g *gate) change(name Name, apply func(*ledger)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.ledger(g.ledgers, name.Namespace)
	if l.refill != nil {
		l.refill.changed[name.Name] = true
	}
	apply(l)
	if len(l.All()) == 0 && !l.forgot && l.refill == nil {
		delete(g.ledgers, name.Namespace)
	}
}

// listing applies the quota while a list is read, so that the list is never in memory in full.
type listing struct {
	gate    *gate
	ledgers map[string]*ledger
	cells   map[Name]*decoded // which the watch collects, and a later object may still change
}

func (g *gate) listing() *listing { return &listing{g, map[string]*ledger{}, map[Name]*decoded{}} }

func (l *listing) add(d *decoded) *decoded {
	l.cells[d.Name] = d
	l.gate.ledger(l.ledgers, d.Namespace).put(l.gate.charged(d.Object), l)
	return d
}

func (l *listing) Put(o *Object) {
	if d := l.cells[o.Name]; d != nil {
		d.Object = o
	}
}

func (l *listing) Drop(key Key) {
	d := l.cells[key.Name]
	d.Object = nil
	d.forgottenIn = key.Namespace
	delete(l.cells, key.Name)
}

// collection is a sink that keeps the newest decisions.
type collection map[Name]*Object

func (c collection) Put(o *Object) { c[o.Name] = o }
func (c collection) Drop(key Key)  { delete(c, key.Name) }

// replace sets all objects, from the results of a listing.
func (g *gate) replace(all []*decoded) {
	ledgers := map[string]*ledger{}
	objects := collection{}
	var known []*Object
	for _, d := range all {
		if d.Object == nil {
			g.ledger(ledgers, d.forgottenIn).forget(objects)
		} else {
			known = append(known, d.Object)
		}
	}
	slices.SortFunc(known, byAge)
	for _, o := range known {
		g.ledger(ledgers, o.Namespace).put(o, objects)
	}
	for _, l := range ledgers {
		l.stale = l.incomplete() // a streaming list may have deleted objects again
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ledgers = ledgers
	g.registry.Replace(g.cluster, g.kind, slices.Collect(maps.Values(objects)))
}

// usage returns the percentage of its quota that the fullest namespace takes.
func (g *gate) usage() (most int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, l := range g.ledgers {
		most = max(most, percentOf(&l.Ledger))
	}
	return most
}

// stale returns the namespaces that need a refill.
func (g *gate) stale() (namespaces []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for namespace, l := range g.ledgers {
		if l.stale {
			namespaces = append(namespaces, namespace)
		}
	}
	return namespaces
}

// refill reads a namespace's objects again. The watch continues meanwhile, and takes precedence.
func (g *gate) refill(namespace string, list func(visit func(*Object)) error) error {
	r := &refill{changed: map[string]bool{}}
	g.mu.Lock()
	l := g.ledgers[namespace]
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
		if g.ledgers[namespace] == l && !r.changed[o.Name.Name] {
			l.put(g.charged(o), g.registry)
		}
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	l.refill = nil
	if err == nil && g.ledgers[namespace] == l && l.forgot && !r.forgot {
		l.forgot = false
		g.registry.Drop(l.standIn())
	}
	l.stale = l.stale || err != nil || l.incomplete()
	return err
}
