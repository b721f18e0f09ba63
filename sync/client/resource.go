package client

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// resourceType is the agent's side of one kind of resource, on one Sync stream. To add a type, implement this interface
// with the help of resourceDefaults, and list it in resourceTypes. Only the stream's goroutine calls the methods.
//
// Federated bundles need no subscription. They come with the roots, and are applied after them, because they are
// verified with the bundle key that the same update may pin.
type resourceType interface {
	// subscribe sets the type's fields of the next request. It returns a channel that is closed when they change, or
	// nil. It is also called after each update has been applied.
	subscribe(*chanceryv1.SyncRequest) <-chan struct{}
	// receive applies the type's fields of an update. A resource that the update omits stays as it is.
	receive(*chanceryv1.SyncUpdate)
	// recheck is called when the served SVIDs may have changed, and at least every reportInterval.
	recheck()
	// stale reports whether this server's data was rejected as older than another server's.
	stale() bool
	// disconnected is called when the stream closes.
	disconnected()
}

// resourceDefaults has the methods of resourceType that most types do not need.
type resourceDefaults struct{}

func (resourceDefaults) recheck()      {}
func (resourceDefaults) stale() bool   { return false }
func (resourceDefaults) disconnected() {}

// resourceTypes returns the configured types for a new stream, in the order in which an update is applied. ctx is that
// of Sync.
func resourceTypes(ctx context.Context, c *Config, h Handler) (types []resourceType) {
	if node, ok := h.(NodeHandler); ok {
		types = append(types, podsResource{ctx: ctx, node: node})
	}
	if machine, ok := h.(MachineHandler); ok {
		types = append(types, registrationsResource{ctx: ctx, machine: machine})
	}
	if renamer, ok := h.(Renamer); ok {
		types = append(types, &podNamesResource{served: h.Served, renew: renamer.Rename})
	}
	if c.Naming != nil {
		types = append(types, namingResource{table: c.Naming})
	}
	if c.Policies != nil {
		types = append(types, policyResource{table: c.Policies})
	}
	if c.Mesh != nil {
		types = append(types, meshResource{table: c.Mesh})
	}
	if c.JWT != nil {
		types = append(types, &jwtResource{table: c.JWT, pinned: c.PinnedTrust, logger: c.Logger})
	}
	return append(types, &queriesResource{report: h.Report})
}

// subscribe sets the subscriptions of all types in a request. It returns a channel that is closed when any of them
// changes, and a function that stops watching and closes the channel too.
func subscribe(types []resourceType, m *chanceryv1.SyncRequest) (changed <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	for _, t := range types {
		one := t.subscribe(m)
		if one == nil {
			continue
		}
		go func() {
			if clock.Await(ctx, one) {
				cancel()
			}
		}()
	}
	return ctx.Done(), cancel
}

// podsResource is the resource type for the pods of a node agent's node.
type podsResource struct {
	resourceDefaults
	ctx  context.Context
	node NodeHandler
}

func (podsResource) subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	m.Node = true
	return nil
}

func (r podsResource) receive(u *chanceryv1.SyncUpdate) {
	if list := u.GetNode(); list != nil {
		r.node.SetPods(r.ctx, list)
	}
}

// registrationsResource is the resource type for the registrations of an agent's machine.
type registrationsResource struct {
	resourceDefaults
	ctx     context.Context
	machine MachineHandler
}

func (registrationsResource) subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	m.Machine = true
	return nil
}

func (r registrationsResource) receive(u *chanceryv1.SyncUpdate) {
	if list := u.GetRegistrations(); list != nil {
		r.machine.SetRegistrations(r.ctx, list)
	}
}

// namingResource is the resource type for secure naming.
type namingResource struct {
	resourceDefaults
	table *NamingTable
}

func (r namingResource) subscribe(m *chanceryv1.SyncRequest) (changed <-chan struct{}) {
	m.Services, changed = r.table.Subscriptions()
	return changed
}

func (r namingResource) receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetNaming()) }

// policyResource is the resource type for policies.
type policyResource struct {
	resourceDefaults
	table Policies
}

func (r policyResource) subscribe(m *chanceryv1.SyncRequest) (changed <-chan struct{}) {
	m.Workloads, changed = r.table.Subscriptions()
	return changed
}

func (r policyResource) receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetPolicies()) }
func (r policyResource) stale() bool                      { return r.table.Older() }
func (r policyResource) disconnected()                    { r.table.Leave() }
