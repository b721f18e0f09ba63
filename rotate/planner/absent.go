package planner

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// absentNote tells an admin whom a rotation for a compromised key waits for, if it has no deadline.
var absentNote = "without a deadline, the rotation waits at most " + text.Duration(phases.AbsentWait) +
	" for consumers that are disconnected or have exited. Running proxies that cannot be told to renew, such as " +
	"Istio's, ztunnel and Linkerd's, still hold it; --deadline or `chancery rotate deadline 2m` ends that wait too"

// absentWaits applies phases.AbsentWait to plans and estimates.
type absentWaits struct {
	config    *Config
	lifetimes *lifetimes
}

// until returns when the rotation of a request stops waiting for absent consumers, or zero if it never does.
func (aw *absentWaits) until(doc *document.Document, q Request, now time.Time) time.Time {
	switch {
	case q.Reason != document.ReasonCompromised || q.Deadline != 0:
		return time.Time{}
	case q.running && doc.Rotating(aw.config.Domain) != nil:
		return phases.AbsentUntil(doc.Of(aw.config.Domain), now)
	}
	return now.Add(phases.AbsentWait)
}

// silenceLimit returns the latest time until which any consumer that does not respond holds the rotation of a request.
// It is zero if only the expiry of its certificates limits that, as for a proxy without an agent.
func (aw *absentWaits) silenceLimit(doc *document.Document, q Request, now time.Time) time.Time {
	until := aw.until(doc, q, now)
	e := phases.Evidence{
		StatusRecords: aw.config.StatusRecords.All(), LeafTTL: aw.config.LeafTTL, HasClusters: aw.config.HasClusters,
	}
	if until.IsZero() || !phases.OnlyAgents(doc, doc.OrEmpty(aw.config.Domain), e, now) {
		return time.Time{}
	}
	return clock.Later(until, now).Add(phases.AbsentMargin)
}

// limitPhases lowers the estimates of a rotation to what silenceLimit allows, and returns that limit. It returns zero
// if it has changed nothing. All phases share one wait for absent consumers, which it counts under distribute.
func (aw *absentWaits) limitPhases(all []PlannedPhase, doc *document.Document, q Request, now time.Time) time.Time {
	const longest = phases.AbsentWait + phases.AbsentMargin
	limit := aw.silenceLimit(doc, q, now)
	if limit.IsZero() || aw.lifetimes.longest(now) <= longest {
		return time.Time{}
	}
	for i := range all {
		switch p := &all[i]; p.Phase {
		case document.PhaseDistribute:
			p.Most = max(longest, p.Least+propagationEstimate)
		case document.PhaseReissue:
			p.Most = phases.AbsentMargin
			if aw.config.Distributor != nil {
				p.Most += aw.config.Distributor.ReissueTime()
			}
		case document.PhaseRetire:
			p.Most = phases.AbsentMargin
		}
	}
	return limit
}

// limited returns the earlier of an expiry and a result of silenceLimit.
func limited(expiry, limit time.Time) time.Time {
	if limit.IsZero() || expiry.Before(limit) {
		return expiry
	}
	return limit
}
