package handover

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/backoff"
)

const (
	// tellEvery is the minimum time between two calls to a replica, and tellTime their timeout.
	tellEvery, tellTime = 3 * tick / 2, 5 * time.Second
	// maxRetry is the longest delay before another call to a replica that did not answer.
	maxRetry = time.Minute
)

// peer is the state of the calls to another replica.
type peer struct {
	tried, settled uint64 // the version sent in the last call, and the highest one that needs no further call
	calling        bool
	ended          time.Time // of the last call
	failures       int       // in a row, for the version tried
}

// due reports whether the replica should be told of a version now. Failed calls for the same version back off.
func (p *peer) due(version uint64) bool {
	wait := tellEvery
	if version == p.tried {
		wait = backoff.Backoff{Initial: tellEvery, Max: maxRetry}.Delay(p.failures)
	}
	return p.settled < version && !p.calling && time.Since(p.ended) >= wait
}

// announce tells the other replicas of the published version, until they have it too. It does so only while this
// replica could take their agents.
func (w *Watcher) announce(ctx context.Context, wg *sync.WaitGroup) {
	doc := w.config.Replica.Document()
	if w.published.Load() < doc.Version || w.config.Standing.Behind() {
		return
	}
	due := w.duePeers(doc.Version)
	if len(due) == 0 || w.config.Ready() != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, p := range due {
		p.calling = true
		wg.Go(func() { w.tell(ctx, name, p, doc) })
	}
}

// duePeers returns the replicas to tell of a version now.
func (w *Watcher) duePeers(version uint64) (due map[string]*peer) {
	others := w.config.Records.Others()
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.peers, func(name string, _ *peer) bool {
		return !slices.ContainsFunc(others, func(r statusrecord.Record) bool { return r.Replica == name })
	})
	due = map[string]*peer{}
	for i := range others {
		name := others[i].Replica
		if w.peers[name] == nil {
			w.peers[name] = new(peer)
		}
		if p := w.peers[name]; !others[i].Stopped() && p.due(version) {
			due[name] = p
		}
	}
	return due
}

// tell makes one call and records its result. The version is settled once the replica has it. A replica that was
// declared dead may still have agents, so it is told too, but a failed call to it is not repeated.
func (w *Watcher) tell(ctx context.Context, name string, p *peer, doc *document.Document) {
	ctx, cancel := context.WithTimeout(ctx, tellTime)
	defer cancel()
	lacks, err := w.config.Tell(ctx, name, doc.Version)
	live := slices.ContainsFunc(doc.Live(), func(l document.LogState) bool { return l.Replica == name })
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil || p.tried != doc.Version {
		p.failures = 0
	}
	p.calling = false
	p.ended = time.Now()
	p.tried = doc.Version
	if err != nil && live {
		p.failures++
	} else if !lacks {
		p.settled = doc.Version
	}
}
