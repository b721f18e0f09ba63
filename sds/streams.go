package sds

import (
	"context"
	"maps"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/xds"
)

// StreamSet holds the open streams of SDS and of the Workload API's X.509 profile. It is safe for concurrent use.
type StreamSet struct {
	shared   *subscriptionConfig
	wakes    xds.Hub       // wakes SDS streams when their view changes
	stopping chan struct{} // closed by stop

	mu        sync.Mutex // guards streams, processes, stopped, and adding to workloads
	streams   map[*subscription]struct{}
	processes map[consumers.Process]map[*subscription]struct{} // SDS streams by process
	stopped   bool                                             // no new stream may open
	workloads sync.WaitGroup                                   // open streams of the Workload API
}

func newStreamSet(shared *subscriptionConfig) *StreamSet {
	return &StreamSet{
		shared: shared, stopping: make(chan struct{}), streams: map[*subscription]struct{}{},
		processes: map[consumers.Process]map[*subscription]struct{}{},
	}
}

var errStopping = status.Error(codes.Unavailable, "the agent is shutting down; reconnect")

// open attests the caller of a stream and registers the stream. close unregisters it.
func (s *StreamSet) open(ctx context.Context, by *attestor, api string) (*subscription, Source, error) {
	p, source, err := by.attest(ctx)
	if err != nil {
		return nil, nil, err
	}
	first, _ := source()
	sub := s.shared.newSubscription(api, p, first.Pod)
	if sub.isWorkload() {
		source = source.forWorkloadAPI()
	}
	sub.pump = &xds.Pump[*View]{
		Wakes: &s.wakes, Source: source, After: func(v *View) { s.observe(sub, v) },
		Ended: func() { sub.scheduleRetry(0) },
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil, nil, errStopping
	}
	s.streams[sub] = struct{}{}
	sub.join()
	if sub.isWorkload() {
		s.workloads.Add(1)
	} else {
		process := consumers.ProcessOf(p)
		s.processes[process] = collect.Put(s.processes[process], sub, struct{}{})
	}
	s.shared.metrics.streams.WithLabelValues(api).Inc()
	return sub, source, nil
}

func (s *StreamSet) close(sub *subscription) {
	sub.leave(s.stopping)
	sub.forget()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.streams, sub)
	if sub.isWorkload() {
		s.workloads.Done()
	} else {
		collect.DeleteFrom(s.processes, consumers.ProcessOf(sub.peer), sub)
	}
	s.shared.metrics.streams.WithLabelValues(sub.api).Dec()
}

// stop refuses new streams, and makes those of the Workload API return.
func (s *StreamSet) stop() {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	close(s.stopping)
}

func (s *StreamSet) all() []*subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.streams))
}

// watchFiles wakes all streams when the content of a file changes, until ctx is canceled.
func (s *StreamSet) watchFiles(ctx context.Context) {
	changed := s.shared.files.Changes()
	for clock.Await(ctx, changed) {
		changed = s.shared.files.Changes() // before the streams read the files, so that no change is missed
		s.mu.Lock()
		for sub := range s.streams {
			go sub.pump.Wake()
		}
		s.mu.Unlock()
	}
}

// siblings returns the SDS streams of a stream's process, itself included.
func (s *StreamSet) siblings(sub *subscription) []*subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.processes[consumers.ProcessOf(sub.peer)]))
}

// observe reports a stream's ACKs and NACKs to the consumer table. If its acknowledged roots changed, it wakes the
// other streams of the same process that are withholding an SVID.
func (s *StreamSet) observe(sub *subscription, v *View) {
	sub.mu.Lock()
	observed := sub.answers(v)
	contexts := sub.ackedVersions(observed.Contexts)
	rootsChanged := contexts != sub.ackedContexts
	sub.ackedContexts = contexts
	sub.mu.Unlock()

	if sub.consumer != nil {
		sub.consumer.See(observed)
	}
	if !rootsChanged {
		return
	}
	for _, other := range s.siblings(sub) {
		if other != sub && other.isWithholding() {
			go other.pump.Wake()
		}
	}
}

// Status returns the state of all open streams, oldest first.
func (s *StreamSet) Status() []StreamStatus {
	subs := s.all()
	slices.SortFunc(subs, func(a, b *subscription) int { return a.since.Compare(b.since) })
	out := make([]StreamStatus, len(subs))
	for i, sub := range subs {
		out[i] = sub.status()
	}
	return out
}

// Undelivered returns the connected consumers that have long lacked an SVID of their view. It must be called regularly.
// It reads the views itself, and so also finds a stream that is blocked.
func (s *StreamSet) Undelivered() []*chanceryv1.ReportedProgram {
	subs := s.all()
	byName := map[string]*chanceryv1.ReportedProgram{}
	for _, sub := range subs {
		v, _ := sub.pump.Source()
		if sub.consumer == nil || v.Withdrawn != "" {
			continue
		}
		var wanted []consumers.SVID
		if sub.api == APIX509SVID {
			wanted = workloadSVIDs(v)
		}
		for _, d := range sub.wantedSVIDs(v) {
			wanted = append(wanted, svidOf(d.name, d.version, d.id))
		}
		// An empty SVID stands for one that the agent does not have either.
		if len(v.Identities) == 0 && sub.asksForSVID() {
			wanted = append(wanted, consumers.SVID{})
		}
		// Of several streams of one consumer, one without any valid SVID (Unserved) is the one to report.
		if p := sub.consumer.Lacks(wanted); p != nil && byName[p.Name].GetFailure() != syncwire.Unserved {
			byName[p.Name] = p
		}
	}
	return slices.Collect(maps.Values(byName))
}
