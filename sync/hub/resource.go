package hub

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/mem"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// resourceInterval is the minimum time between two updates with resources on one stream. It coalesces the many changes
// of a rollout.
const resourceInterval = 50 * time.Millisecond

// resourceType is a kind of resource that agents subscribe to over Sync.
//
// Resources are sent only to their subscribers, and only when they change. They do not need a new version: an update
// with version 0 carries resources alone, so roots and CRLs, which can be megabytes, are not resent for a rollout. An
// agent keeps what an update does not mention. A type whose source is missing or not synced must therefore send
// nothing, because another server may have sent good data.
//
// To add a type of the CA, implement this interface and list it in Hub.resourceTypes. Any other is an Extension. An
// agent that does not know a type must be able to ignore it; see package syncwire.
type resourceType interface {
	// check validates the type's fields of a request. An error closes the stream.
	check(*chanceryv1.SyncRequest) error
	// open returns the type's state for a new stream. The subscriber calls wake whenever Parts may return something.
	// Since wake takes the hub's lock, the type's own lock is ordered before it. open is called with the hub's lock
	// held, and so must take no lock that is held while wake is called.
	open(s *stream, wake func()) Subscriber
}

// Subscriber tracks the subscriptions of one stream to one kind of resource.
type Subscriber interface {
	// Subscribe replaces the subscriptions with those of a validated request.
	Subscribe(*chanceryv1.SyncRequest)
	// Parts returns the pending resources as encoded fields of a SyncUpdate. If they exceed one batch, it wakes the
	// stream again.
	Parts() mem.BufferSlice
	// PartsForRevoked is Parts while the caller's identity is revoked. It returns only what the agent needs to keep
	// rejecting the peers that it should. The rest stays pending.
	PartsForRevoked() mem.BufferSlice
	// Close releases the subscriptions. Later calls of Subscribe do nothing.
	Close()
}

// listStream is the common part of subscribers whose updates have a whole list, which a goroutine watches.
type listStream struct {
	mu     sync.Mutex // guards the rest
	cancel func()     // nil until it is started or closed
	unsent mem.BufferSlice
}

// start runs watch in a goroutine, unless it was started or closed before. Close cancels the context.
func (l *listStream) start(watch func(context.Context)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cancel != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	go watch(ctx)
}

// set queues an encoded update. It replaces one that is still unsent.
func (l *listStream) set(update []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsent = mem.BufferSlice{mem.SliceBuffer(update)}
}

// Parts returns the queued update, once.
func (l *listStream) Parts() (parts mem.BufferSlice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	parts = l.unsent
	l.unsent = nil
	return parts
}

// PartsForRevoked withholds the list.
func (*listStream) PartsForRevoked() mem.BufferSlice { return nil }

// Close stops the watch, and keeps a later start from running one.
func (l *listStream) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cancel != nil {
		l.cancel()
	}
	l.cancel = func() {}
}
