package client

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// Resource is the agent's side of one kind of resource on Sync. To add one, implement this interface with the help of
// ResourceDefaults. List it in resourceTypes if it belongs to the CA, and otherwise in Config.Extensions. Only the
// goroutine of Client.Sync calls the methods.
//
// Federated bundles need no subscription. They come with the roots, and are applied after them, because they are
// verified with the bundle key that the same update may pin.
type Resource interface {
	// Subscribe sets the resource's fields of the next request, which is reused throughout a stream. It returns a
	// channel that is closed when they change, or nil. It is also called after each update has been applied.
	Subscribe(*chanceryv1.SyncRequest) <-chan struct{}
	// Sent clears those fields of a request that must not be sent twice.
	Sent(*chanceryv1.SyncRequest)
	// Amendment returns a request to send at once, or nil. It only changes the subscription, and is not paced as
	// reports are. last is the stream's last full request, or nil. The channel is closed when another amendment may be
	// due. The protocol has amendments for one resource only, so all others return a nil channel.
	Amendment(last *chanceryv1.SyncRequest) (*chanceryv1.SyncRequest, <-chan struct{})
	// Receive applies the resource's fields of an update. What the update omits stays as it is.
	Receive(*chanceryv1.SyncUpdate)
	// Recheck is called when the served SVIDs may have changed, and at least every 10 s.
	Recheck()
	// Stale reports whether this server's data was rejected as older than another server's.
	Stale() bool
	// Disconnected is called when the stream closes.
	Disconnected()
	// Overruled is called on an extension before the first stream after the recovery key or a new pin has replaced the
	// bundle key. The versions that earlier servers sent then no longer apply.
	Overruled()
}

// ResourceDefaults has the methods of Resource that most resources do not need.
type ResourceDefaults struct{}

// Sent clears nothing.
func (ResourceDefaults) Sent(*chanceryv1.SyncRequest) {}

// Amendment returns none.
func (ResourceDefaults) Amendment(*chanceryv1.SyncRequest) (*chanceryv1.SyncRequest, <-chan struct{}) {
	return nil, nil
}

// Recheck does nothing.
func (ResourceDefaults) Recheck() {}

// Stale returns false.
func (ResourceDefaults) Stale() bool { return false }

// Disconnected does nothing.
func (ResourceDefaults) Disconnected() {}

// Overruled does nothing.
func (ResourceDefaults) Overruled() {}

// resourceTypes returns the configured types for a new stream, in the order in which an update is applied. ctx is that
// of Sync.
func resourceTypes(ctx context.Context, c *Config, h Handler) (types []Resource) {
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
	types = append(types, c.Extensions...)
	if c.JWT != nil {
		types = append(types, &jwtResource{table: c.JWT, pinned: c.PinnedTrust, logger: c.Logger})
	}
	return append(types, &queriesResource{report: h.Report})
}

// subscribe sets the subscriptions of all types in a request. It returns a channel that is closed when any of them
// changes, and a function that stops watching and closes the channel too.
func subscribe(types []Resource, m *chanceryv1.SyncRequest) (changed <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	for _, t := range types {
		one := t.Subscribe(m)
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
	ResourceDefaults
	ctx  context.Context
	node NodeHandler
}

func (podsResource) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	m.Node = true
	return nil
}

func (r podsResource) Receive(u *chanceryv1.SyncUpdate) {
	if list := u.GetNode(); list != nil {
		r.node.SetPods(r.ctx, list)
	}
}

// registrationsResource is the resource type for the registrations of an agent's machine.
type registrationsResource struct {
	ResourceDefaults
	ctx     context.Context
	machine MachineHandler
}

func (registrationsResource) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	m.Machine = true
	return nil
}

func (r registrationsResource) Receive(u *chanceryv1.SyncUpdate) {
	if list := u.GetRegistrations(); list != nil {
		r.machine.SetRegistrations(r.ctx, list)
	}
}

// namingResource is the resource type for secure naming.
type namingResource struct {
	ResourceDefaults
	table *NamingTable
}

func (r namingResource) Subscribe(m *chanceryv1.SyncRequest) (changed <-chan struct{}) {
	m.Services, changed = r.table.Subscriptions()
	return changed
}

func (r namingResource) Receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetNaming()) }
