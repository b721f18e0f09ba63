package fleet

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
)

const (
	// writeEvery is the shortest time between two writes. Each stores all reports that have arrived.
	writeEvery = 500 * time.Millisecond
	// contactEvery is how often the time of an unchanged report is stored.
	contactEvery = 5 * time.Minute
)

// Recorder writes the requests in this replica's table of peers into the authority document, in batches. On the leader,
// it also removes obsolete records; see expiry.go.
type Recorder struct {
	domain    trust.Domain
	authority *authority.Manager
	peers     *peerTable
	log       *audit.Log
	logger    *slog.Logger
}

// Run stores the reports until ctx is canceled.
func (s *Recorder) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { task.Loop{Every: expireEvery, Delayed: true}.Run(ctx, task.Do(func() { s.expire(ctx) })) })
	return task.Loop{
		Wake: s.peers.changed, Delayed: true, Spacing: writeEvery,
		Retry: backoff.Backoff{Initial: 2 * tick, Max: 2 * tick}, StrictRetry: true,
		Failure: &task.Failure{
			Logger: s.logger, Message: "cannot store the reports of downstream servers; retrying",
			Severe: true, Report: true,
		},
	}.Run(ctx, func(ctx context.Context) error {
		s.gather(ctx)
		return s.store(ctx)
	})
}

// Every cluster processes each write of the parent that changes a CRL. A revocation or a rotation changes the CRLs of
// all clusters, so a large fleet would be busy with the first new CRLs while the others arrive. The parent therefore
// gathers the reports for a short time, and stores them in one write.

const (
	// gatherFrom is the smallest number of connected clusters for which that is worth a delay.
	gatherFrom = 20
	// gatherTime limits the delay, and gatherStep is how often the reports are counted.
	gatherTime, gatherStep = 3 * time.Second, 100 * time.Millisecond
)

// gather waits while many reports are about to arrive.
func (s *Recorder) gather(ctx context.Context) {
	for end := time.Now().Add(gatherTime); ctx.Err() == nil && time.Now().Before(end); time.Sleep(gatherStep) {
		if !s.peers.expectsReports(s.authority.Document().Of(s.domain)) {
			return
		}
	}
}

// store writes the requests that this replica has received into the document, unless they change nothing.
func (s *Recorder) store(ctx context.Context) error {
	a := s.authority
	now := time.Now()
	peers := s.peers.snapshot()
	used, limit := a.Size()
	record := func(next *document.Document) error {
		state := next.State(s.domain)
		changed := false
		for _, k := range slices.SortedFunc(maps.Keys(peers), compareKeys) {
			p := peers[k]
			changed = recordPeer(state, k, p, next.Version, used > limit/4*3, now) || changed
			changed = recordJWTKeys(state, k, p.received, now) || changed
			changed = recordInventory(state, k, p.received, limit) || changed
		}
		if !changed {
			return replica.ErrUnchanged
		}
		return nil
	}
	// Try the change on a copy first, to avoid a call to the store if nothing changes.
	if record(a.Document().Clone()) == nil {
		if err := a.Change(ctx, record); err != nil {
			return err
		}
	}
	s.peers.stored(peers)
	return nil
}

func compareKeys(a, b key) int {
	return strings.Compare(a.cluster+"/"+a.account, b.cluster+"/"+b.account)
}
