package evidence

import (
	"cmp"
	"fmt"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file compares a consumer's certificates, roots and programs with the goal. The classifier adds the other rules.

// verdict is a consumer's state relative to a goal.
type verdict struct {
	// reason says whether a rotation waits for it. For an agent, only explain gives the exact reason to wait.
	reason wait.Reason
	why    string // set if it needs action; see explain

	behind     bool   // it has not reached the goal, whether or not it counts
	here       bool   // it is connected, and lags according to its own report
	until      uint32 // how long it counts as lagging at most
	lastExpiry uint32 // of any certificate that it may hold
}

// needsAction makes a lagging consumer wait for an admin.
func (v *verdict) needsAction(why string) {
	v.reason = wait.NeedsAction
	v.why = statusrecord.NeedsAction + why
}

// mayRun reports whether a consumer may be in use. If so, its programs count, whether or not a gate waits for it.
func (v *verdict) mayRun() bool { return v.reason != wait.Expired && v.reason != wait.Gone }

// isExcluded reports whether a consumer can never renew.
func (v *verdict) isExcluded() bool { return v.reason == wait.Excluded || v.reason == wait.CutOff }

// judge reports whether a consumer lags behind the goal. It formats a reason only if explain is set, because a scan
// needs few of them.
func (a *target) judge(e *entry, explain bool) (v verdict) {
	v.lastExpiry = e.lastExpiry()
	if int64(v.lastExpiry)*1000 <= a.now {
		return v
	}
	markBehind := func(until uint32, here bool, why func() (string, wait.Reason)) {
		v.behind = true
		v.until = max(v.until, until)
		v.here = v.here || here
		if explain && v.why == "" {
			v.why, v.reason = why()
		}
	}
	if !e.isAgent {
		silent := func() (string, wait.Reason) { return silenceReason(e), wait.Follows }
		if a.generation > 0 && e.minGeneration < a.generation && len(e.issued) > 0 {
			markBehind(v.lastExpiry, false, silent)
		}
		if end := a.oldExpiry(e.issued); end > 0 {
			markBehind(end, false, silent)
		}
		return v
	}
	unreported := func() (string, wait.Reason) {
		if e.recovered && len(e.agent.reports) == 0 {
			return "has not reported to this server since its restart; its last certificate expires by " +
				formatSeconds(v.lastExpiry), wait.Follows
		}
		return fmt.Sprintf(
			"it was issued a certificate at %s that expires at %s, and has not reported to this server since",
			formatMillis(e.issued[len(e.issued)-1].at), formatSeconds(v.lastExpiry)), wait.Follows
	}
	for i := range e.agent.reports {
		x := &e.agent.reports[i]
		reported := func() (string, wait.Reason) { return a.summary(x) }
		lacksGeneration := a.generation > 0 && x.generation < a.generation
		if x.stream == nil && x.lastExpiry() == 0 && len(e.issued) > 0 { // it precedes the first SVID
			reported = unreported
			lacksGeneration = lacksGeneration && e.minGeneration < a.generation
		}
		if lacksGeneration {
			markBehind(v.lastExpiry, x.stream != nil, reported)
		}
		if end := a.oldExpiry(x.held); end > 0 {
			markBehind(end, x.stream != nil, reported)
		}
	}
	if e.minGeneration < a.generation && len(e.agent.reports) == 0 {
		markBehind(v.lastExpiry, false, unreported)
	}
	if end := a.oldExpiry(e.issued); end > 0 {
		markBehind(end, false, unreported)
	}
	return v
}

// silenceReason explains why a client lags.
func silenceReason(e *entry) string {
	return fmt.Sprintf("has not called again since %s; its certificate expires at %s",
		formatMillis(e.client.respondedAt), formatSeconds(e.lastExpiry()))
}

// holdForPrograms keeps a consumer lagging for its programs. A connected agent then counts beyond the expiry of its
// certificates, which is the outage that the gate must not hide.
func (a *target) holdForPrograms(e *entry, v *verdict) {
	if a.awaitDelivered && e.client.renewer != nil && len(e.issued) > 0 && !v.behind {
		v.behind = true
		v.until = v.lastExpiry
		v.why = merelyDelivered
		v.reason = wait.NeedsAction
	}
	for i := range e.agent.reports {
		x := &e.agent.reports[i]
		programsMatter := a.planned && (len(x.watched) > 0 || a.awaitDelivered)
		if !programsMatter || len(a.heldBy(x)) == 0 {
			continue
		}
		if x.stream != nil {
			v.lastExpiry = max(v.lastExpiry, a.heldUntil())
			v.here = true
		}
		v.behind = true
		v.until = v.lastExpiry
		v.why, v.reason = a.summary(x)
	}
}

// explain describes a consumer that a rotation waits for. It is separate from classify because formatting is too costly
// to do for every consumer of a scan.
func (a *target) explain(e *entry, v verdict) (why string, _ wait.Reason) {
	if v.why == "" {
		v = a.judge(e, true)
	}
	return v.why, cmp.Or(v.reason, wait.Follows)
}
