package evidence

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// This file says which of the consumers in an agent's report lag behind the goal, and why.

// merelyDelivered is the reason for a consumer whose assurance is only syncwire.Delivered.
const merelyDelivered = statusrecord.NeedsAction + "nothing shows that it has loaded the new root " +
	"(rotation.awaitDelivered); give it a probe or a reload, or check it and override the gate"

// heldBy returns the programs and consumers of a report that a rotation waits for although they were sent the new roots
// and SVIDs.
func (a *target) heldBy(x *report) (all []detail) {
	for _, p := range x.watched {
		if d := (detail{Name: p.name, Pod: p.pod, Why: p.why}); a.waitsFor(p) {
			if p.failure != "" {
				d.Why = statusrecord.NeedsAction + d.Why
				d.needsAction = true
			}
			all = append(all, d)
		}
	}
	for _, d := range x.details {
		if a.awaitDelivered && d.assurance == syncwire.Delivered && d.Generation >= a.generation {
			d.Why = merelyDelivered
			d.needsAction = true
			if known, guessed := syncwire.OldRoots(d.unconfirmed); known || guessed {
				d.Why = statusrecord.NeedsAction + d.unconfirmed + " (rotation.awaitDelivered)"
			}
			all = append(all, d)
		}
	}
	if a.awaitDelivered && x.omittedDelivered > 0 {
		name := text.Count(int(x.omittedDelivered), "other consumer")
		all = append(all, detail{Name: name, Why: merelyDelivered, needsAction: true})
	}
	return all
}

// lagging returns the consumers of a report that have not reached the goal, each with a reason. Connected ones come
// first, because an override is sure to break them.
func (a *target) lagging(x *report) (all []detail) {
	const oldSVID = "still has an SVID from the old issuer"
	holdsOld := a.oldExpiry(x.held) > 0
	all = a.heldBy(x)
	blocking := all
	for _, d := range x.details {
		switch {
		case slices.ContainsFunc(blocking, func(o detail) bool { return o.Name == d.Name }):
			continue
		case d.Generation < a.generation:
			d.Why = cmp.Or(d.Why, "its agent has not applied the new roots")
		case holdsOld && slices.ContainsFunc(d.Issuers, a.isLeaving):
			d.Why = cmp.Or(d.Why, oldSVID)
		default:
			continue
		}
		all = append(all, d)
	}
	for _, issuer := range a.leave { // the agent also holds SVIDs that no process has fetched
		pod := x.pods[issuer]
		if pod != "" && !slices.ContainsFunc(all, func(d detail) bool { return d.Pod == pod }) {
			all = append(all, detail{Name: "pod " + pod, Pod: pod, Why: oldSVID})
		}
	}
	slices.SortStableFunc(all, func(a, b detail) int { return cmp.Compare(a.rank(), b.rank()) })
	if x.omitted > 0 && (holdsOld || x.generation < a.generation) {
		all = append(all, detail{Name: "up to " + text.Count(x.omitted, "other consumer"), Why: "not listed by name"})
	}
	return all
}

// summary explains why an agent lags, in one line that fits a status record. It counts the consumers that do not fit.
func (a *target) summary(x *report) (string, wait.Reason) {
	var parts []string
	if x.stream == nil {
		parts = append(parts, fmt.Sprintf("disconnected since %s; its last reported certificate expires at %s",
			formatMillis(max(x.at, x.closed)), formatSeconds(x.lastExpiry())))
	}
	lagging := a.lagging(x)
	reason := wait.Follows
	mayRun := func(d detail) bool { return !d.Disconnected }
	if len(parts) == 0 && !slices.ContainsFunc(lagging, mayRun) {
		reason = wait.OnlyExited
	}
	if x.stream != nil && slices.ContainsFunc(lagging, func(d detail) bool { return d.needsAction }) {
		reason = wait.NeedsAction
	}
	for _, d := range lagging {
		if x.stream != nil {
			d.Name += ": " + d.Why
		}
		parts = append(parts, d.Name)
	}
	if len(parts) == 0 {
		if x.generation < a.generation {
			return fmt.Sprintf("has not acknowledged bundle generation %d", a.generation), wait.Follows
		}
		return "has not replaced its certificates from the old issuer", wait.Follows
	}
	maxLength := statusrecord.MaxWhy - len("; and 1000 more")
	line := shorten(parts[0], maxLength)
	for i, p := range parts[1:] {
		if len(line)+len("; ")+len(p) > maxLength {
			return fmt.Sprintf("%s; and %d more", line, len(parts)-1-i), reason
		}
		line += "; " + p
	}
	return line, reason
}
