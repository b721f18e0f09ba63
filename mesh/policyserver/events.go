package policyserver

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/kube/events"
)

// clusterNotices lists the problems of one cluster's objects, for their authors. Not every object gets a status:
// another controller may own it, or its CRD may have none. It is not safe for concurrent use.
type clusterNotices struct {
	reader   *clusterReader
	statuses *objectStatuses
	ignored  ignoredKinds

	cached     []events.Notice // the result of compute
	lastInputs [3]uint64
	computedAt time.Time
}

// list returns the notices, or nil until the cluster has synced.
func (c *clusterNotices) list() []events.Notice {
	if !c.reader.synced() {
		return nil
	}
	// Statuses are costly, so they are computed only after a change of their inputs. Those that change with pods alone
	// can wait for writeAgain.
	coverage := c.statuses.coverage
	inputs := [3]uint64{c.reader.changes.Load(), c.statuses.intake.Version(), coverage.current().digest()}
	if inputs != c.lastInputs || time.Since(c.computedAt) > writeAgain {
		c.cached = c.compute()
		c.lastInputs = inputs
		c.computedAt = time.Now()
	}
	return slices.Concat(c.cached, c.ignored.notices(c.reader.name, coverage.leftToIstio))
}

// compute returns a notice for each of the cluster's objects that is invalid or has warnings.
func (c *clusterNotices) compute() (all []events.Notice) {
	r := c.reader
	for _, s := range c.statuses.coverage.cover(c.statuses.keptIn(r.name)) {
		if s.Source != r.source || (s.Accepted && len(s.Warnings) == 0) {
			continue
		}
		n := events.Notice{Kind: s.Ref.Kind, Namespace: s.Ref.Namespace, Name: s.Ref.Name, Reason: events.Invalid}
		var known bool
		n.APIVersion, n.UID, known = r.Identify(s.Ref)
		if !known {
			continue
		}
		switch noFallback, _ := r.intake.describe(r.source, s.Ref); {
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
