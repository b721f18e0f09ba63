package registrations

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Registry.
type Config struct {
	Rows       *rows.Table
	Domain     trust.Domain // as in the config; the key of the CA's state in the document
	Profile    *ca.Profile  // of workloads
	Log        *audit.Log
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc

	Names       Names
	Authority   Authority
	JWTTTL      time.Duration // the longest lifetime of JWT-SVIDs; 0 if they are not enabled
	Revocations revocation.Source
	Teams       Teams // optional
}

// Authority has the active issuer, whose name constraints limit registrations. *authority.Signing implements it.
type Authority interface {
	Issuer() (*ca.Issuer, error)
}

// Teams knows the scopes of admins. *scope.Enforcer implements it.
type Teams interface {
	// TeamOf returns the scope that manages a registration's machine or group, and whether the registration is within
	// that scope.
	TeamOf(*document.Registration) (name string, within bool)
}

// Scope is the rows.Limit of a caller with scopes.
type Scope interface {
	// CheckRegistration rejects a registration outside the scope.
	CheckRegistration(*document.Registration) *access.Rejection
}

// Registry implements csr.Registrations and the service chancery.v1.Registrations.
type Registry struct {
	adminv1.UnimplementedRegistrationsServer
	config   Config
	advanced notify.Signal // signaled for every new version of the document

	mu      sync.Mutex // guards the rest; taken inside the table's lock
	domain  trust.Domain
	waiting map[string]*waiter            // by machine
	byTag   map[rows.Tag]map[*waiter]bool // the waiters for the registrations of a machine or group
	groups  map[rows.Tag][]listed         // a cache, because all machines of a group ask at once
}

// waiter is shared by the streams of one machine that wait for a change of its registrations.
type waiter struct {
	machine string // of the machine, and of its group
	tags    []rows.Tag
	changed chan struct{}
}

// listed is a registration as agents get it. It is immutable.
type listed struct {
	*chanceryv1.Registration
	created time.Time
}

// New returns a registry.
func New(c Config) *Registry {
	g := &Registry{
		config: c, domain: c.Rows.Document().CurrentDomain(c.Domain), waiting: map[string]*waiter{},
		byTag: map[rows.Tag]map[*waiter]bool{}, groups: map[rows.Tag][]listed{},
	}
	c.Rows.OnChange(g.notify)
	return g
}

// Usage returns the number of registrations of the machine name or group that has the most, and their limit.
func (g *Registry) Usage() (used, limit int64) {
	return int64(rows.Registrations.MostWithOneTag(g.config.Rows)), maxPerTarget
}

// targetsOf returns the tags of a machine's registrations. m is nil if no machine of that name is enrolled.
func targetsOf(name string, m *document.Machine) []rows.Tag {
	if m == nil || m.Group == "" {
		return []rows.Tag{rows.OnMachine(name)}
	}
	return []rows.Tag{rows.OnMachine(name), rows.OnGroup(m.Group)}
}

// notify is called with each new version of the rows. It wakes only the waiters whose registrations may have changed.
func (g *Registry) notify(d *document.Document, changes []rows.Changed) {
	defer g.advanced.Notify()
	g.mu.Lock()
	defer g.mu.Unlock()
	if domain := d.CurrentDomain(g.config.Domain); domain != g.domain {
		g.domain = domain
		clear(g.groups)
		for _, w := range g.waiting {
			g.wake(w)
		}
	}
	for _, c := range changes {
		if name, ok := rows.Machines.Is(c); ok && g.waiting[name] != nil {
			g.wake(g.waiting[name])
		}
		for _, tag := range c.Tags {
			delete(g.groups, tag)
			for w := range g.byTag[tag] {
				g.wake(w)
			}
		}
	}
}

// wake signals and removes a waiter. g.mu is held.
func (g *Registry) wake(w *waiter) {
	close(w.changed)
	delete(g.waiting, w.machine)
	for _, tag := range w.tags {
		collect.DeleteFrom(g.byTag, tag, w)
	}
}

// waiterFor returns the waiter of an enrolled machine. g.mu is held.
func (g *Registry) waiterFor(machine string, m *document.Machine) *waiter {
	if w := g.waiting[machine]; w != nil {
		return w
	}
	w := &waiter{machine, targetsOf(machine, m), make(chan struct{})}
	g.waiting[machine] = w
	for _, tag := range w.tags {
		g.byTag[tag] = collect.Put(g.byTag[tag], w, true)
	}
	return w
}

// find returns the registrations with a tag. g.mu is held.
func (g *Registry) find(v rows.Reader, tag rows.Tag) (all []listed) {
	for _, e := range rows.Registrations.Find(v, tag) {
		r := e.Value
		all = append(all, listed{&chanceryv1.Registration{
			Id: e.Name, SpiffeId: g.domain.URI() + r.Path, Selectors: r.Selectors, Hint: r.Hint,
			Probes: r.Probes, KeysInMemory: r.KeysInMemory,
		}, r.Created})
	}
	return all
}

// Advanced returns a channel that is closed when a newer version of the document is in use, whatever it changes.
func (g *Registry) Advanced() <-chan struct{} { return g.advanced.Next() }

// Of returns a machine's registrations, and a channel that is closed when they may have changed. The oldest is first,
// so that a new registration never changes a workload's default SVID.
func (g *Registry) Of(machine, uid string) (list *chanceryv1.MachineRegistrations, changed <-chan struct{}) {
	g.config.Rows.Read(func(v rows.Reader) {
		list = &chanceryv1.MachineRegistrations{Version: v.Document().Version}
		m := rows.Machines.Get(v, machine)
		if m == nil || m.UID != uid {
			list.Evicted = true
			changed = g.Advanced()
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		changed = g.waiterFor(machine, m).changed
		all := g.find(v, rows.OnMachine(machine))
		if m.Group != "" {
			tag := rows.OnGroup(m.Group)
			if g.groups[tag] == nil {
				if found := g.find(v, tag); found != nil {
					g.groups[tag] = found
				}
			}
			all = append(all, g.groups[tag]...)
		}
		slices.SortFunc(all, func(a, b listed) int {
			return cmp.Or(a.created.Compare(b.created), cmp.Compare(a.Id, b.Id))
		})
		for _, r := range all {
			list.Registrations = append(list.Registrations, r.Registration)
		}
		list.Registrations = append(list.Registrations, &chanceryv1.Registration{
			Id: csr.MachineRegistration, SpiffeId: g.domain.URI() + m.Path, Selectors: m.Selectors,
		})
	})
	return list, changed
}

// Identity returns the ID, in the current trust domain, that a registration grants to an enrolled machine.
func (g *Registry) Identity(machine, uid, registration string) (trust.ID, bool) {
	t := g.config.Rows
	m := rows.Machines.Get(t, machine)
	if m == nil || m.UID != uid {
		return trust.ID{}, false
	}
	path := m.Path
	if registration != csr.MachineRegistration {
		r := rows.Registrations.Get(t, registration)
		if r == nil || !slices.Contains(targetsOf(machine, m), rows.TargetOf(r)) {
			return trust.ID{}, false
		}
		path = r.Path
	}
	id, err := trust.ParseID(t.Document().CurrentDomain(g.config.Domain).URI() + path)
	return id, err == nil && !id.Reserved()
}
