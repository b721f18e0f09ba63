package policyserver

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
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

// Changed records a change in the cluster. A route waits for its status, so that is written at once.
func (r *reader) Changed(kind string) {
	r.changes.Add(1)
	switch name, _, _ := strings.Cut(kind, "."); name {
	case linkerd.KindServer, linkerd.KindHTTPRoute, linkerd.KindGRPCRoute:
		notify.Wake(r.routesChanged)
	}
}

// knowsServers reports whether a Server that is not in the intake really is missing. A route's status applies to every
// replica, so one with a partial view must not detach routes.
func (r *reader) knowsServers() bool {
	return r.controller.views.Known(r.name) && !slices.Contains(r.Failing(), serverKind.GroupKind())
}

// keepStatuses calls write whenever statuses may have changed, as long as this server is the leader and ready returns
// true. urgent wakes it before the next interval, and failure records its errors.
func (r *reader) keepStatuses(
	ctx context.Context, failure *task.Failure, urgent <-chan struct{}, ready func() bool,
	write func(context.Context, func() []watch.Outcome) error,
) {
	failure.Logger = r.controller.env.Logger.With("cluster", r.name)
	failure.Message = "cannot write policy statuses; retrying"
	var written string
	var writtenAt time.Time
	loop := task.Loop{Every: writeEvery, Delayed: true, Wake: urgent, Failure: failure}
	loop.Run(ctx, func(ctx context.Context) error {
		if !r.controller.env.Authority.IsLeader() || !ready() {
			return task.ErrIdle
		}
		clock.Sleep(ctx, writeSettle)
		state := r.state()
		if state == written && time.Since(writtenAt) <= writeAgain {
			return failure.Err()
		}
		err := write(ctx, r.outcomes)
		if err == nil {
			written = state
			writtenAt = time.Now()
		}
		return err
	})
}

// unwritten returns the error of status writes that have failed for at least minAge, or "".
func (r *reader) unwritten(minAge time.Duration) string {
	if err := cmp.Or(r.routes.Lasting(minAge), r.objects.Lasting(minAge)); err != nil {
		return fmt.Sprintf("cluster %s: %v", r.name, err)
	}
	return ""
}

// state returns a value that changes when any status would.
func (r *reader) state() string {
	d := r.controller
	acknowledged := uint64(0)
	rejected := 0
	all := d.reports()
	for _, r := range all {
		if r.Set != nil && r.Acknowledged >= r.Set.Generation {
			acknowledged++
		}
		rejected += len(r.Rejections)
	}
	return fmt.Sprint(r.changes.Load(), d.intake.Version(), d.views.Generation(), len(all), acknowledged, rejected,
		d.surveyed().digest())
}

// outcomes returns the statuses to write to the cluster's objects.
func (r *reader) outcomes() (all []watch.Outcome) {
	d := r.controller
	rollouts := d.rollouts(d.reports())(r.source)
	for _, s := range d.cover(append(d.views.StatusesOf(r.name, d.knownPods()), d.intake.refusedStatuses()...)) {
		isIstio := s.Ref.Group == ""
		writable := (isIstio && r.status) || (!isIstio && r.linkerdStatus)
		if s.Source != r.source || !writable {
			continue
		}
		o := watch.Outcome{
			Status: s.Status, Proxies: s.Enforcement.String(),
			Enforced:   s.held,
			Unenforced: s.Enforcement.Where(enforcement.Verdict.Open).Total().Workloads,
		}
		o.NoFallback, o.Parents = d.intake.describe(r.source, s.Ref)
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

// describe returns whether an object has NoFallback and, for a route, its references to Servers.
func (in *Intake) describe(source string, ref policy.Ref) (noFallback bool, parents []watch.Parent) {
	in.mu.Lock()
	defer in.mu.Unlock()
	k := in.objects[source][ref]
	if k == nil {
		return false, nil
	}
	route, ok := k.latest.Spec.(*linkerd.Route)
	if !ok {
		return k.latest.NoFallback, nil
	}
	for _, p := range route.Parents {
		parent := watch.Parent{Index: p.Index}
		server := serverKind
		server.Namespace = ref.Namespace
		server.Name = p.Server
		if !in.has(source, server) {
			parent.Unmatched = server.String() + " does not exist"
		}
		parents = append(parents, parent)
	}
	for _, w := range k.latest.Warnings { // the parser ignored these references
		var i int
		if _, err := fmt.Sscanf(w.Field, "spec.parentRefs[%d]", &i); err == nil &&
			!slices.ContainsFunc(parents, func(p watch.Parent) bool { return p.Index == i }) {
			parents = append(parents, watch.Parent{Index: i, Unmatched: w.String()})
		}
	}
	return false, parents
}

// has reports whether an object exists in a source that the objects of the source from can refer to. An object that its
// quota refused counts too. The caller holds mu.
func (in *Intake) has(from string, ref policy.Ref) bool {
	for source, objects := range in.objects {
		visible := source == from || source == sourceFiles || !in.attacher.Isolated()
		if visible && (objects[ref] != nil || in.quotas.isRefused(source, ref)) {
			return true
		}
	}
	return false
}
