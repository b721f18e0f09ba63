package policyserver

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

const (
	// Statuses are written after a change, and periodically in case another writer has changed them.
	writeEvery = 2 * time.Second
	writeAgain = time.Minute
	// writeSettle batches the changes that cause an immediate write.
	writeSettle = 50 * time.Millisecond
)

// serverKind is the kind of a route's parents.
var serverKind = policy.Ref{Group: linkerd.Group, Kind: linkerd.KindServer}

// statusWriter writes the statuses of one cluster's objects while this server is the leader.
type statusWriter struct {
	reader          *clusterReader
	statuses        *objectStatuses
	isLeader        func() bool
	logger          *slog.Logger
	objects, routes task.Failure // of writing their statuses
}

// run runs the reader, and writes the statuses that the config asks for, until ctx is canceled.
func (w *statusWriter) run(ctx context.Context) error {
	r := w.reader
	var g sync.WaitGroup
	defer g.Wait()
	if r.status || r.linkerdStatus {
		g.Go(func() { w.keepStatuses(ctx, &w.objects, nil, r.synced, r.Write) })
	}
	if r.linkerdStatus {
		g.Go(func() { w.keepStatuses(ctx, &w.routes, r.routesChanged, w.knowsServers, r.WriteRoutes) })
	}
	return r.watch(ctx)
}

// knowsServers reports whether a Server that is not in the intake really is missing. A route's status applies to every
// replica, so one that has not read all Servers must not detach routes.
func (w *statusWriter) knowsServers() bool {
	return w.statuses.attachers.Known(w.reader.name) && !slices.Contains(w.reader.Failing(), serverKind.GroupKind())
}

// keepStatuses calls write whenever statuses may have changed, as long as this server is the leader and mayWrite
// returns true. urgent wakes it before the next interval, and failure records its errors.
func (w *statusWriter) keepStatuses(
	ctx context.Context, failure *task.Failure, urgent <-chan struct{}, mayWrite func() bool,
	write func(context.Context, func() []watch.Outcome) error,
) {
	failure.Logger = w.logger.With("cluster", w.reader.name)
	failure.Message = "cannot write policy statuses; retrying"
	var written string
	var writtenAt time.Time
	loop := task.Loop{Every: writeEvery, Delayed: true, Wake: urgent, Failure: failure}
	loop.Run(ctx, func(ctx context.Context) error {
		if !w.isLeader() || !mayWrite() {
			return task.ErrIdle
		}
		clock.Sleep(ctx, writeSettle)
		state := w.fingerprint()
		if state == written && time.Since(writtenAt) <= writeAgain {
			return failure.Err()
		}
		err := write(ctx, w.outcomes)
		if err == nil {
			written = state
			writtenAt = time.Now()
		}
		return err
	})
}

// unwritten returns the error of status writes that have failed for at least minAge, or "".
func (w *statusWriter) unwritten(minAge time.Duration) string {
	if err := cmp.Or(w.routes.Lasting(minAge), w.objects.Lasting(minAge)); err != nil {
		return fmt.Sprintf("cluster %s: %v", w.reader.name, err)
	}
	return ""
}

// fingerprint returns a value that changes when any status would.
func (w *statusWriter) fingerprint() string {
	statuses := w.statuses
	acknowledged := uint64(0)
	rejected := 0
	all := statuses.reports.all()
	for _, r := range all {
		if r.Set != nil && r.Acknowledged >= r.Set.Generation {
			acknowledged++
		}
		rejected += len(r.Rejections)
	}
	return fmt.Sprint(w.reader.changes.Load(), statuses.intake.Version(), statuses.attachers.Generation(),
		len(all), acknowledged, rejected, statuses.coverage.current().digest())
}

// outcomes returns the statuses to write to the cluster's objects.
func (w *statusWriter) outcomes() (all []watch.Outcome) {
	statuses := w.statuses
	rollouts := statuses.rollouts(statuses.reports.all())(w.reader.source)
	keptAndRefused := append(statuses.keptIn(w.reader.name), statuses.intake.refusedStatuses()...)
	for _, s := range statuses.coverage.cover(keptAndRefused) {
		isIstio := s.Ref.Group == ""
		writable := (isIstio && w.reader.status) || (!isIstio && w.reader.linkerdStatus)
		if s.Source != w.reader.source || !writable {
			continue
		}
		o := watch.Outcome{
			Status: s.Status, Proxies: s.Enforcement.String(),
			Enforced:   s.held,
			Unenforced: s.Enforcement.Where(enforcement.Verdict.Open).Total().Workloads,
		}
		o.NoFallback, o.Parents = statuses.intake.describe(w.reader.source, s.Ref)
		if strings.HasSuffix(s.Ref.Kind, "Route") && slices.Contains(s.Errors, policy.Problem{Message: whyOverQuota}) {
			continue // its parents are unknown, and it must still be attached when its namespace reopens
		}
		if r := rollouts[s.Ref]; r != nil {
			o.Acknowledged = int(r.Acknowledged)
			o.Agents = int(r.Agents)
			for _, j := range r.Rejections {
				o.Rejections = append(o.Rejections, text.Shorten(describeRejection(j), maxMessage))
			}
		}
		all = append(all, o)
	}
	return all
}
