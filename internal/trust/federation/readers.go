package federation

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/lib/lazymap"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/trust/federation"
)

// maxEarlierReaders limits the addresses that are remembered, because readers are not authenticated.
const maxEarlierReaders = 20

// earlierReaders holds the readers of the bundle endpoint that pin the bundle key and cannot follow its rotation.
type earlierReaders struct {
	since time.Time // when this replica began to watch

	mu   sync.Mutex
	last map[string]time.Time // by host
}

func (r *earlierReaders) saw(from net.Addr, window time.Duration) {
	host, _, _ := net.SplitHostPort(from.String())
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.last, func(_ string, at time.Time) bool { return time.Since(at) > window })
	if _, known := r.last[host]; known || len(r.last) < maxEarlierReaders {
		r.last = lazymap.With(r.last, host, time.Now())
	}
}

// readerWindow is the time in which every working reader fetches the bundle.
func (d *Controller) readerWindow() time.Duration { return 2 * d.config.Place.hint }

// EarlierReaders names the readers of the bundle endpoint that may reject another bundle key.
func (d *Controller) EarlierReaders(now time.Time) (names []string) {
	if e := d.config.Place.endpoint; e == nil || federation.Profile(e.Profile) != federation.SPIFFE {
		return nil
	}
	r := &d.readers
	window := d.readerWindow()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, host := range slices.Sorted(maps.Keys(r.last)) {
		if until := r.last[host].Add(window); now.Before(until) {
			names = append(names, fmt.Sprintf("the federated peer at %s, which counts until %s", host, text.Time(until)))
		}
	}
	if until := r.since.Add(window); now.Before(until) {
		names = append(names, "federated peers that have not fetched since this replica started, which count until "+
			text.Time(until))
	}
	return names
}
