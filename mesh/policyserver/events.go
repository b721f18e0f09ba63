package policyserver

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/kube/events"
)

// Notices returns a function that lists the problems of a cluster's objects, for their authors. Not every object gets
// a status: another controller may own it, or its CRD may have none. d may be nil. The function is not safe for
// concurrent use.
func (d *Controller) Notices(cluster string) func() []events.Notice {
	if d == nil {
		return func() []events.Notice { return nil }
	}
	i := slices.IndexFunc(d.readers, func(r *reader) bool { return r.name == cluster })
	var all []events.Notice
	var lastInputs [3]uint64
	var computedAt time.Time
	return func() []events.Notice {
		if i < 0 || !d.readers[i].synced() {
			return nil
		}
		// Statuses are costly, so they are computed only after a change of their inputs. Those that change with pods
		// alone can wait for writeAgain.
		r := d.readers[i]
		inputs := [3]uint64{r.changes.Load(), d.intake.Version(), d.surveyed().digest()}
		if inputs != lastInputs || time.Since(computedAt) > writeAgain {
			all = r.notices()
			lastInputs = inputs
			computedAt = time.Now()
		}
		return slices.Concat(all, d.ignoredIn(cluster))
	}
}

// notices returns a notice for each of the cluster's objects that is invalid or has warnings.
func (r *reader) notices() (all []events.Notice) {
	d := r.controller
	for _, s := range d.cover(d.views.StatusesOf(r.name, d.knownPods())) {
		if s.Source != r.source || (s.Accepted && len(s.Warnings) == 0) {
			continue
		}
		n := events.Notice{Kind: s.Ref.Kind, Namespace: s.Ref.Namespace, Name: s.Ref.Name, Reason: events.Invalid}
		var known bool
		n.APIVersion, n.UID, known = r.Identify(s.Ref)
		if !known {
			continue
		}
		switch noFallback, _ := d.intake.describe(r.source, s.Ref); {
		case s.Accepted:
			n.Reason = events.Warning
			n.Message = events.Message("", s.Warnings)
		case s.LastGood:
			n.Message = events.Message("the last valid version remains in effect: ", s.Errors)
		case s.Ignored:
			n.Message = events.Message("it is ignored until it is fixed: ", s.Errors)
		case noFallback:
			n.Message = events.Message("it grants nothing until it is fixed: ", s.Errors)
		default:
			n.Reason = events.Closed
			n.Message = events.Message("all traffic to its target is denied until it is fixed: ", s.Errors)
		}
		all = append(all, n)
	}
	return all
}
