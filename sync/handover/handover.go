package handover

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sync/hub"
)

// tick is how often a replica compares itself with the others, and tells them.
const tick = time.Second

// Replica is this replica's copy of the authority document.
type Replica interface {
	Document() *document.Document
	Wake()
}

// Records are the replicas' status records; see statusrecord.Store.
type Records interface {
	Mine() statusrecord.Record
	Others() []statusrecord.Record
	Fresh() (read time.Time, why error)
	Wake()
}

// Publisher sends this replica's roots and CRLs to its agents. Its methods may block.
type Publisher interface {
	// Current returns the version of the document that this replica has published in full, or 0 while it has not.
	Current() uint64
	// Retry tries to publish now.
	Retry(context.Context)
}

// Config configures a Watcher.
type Config struct {
	Replica   Replica
	Records   Records
	Publisher Publisher
	Standing  *hub.Standing
	// Ready returns an error if this replica should get no traffic.
	Ready func() error
	// Tell calls Watcher.Told at another replica. An error means that the replica may not have heard.
	Tell   func(ctx context.Context, replica string, version uint64) (lacks bool, _ error)
	Logger *slog.Logger
}

// Watcher compares this replica with the others. Its methods are safe for concurrent use.
type Watcher struct {
	config    Config
	published atomic.Uint64 // the last result of Publisher.Current other than 0

	mu    sync.Mutex // guards the rest
	lag   lag
	peers map[string]*peer // by name
}

// New returns a Watcher.
func New(c Config) *Watcher { return &Watcher{config: c, peers: map[string]*peer{}} }

// Run watches until ctx is canceled.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	loop := task.Loop{Every: tick, Delayed: true}
	wg.Go(func() { // apart, because it blocks while publishing hangs
		loop.Run(ctx, task.Do(func() {
			w.track(ctx)
			w.announce(ctx, &wg)
		}))
	})
	return loop.Run(ctx, task.Do(w.judge))
}

// track updates the published version. While this replica lags and has not yet handed over, it first tries to publish
// again, because the cause may have passed.
func (w *Watcher) track(ctx context.Context) {
	w.mu.Lock()
	imminent := w.lag.version != 0 && w.lag.moved.IsZero()
	w.mu.Unlock()
	if imminent {
		w.config.Publisher.Retry(ctx)
	}
	if w.published.Load() < w.config.Replica.Document().Version {
		w.published.Store(max(w.config.Publisher.Current(), w.published.Load()))
	}
}
