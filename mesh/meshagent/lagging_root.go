package meshagent

import (
	"sync"
	"time"
)

// rootLag is how long a proxy has to load a new SVID before its clusters are replaced.
const rootLag = 3 * time.Second

// laggingRoot follows the root of a proxy's SVID with a delay. The SVID and the clusters reach Envoy on different
// streams. If the clusters came first, Envoy would fill their new pools with connections under the old SVID, and those
// would hide a peer that rejects the new root.
type laggingRoot struct {
	mu          sync.Mutex
	shown, next string    // key IDs: the root that the clusters name, and that of the latest SVID
	due         time.Time // when next is shown
}

// follow takes the root of the current SVID, and returns the root that the clusters should name. That is the previous
// root until rootLag has passed. The returned channel is closed when changed is closed, or when the delay ends.
func (l *laggingRoot) follow(root string, changed <-chan struct{}) (string, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if root != l.next {
		l.next = root
		l.due = time.Now().Add(rootLag)
	}
	left := time.Until(l.due)
	if l.shown == "" || l.shown == root || left <= 0 {
		l.shown = root
		return root, changed
	}
	either := make(chan struct{})
	go func() {
		defer close(either)
		select {
		case <-changed:
		case <-time.After(left):
		}
	}()
	return l.shown, either
}
