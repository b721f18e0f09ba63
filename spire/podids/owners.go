package podids

import (
	"sync"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/collect"
)

// owners indexes the ID paths of machines and their registrations, which no pod may get. The table's callback only
// marks rows as stale, because it runs under the table's lock. They are read at the next lookup.
type owners struct {
	table *rows.Table

	staleMu sync.Mutex     // guards stale; taken inside the table's lock
	stale   map[owner]bool // the rows that have changed since the last refresh

	mu      sync.Mutex // guards the rest; taken outside the table's lock
	pathOf  map[owner]string
	count   map[string]int // by path
	changes uint64
}

// owner names the row of a machine or a registration.
type owner struct {
	machine bool // otherwise a registration
	name    string
}

func newOwners(table *rows.Table) *owners {
	o := &owners{table: table, stale: map[owner]bool{}, pathOf: map[owner]string{}, count: map[string]int{}}
	table.OnChange(func(_ *document.Document, changes []rows.Changed) {
		o.staleMu.Lock()
		defer o.staleMu.Unlock()
		for _, c := range changes {
			if name, is := rows.Machines.Is(c); is {
				o.stale[owner{true, name}] = true
			} else if name, is := rows.Registrations.Is(c); is {
				o.stale[owner{false, name}] = true
			}
		}
	})
	for _, e := range rows.Machines.Find(table) {
		o.set(owner{true, e.Name}, e.Value.Path)
	}
	for _, e := range rows.Registrations.Find(table) {
		o.set(owner{false, e.Name}, e.Value.Path)
	}
	return o
}

// set records an owner's path, which is empty if the owner is gone.
func (o *owners) set(who owner, path string) {
	old := o.pathOf[who]
	if old == path {
		return
	}
	o.changes++
	if old != "" {
		delete(o.pathOf, who)
		collect.AddCount(o.count, old, -1)
	}
	if path != "" {
		o.pathOf[who] = path
		o.count[path]++
	}
}

// refresh reads the rows that have changed. The caller holds mu.
func (o *owners) refresh() {
	var stale map[owner]bool
	o.staleMu.Lock()
	if len(o.stale) > 0 {
		stale = o.stale
		o.stale = map[owner]bool{}
	}
	o.staleMu.Unlock()
	for who := range stale {
		path := ""
		if who.machine {
			if m := rows.Machines.Get(o.table, who.name); m != nil {
				path = m.Path
			}
		} else if r := rows.Registrations.Get(o.table, who.name); r != nil {
			path = r.Path
		}
		o.set(who, path)
	}
}

// has reports whether a machine or a registration has a path.
func (o *owners) has(path string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.refresh()
	return o.count[path] > 0
}

// version returns a number that grows when the paths change.
func (o *owners) version() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.refresh()
	return o.changes
}
