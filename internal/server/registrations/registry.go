// Package registrations manages the registrations in the authority document, which give identities to the processes of
// machines. It implements their admin service, and tells csr which of them apply to a machine.
package registrations

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/api/registrationsv1"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/trust"
)

// Authority is a replica's copy of the authority document; see replica.Hold.
type Authority interface {
	Domain() trust.Domain
	Document() *document.Document
	NextDocument() <-chan struct{}
	Change(context.Context, func(next *document.Document) error) error
}

// Config configures a Registry.
type Config struct {
	Authority   Authority
	CheckFormat func(*document.Document) error // see board.Board
	Profile     *ca.Profile                    // of workloads
	Log         *audit.Log
	ActorOf     access.ActorFunc
	Note        access.NoteFunc
}

// Registry implements csr.Registrations and the service chancery.v1.Registrations.
type Registry struct {
	registrationsv1.UnimplementedRegistrationsServer
	config Config

	mu    sync.Mutex // guards index
	index *index
}

// New returns a registry.
func New(c Config) *Registry { return &Registry{config: c} }

// target is the machine or the group that a registration is for.
type target struct{ machine, group string }

func targetOf(r *document.Registration) target { return target{r.Machine, r.Group} }

// targetsOf returns the targets that include a machine. m is nil if no machine of that name is enrolled.
func targetsOf(name string, m *document.Machine) []target {
	if m == nil || m.Group == "" {
		return []target{{machine: name}}
	}
	return []target{{machine: name}, {group: m.Group}}
}

// index lets each machine's stream find its registrations in one version of the document without reading all of them.
type index struct {
	doc    *document.Document
	domain trust.Domain
	ids    map[target][]string
}

// current returns the index of the document in use.
func (g *Registry) current() *index {
	g.mu.Lock()
	defer g.mu.Unlock()
	doc := g.config.Authority.Document()
	if g.index != nil && g.index.doc == doc {
		return g.index
	}
	x := &index{doc, doc.Present(g.config.Authority.Domain()), map[target][]string{}}
	for id, r := range doc.Registrations {
		x.ids[targetOf(r)] = append(x.ids[targetOf(r)], id)
	}
	g.index = x
	return x
}

// find returns the IDs of the targets' registrations. The oldest is first, so that a new registration never changes a
// workload's default SVID.
func (x *index) find(targets []target) []string {
	var ids []string
	for _, t := range targets {
		ids = append(ids, x.ids[t]...)
	}
	slices.SortFunc(ids, func(a, b string) int {
		return cmp.Or(x.doc.Registrations[a].Created.Compare(x.doc.Registrations[b].Created), cmp.Compare(a, b))
	})
	return ids
}

// Of returns a machine's registrations, and a channel that is closed when they may have changed.
func (g *Registry) Of(machine, uid string) (*chanceryv1.MachineRegistrations, <-chan struct{}) {
	changed := g.config.Authority.NextDocument()
	x := g.current()
	list := &chanceryv1.MachineRegistrations{Version: x.doc.Version}
	m := x.doc.Machines[machine]
	if m == nil || m.UID != uid {
		list.Evicted = true
		return list, changed
	}
	for _, id := range x.find(targetsOf(machine, m)) {
		r := x.doc.Registrations[id]
		list.Registrations = append(list.Registrations, &chanceryv1.Registration{
			Id: id, SpiffeId: x.domain.URI() + r.Path, Selectors: r.Selectors, Hint: r.Hint,
		})
	}
	list.Registrations = append(list.Registrations, &chanceryv1.Registration{
		Id: csr.MachineRegistration, SpiffeId: x.domain.URI() + m.Path, Selectors: m.Selectors,
	})
	return list, changed
}

// Identity returns the ID, in the current trust domain, that a registration grants to an enrolled machine.
func (g *Registry) Identity(machine, uid, registration string) (trust.ID, bool) {
	doc := g.config.Authority.Document()
	m := doc.Machines[machine]
	if m == nil || m.UID != uid {
		return trust.ID{}, false
	}
	path := m.Path
	if registration != csr.MachineRegistration {
		r := doc.Registrations[registration]
		if r == nil || !slices.Contains(targetsOf(machine, m), targetOf(r)) {
			return trust.ID{}, false
		}
		path = r.Path
	}
	id, err := trust.ParseID(doc.Present(g.config.Authority.Domain()).URI() + path)
	return id, err == nil && !id.Reserved()
}
