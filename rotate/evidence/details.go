package evidence

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file keeps the consumers that an agent describes in its report, and says which of them lag and why.

// detail is one consumer in an agent's report. It names what a gate waits for, and lets an admin skip it. Its
// exported fields are stored in snapshots.
type detail struct {
	Name, Pod, Why string   `json:",omitempty"`
	Generation     uint64   `json:",omitempty"`
	Issuers        []uint64 `json:",omitempty"` // see delivered.IssuerKey
	Disconnected   bool     `json:",omitempty"`
	Verifier       string   `json:",omitempty"` // see verifiers.Parse

	assurance   string // see assuranceOf
	unconfirmed string // why the assurance is only syncwire.Delivered, if the agent has said
	verified    bool   // see isVerified

	// The next six fields are those of the same names in chanceryv1.ReportedConsumer.
	id, workload        string
	exited, recent      bool
	oneDomain, narrowed bool
	until               time.Time // when its SVIDs expire, if it is disconnected and its agent has said
	needsAction         bool      // only in a result of lagging
	files               bool      // see hasUnconfirmedFiles
}

// detailsOf returns up to limit consumers of a report, and the number of the others.
func detailsOf(m *chanceryv1.ConsumersState, limit int) (all []detail, omitted int) {
	reported := m.GetDetails()
	if len(reported) == 0 { // istiod's report names only what lags, without issuers
		for _, c := range m.GetLagging() {
			all = append(all, detail{Name: c.GetName(), Why: c.GetWhy(), Generation: c.GetGeneration(), Issuers: []uint64{0}})
		}
		return all, 0
	}
	all = make([]detail, min(len(reported), limit))
	for i := range all {
		c := reported[i]
		all[i] = detail{
			Name: shortenCopy(c.GetName(), maxName), Pod: shortenCopy(c.GetPod(), maxName),
			Why: shortenCopy(c.GetWhy(), maxWhy), Generation: c.GetGeneration(), Disconnected: !c.GetConnected(),
			Verifier: verifiers.Parse(c.GetVerifier()).ID(), verified: isVerified(c),
			id: shortenCopy(c.GetId(), maxID), workload: shortenCopy(c.GetWorkload(), maxName), exited: c.GetExited(),
			recent: c.GetRecent(), oneDomain: c.GetOneDomain(), narrowed: c.GetNarrowed(),
			files: hasUnconfirmedFiles(c),
		}
		if c.GetUntil().IsValid() {
			all[i].until = c.GetUntil().AsTime()
		}
		all[i].assurance, all[i].unconfirmed = assuranceOf(c)
		for _, id := range c.GetIssuers()[:min(len(c.GetIssuers()), maxHeld)] {
			all[i].Issuers = append(all[i].Issuers, delivered.IssuerKey(id))
		}
	}
	return all, len(reported) - len(all) + int(m.GetOmitted())
}

// assuranceOf returns the evidence that a consumer uses new roots: syncwire.Proven, Acknowledged or Delivered. For
// Delivered, which means that the roots were only sent, unconfirmed is the reason. A consumer that could acknowledge
// but has acknowledged no roots, like a writer whose reload fails, is also Delivered.
func assuranceOf(c *chanceryv1.ReportedConsumer) (assurance, unconfirmed string) {
	assurance, why, _ := strings.Cut(c.GetAssurance(), ": ")
	acknowledgesNothing := c.GetGeneration() == 0 && c.GetWhy() != "" && !c.GetRecent()
	switch {
	case assurance == syncwire.Acknowledged && acknowledgesNothing:
		return syncwire.Delivered, shortenCopy(c.GetWhy(), maxWhy)
	case assurance == syncwire.Acknowledged, assurance == syncwire.Proven:
		return assurance, ""
	}
	return syncwire.Delivered, shortenCopy(why, maxWhy)
}

// shortenCopy is shorten for text that is kept: the result does not pin the memory of a longer s.
func shortenCopy(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.Clone(shorten(s, limit))
}

// lagging returns the consumers of a report that have not reached the goal, each with a reason. Connected ones come
// first, because an override is sure to break them.
func (x *report) lagging(a *target) (all []detail) {
	const oldSVID = "still has an SVID from the old issuer"
	holdsOld := a.oldExpiry(x.held) > 0
	all = x.heldBy(a)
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

// rank sorts connected consumers before disconnected ones.
func (d detail) rank() int {
	if d.Disconnected {
		return 1
	}
	return 0
}

// summary explains why an agent lags, in one line that fits a status record. It counts the consumers that do not fit.
func (x *report) summary(a *target) (string, wait.Reason) {
	var parts []string
	if x.stream == nil {
		parts = append(parts, fmt.Sprintf("disconnected since %s; its last reported certificate expires at %s",
			formatMillis(max(x.at, x.closed)), formatSeconds(x.lastExpiry())))
	}
	lagging := x.lagging(a)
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
