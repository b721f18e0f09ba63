package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
)

// This file judges the other replicas by the document version that they acknowledge, which a replica does once its
// agents can get that version's roots and CRLs.

// lagPollInterval is the precision of the times at which a replica has fallen behind.
const lagPollInterval = 5 * time.Second

// awaitedVersion is a version that a replica has not acknowledged, and when that was first seen.
type awaitedVersion struct {
	version uint64
	since   time.Time
}

// lagWatch finds the replicas that do not acknowledge the document. It keeps a time for each awaited version, so that a
// later change of the document does not restart the clock.
type lagWatch struct {
	domain        trust.Domain
	authority     *authority.Manager
	statusRecords *statusrecord.Store

	mu      sync.Mutex
	awaited map[uint64][]awaitedVersion // by the replica's process, so that a restart begins anew; oldest first
}

// Run looks for replicas that fall behind between two status reports.
func (w *lagWatch) Run(ctx context.Context) error {
	return task.Loop{Every: lagPollInterval}.Run(ctx, task.Do(func() { w.problems() }))
}

// problems reports the running replicas that have been behind for too long. Silent ones have other findings.
func (w *lagWatch) problems() (all []health.Finding) {
	w.mu.Lock()
	defer w.mu.Unlock()
	doc := w.authority.Document()
	now := time.Now()
	before := w.awaited
	w.awaited = map[uint64][]awaitedVersion{}
	for _, n := range w.statusRecords.Others() {
		live := slices.ContainsFunc(doc.Live(), func(l document.LogState) bool { return l.ID == n.LogID })
		if !live || n.RunsFor(now) == 0 || n.Acknowledged >= doc.Version {
			continue
		}
		awaited := slices.DeleteFunc(before[n.Instance],
			func(a awaitedVersion) bool { return a.version <= n.Acknowledged })
		late := len(awaited) > 0 && now.Sub(awaited[0].since) >= health.Grace("replica.behind")
		if len(awaited) == 0 || (!late && awaited[len(awaited)-1].version < doc.Version) {
			awaited = append(awaited, awaitedVersion{doc.Version, now})
		}
		w.awaited[n.Instance] = awaited
		// due is the newest version that the replica should have by now. A late replica should have them all. Before
		// that, a revocation or a taint has a shorter grace period, if a heartbeat shows that the replica has not just
		// crashed.
		due := doc.Version
		if !late { // see newestBefore
			due = newestBefore(awaited, now, n.Seen)
		}
		if lacks := w.lacks(doc, n.Acknowledged, due); late || lacks != "" {
			all = append(all, health.Found("replica.behind", health.CriticalIf(lacks != ""), "replica "+n.Replica,
				"has not served version %d of the document for %s; the newest is %d%s", awaited[0].version,
				health.Span(now.Sub(awaited[0].since)), doc.Version, lacks))
		}
	}
	return all
}

// newestBefore returns the newest version that a replica has had time to confirm before its heartbeat, or 0.
func newestBefore(awaited []awaitedVersion, now, heartbeat time.Time) (version uint64) {
	for _, a := range awaited {
		if min(now.Sub(a.since), heartbeat.Sub(a.since)) >= health.Grace("revocation.unconfirmed") {
			version = a.version
		}
	}
	return version
}

// lacks returns a clause that names a taint or a revocation which a replica lacks, or "". It considers the versions
// after acknowledged, up to and including due.
func (w *lagWatch) lacks(doc *document.Document, acknowledged, due uint64) string {
	missed := func(version uint64) bool { return acknowledged < version && version <= due }
	// A replica that has the taint still serves the stolen root until it has each phase of the replacement.
	replaces := func(r *document.Rotation) bool {
		return r != nil && r.Reason == document.ReasonCompromised && missed(r.Version)
	}
	s := doc.Of(w.domain)
	replaced := slices.ContainsFunc(s.Past, func(p document.PastRotation) bool { return replaces(&p.Rotation) })
	if missed(s.TaintedAt) || replaces(s.Rotation) || replaced {
		return ", so its agents may still trust a tainted key"
	}
	for _, r := range doc.Revocations(w.domain) {
		if missed(r.Version) {
			return ", so its agents may lack the revocation of " + r.Predicate.String()
		}
	}
	return ""
}
