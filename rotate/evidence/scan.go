package evidence

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file scans the ledger to build the evidence for the status record. A consumer is behind if it has not reached
// the goal. It is settled if another replica lists it as behind, but it has since confirmed here that it reached the
// goal.

// target is a goal in the form that entries are compared with.
type target struct {
	generation uint64   // the bundle generation that consumers must have; 0 for any
	leave      []uint64 // the issuers whose certificates must be replaced, as delivered.IssuerKey
	now        int64    // milliseconds

	lifetime time.Duration // see Config.Lifetime

	from       string // the trust domain that a migration leaves
	pinnedOnly bool   // only the clients that ask for that domain by name count
	gated      bool   // a gate depends on the goal

	planned, live  bool // see document.Goal
	awaitDelivered bool // see Config.AwaitDelivered

	skips    bool // an admin's skips apply
	forecast bool // it is not the goal of the current phase
}

func (l *Ledger) targetOf(g document.Goal, now time.Time) target {
	a := target{now: now.UnixMilli(), from: g.From, pinnedOnly: g.PinnedOnly, gated: !g.IsZero() && !g.Shown}
	a.skips = true
	if g.PinnedOnly {
		return a
	}
	a.lifetime = l.config.Lifetime
	a.planned = g.Planned
	a.live = g.Live
	a.awaitDelivered = g.Switching && l.config.AwaitDelivered
	a.generation = g.Generation
	for _, id := range g.Leave {
		a.leave = append(a.leave, Leaf{Issuer: id}.key())
	}
	return a
}

// isLeaving reports whether certificates of an issuer must be replaced. Issuer 0 may be any.
func (a *target) isLeaving(issuer uint64) bool {
	return issuer == 0 || slices.Contains(a.leave, issuer)
}

// oldExpiry returns the last expiry among the certificates that must be replaced, or 0 if none of them is still valid.
func (a *target) oldExpiry(all []leaf) (end uint32) {
	for _, x := range all {
		if a.isLeaving(x.issuer) {
			end = max(end, x.until)
		}
	}
	if int64(end)*1000 <= a.now || len(a.leave) == 0 {
		return 0
	}
	return end
}

func formatSeconds(end uint32) string { return text.Time(time.Unix(int64(end), 0)) }

func formatMillis(at int64) string { return text.Time(time.UnixMilli(at)) }

// judge reports whether a consumer lags behind the goal. It formats a reason only if explain is set, because a scan
// needs few of them.
func (e *entry) judge(a *target, explain bool) (v verdict) {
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
	if !e.agent {
		if a.generation > 0 && e.minGeneration < a.generation && len(e.issued) > 0 {
			markBehind(v.lastExpiry, false, e.silenceReason)
		}
		if end := a.oldExpiry(e.issued); end > 0 {
			markBehind(end, false, e.silenceReason)
		}
		return v
	}
	unreported := func() (string, wait.Reason) {
		if e.recovered && len(e.reports) == 0 {
			return "has not reported to this server since its restart; its last certificate expires by " +
				formatSeconds(v.lastExpiry), wait.Follows
		}
		return fmt.Sprintf(
			"it was issued a certificate at %s that expires at %s, and has not reported to this server since",
			formatMillis(e.issued[len(e.issued)-1].at), formatSeconds(v.lastExpiry)), wait.Follows
	}
	for i := range e.reports {
		x := &e.reports[i]
		reported := func() (string, wait.Reason) { return x.summary(a) }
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
	if e.minGeneration < a.generation && len(e.reports) == 0 {
		markBehind(v.lastExpiry, false, unreported)
	}
	if end := a.oldExpiry(e.issued); end > 0 {
		markBehind(end, false, unreported)
	}
	return v
}

// silenceReason explains why a client lags.
func (e *entry) silenceReason() (string, wait.Reason) {
	return fmt.Sprintf("has not called again since %s; its certificate expires at %s",
		formatMillis(e.respondedAt), formatSeconds(e.lastExpiry())), wait.Follows
}

// confirmedAfter reports whether a consumer has confirmed its state after a time. If not, ask reports whether it is a
// connected agent, from which a report can be requested.
func (e *entry) confirmedAfter(after time.Time) (proved, ask bool) {
	t := after.UnixMilli()
	if !e.agent {
		return e.confirmedAt > t, false
	}
	for i := range e.reports {
		x := &e.reports[i]
		proved = proved || x.at > t
		ask = ask || x.stream != nil
	}
	return proved, !proved && ask
}

// confirmedSince reports whether the consumer has confirmed its state at or after t.
func (e *entry) confirmedSince(t time.Time) bool {
	proved, _ := e.confirmedAfter(t.Add(-time.Millisecond))
	return proved
}

// scanResult lists the lagging and the settled consumers.
type scanResult struct {
	statusrecord.Evidence
	needReports bool // a fresh report could clear or settle an agent
	unsettled   int  // how many consumers that other replicas list are not settled here
	// awaited counts what can still improve within moments: connected agents that lag or have yet to confirm their
	// state, and the untracked consumers.
	awaited   int
	untracked bool // it lists consumers without an entry, whose progress does not mark the ledger as dirty
}

// findings is what a scan collects from the entries, besides the scanResult.
type findings struct {
	sample []statusrecord.Laggard // descriptions of lagging consumers, from which fitToRecord picks the most useful
	// judged has the consumers that the previous process listed. The value is true if this process has newer evidence.
	judged   map[uint64]bool
	pins     *pinned
	programs census
	failed   newest
	use      rootUse
	clients  bool // a workload gets its certificates without an agent
}

// scan evaluates all consumers, and drops those that have expired or terminated. The caller holds mu.
func (l *Ledger) scan(now time.Time) (out scanResult) {
	out.Goal = l.goal
	a := l.targetOf(l.goal, now)
	f := findings{judged: map[uint64]bool{}}
	// Calls in progress come first: one that has finished by now has its entry in the shards.
	l.addUntracked(&out, &f.sample, now)
	out.awaited = len(out.Behind)
	out.untracked = len(out.Behind) > 0
	inherits := l.inherits() && !l.previous.listed
	if inherits {
		for _, b := range l.previous.behind {
			f.judged[b.Consumer] = false
		}
	}
	f.pins = newPinned(&a, l.failures.expire(now))
	earliest := l.earliest(now).Unix()
	for i := range l.shards {
		l.scanShard(&out, &f, &l.shards[i], &a, now, earliest)
	}
	f.sample = append(f.sample, f.pins.report(&out, l.peerLagging, f.judged)...)
	if inherits && !l.leavesUnknown(now) { // after the shards and the pins, which both update judged
		l.addInherited(&out, &f.sample, f.judged, now)
	}
	maps.DeleteFunc(l.terminated, func(_ uint64, t termination) bool { return now.Sub(t.at) > terminationMemory })
	l.fitToRecord(&out.Evidence, f.sample, &a, now)
	out.unsettled = len(l.peerLagging) - len(out.Settled)
	out.Verifiers = f.programs.counts()
	out.Failure = f.failed.record()
	f.use.record(&out.Evidence)
	unknownClients := (!out.Lost.IsZero() || inherits) && !l.previous.onlyAgents
	if !f.clients && !unknownClients {
		out.Clients = statusrecord.NoClients
	}
	return out
}

// scanShard evaluates the consumers of one shard. earliest is Ledger.earliest in Unix seconds. The caller holds mu.
func (l *Ledger) scanShard(out *scanResult, f *findings, s *shard, a *target, now time.Time, earliest int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for consumer, e := range s.all {
		l.checkNewAgent(consumer, e, now)
		e, v := l.classify(consumer, e, *a)
		if failures := e.failures(); l.since != 0 && len(failures) > 0 && !l.isExcluded(e) {
			f.failed.add(failures)
		}
		// An absent agent may be about to report to another replica, so this one must not settle it.
		lagsButExcluded := v.behind && (v.isExcluded() || v.reason == wait.Absent)
		switch {
		case v.reason == wait.Expired:
			certain := int64(v.lastExpiry) <= earliest // otherwise it counts again once the clock is corrected
			if certain || e.connected() {
				l.dropExpired(s, consumer, e, a)
			}
			continue
		case v.reason == wait.Gone:
			l.setAside(s, consumer, e, f.judged)
			continue
		case v.reason.Waits():
			out.addBehind(consumer, e, v, a)
			f.addSample(consumer, e, v, a)
		case !lagsButExcluded: // another replica may know of a certificate beyond the exclusion
			l.addIfSettled(out, consumer, e)
			l.settleStandIns(out, e)
		}
		f.pins.add(e, v.lastExpiry)
		f.clients = f.clients || (!e.agent && !isCommand(e.holder))
		if l.verifiesHere(consumer, e, v) {
			if v.reason != wait.Absent {
				f.programs.add(consumer, e)
			}
			l.countRootUse(&f.use, e, v, a, now)
		}
		// Unless the consumer was decided here or has confirmed its state, the previous process's verdict applies.
		decidedHere := v.reason.Waits() || e.skipped || lagsButExcluded
		if _, inherited := f.judged[consumer]; inherited && (decidedHere || e.confirmedSince(l.start)) {
			f.judged[consumer] = true
		}
	}
}

// addBehind lists a consumer that a gate waits for. The caller holds the shard.
func (out *scanResult) addBehind(consumer uint64, e *entry, v verdict, a *target) {
	out.Behind = append(out.Behind,
		statusrecord.Behind{Consumer: consumer, Until: time.Unix(int64(v.until), 0).UTC(), Here: v.here})
	out.needReports = out.needReports || e.reportWouldHelp(a)
	if v.here {
		out.awaited++
	}
}

// addSample describes a lagging consumer, if there is room. Those that need action have a separate limit.
func (f *findings) addSample(consumer uint64, e *entry, v verdict, a *target) {
	needsAction := v.why != ""
	if (needsAction && len(f.sample) < statusrecord.MaxBehind) || len(f.sample) < 10*statusrecord.MaxSample {
		f.sample = append(f.sample, e.recorded(consumer, a, v))
	}
}

// recorded describes a lagging consumer for the status record.
func (e *entry) recorded(consumer uint64, a *target, v verdict) statusrecord.Laggard {
	why, reason := e.explain(a, v)
	return statusrecord.Laggard{Consumer: consumer, Name: e.displayName(), Why: shorten(why, statusrecord.MaxWhy),
		Reason: reason}
}

// checkNewAgent stops assuming that an agent has the roots that came with its first SVID from this process. The agent
// may have older consumers if another replica lists it, or if some certificates have no entry. The caller holds mu and
// the shard.
func (l *Ledger) checkNewAgent(consumer uint64, e *entry, now time.Time) {
	if !e.agent || e.minGeneration == 0 {
		return
	}
	if _, listed := l.peerLagging[consumer]; listed || now.Before(l.unlisted()) {
		e.minGeneration = 0
	}
}

// forget removes a released consumer, also from the journal. The caller holds the shard.
func (l *Ledger) forget(s *shard, consumer uint64) {
	delete(s.all, consumer)
	l.count.Add(-1)
	l.journal.addRelease(consumer)
}

// earliest returns the earliest that the true time can be.
func (l *Ledger) earliest(now time.Time) time.Time {
	if l.config.Clock == nil {
		return now
	}
	return l.config.Clock.Earliest(now)
}

// addInherited adds the consumers that the previous process listed, unless this one has judged them.
func (l *Ledger) addInherited(out *scanResult, sample *[]statusrecord.Laggard, judged map[uint64]bool, now time.Time) {
	for _, b := range l.previous.behind {
		if judged[b.Consumer] || !now.Before(b.Until) {
			continue
		}
		b.Here = false
		out.Behind = append(out.Behind, b)
		if len(*sample) < 10*statusrecord.MaxSample {
			*sample = append(*sample, statusrecord.Laggard{
				Consumer: b.Consumer, Name: "a consumer from before this server's last start",
				Why: "has not reported to this server since",
			})
		}
	}
}

// addIfSettled adds a consumer that has reached the goal to the settled ones, if another replica lists it and it has
// confirmed its state since. The caller holds mu and the shard.
func (l *Ledger) addIfSettled(out *scanResult, consumer uint64, e *entry) {
	since, listed := l.peerLagging[consumer]
	if !listed {
		return
	}
	switch proved, ask := e.confirmedAfter(l.window.confirmAfter(e, since)); {
	case proved || e.skipped:
		out.Settled = append(out.Settled, consumer)
	case ask:
		out.needReports = true
		out.awaited++
	}
}

// reportWouldHelp reports whether a connected agent lags because of an issued certificate that its next report would
// cover. The caller holds the shard.
func (e *entry) reportWouldHelp(a *target) bool {
	if a.oldExpiry(e.issued) == 0 || a.now-e.issued[len(e.issued)-1].at <= deliveryTime.Milliseconds() {
		return false
	}
	return e.connected()
}

// dropExpired removes a consumer whose certificates have all expired, and logs it if it is an agent that was lagging.
// The caller holds the shard.
func (l *Ledger) dropExpired(s *shard, consumer uint64, e *entry, a *target) {
	if e.connected() {
		return
	}
	delete(s.all, consumer)
	l.count.Add(-1)
	if x, known := e.lastResponse(); known {
		l.absent.put(clientHolder(new(delivered.Holder), e.client, x))
	}
	if (a.generation > 0 || len(a.leave) > 0) && e.agent {
		before := *a
		before.now = 0
		if e.judge(&before, false).behind {
			l.dropLog.Do(func() {
				l.config.Logger.Info(
					"no longer waiting for an agent: it did not report before its last certificate from this server "+
						"expired", "agent", e.name)
			})
		}
	}
}

// addUntracked adds the consumers without an entry: calls in progress, and the server's own certificate. Their names
// are hashed into consumer IDs and must not change. The caller holds mu.
func (l *Ledger) addUntracked(out *scanResult, sample *[]statusrecord.Laggard, now time.Time) {
	if l.goal.IsZero() || l.goal.PinnedOnly {
		return
	}
	add := func(name, what, why string, until time.Time) {
		c := hash(name, l.config.StatusRecords.Replica(), what)
		out.Behind = append(out.Behind,
			statusrecord.Behind{Consumer: c, Until: until.Truncate(time.Second).Add(time.Second).UTC()})
		// Another replica may show the name.
		name = fmt.Sprintf("replica %.100s, %s", l.config.StatusRecords.Replica(),
			strings.Replace(name, "this server's", "its", 1))
		*sample = append([]statusrecord.Laggard{{Consumer: c, Name: name, Why: why}}, *sample...)
	}
	const what = "certificates that are being signed"
	if !l.awaitEntering() {
		add(what, "", "a moment ago", now.Add(l.config.MaxLifetime))
	}
	l.calls.Range(func(k, c any) bool {
		if k := k.(callKey); c.(*Calls).n.Load() > 0 &&
			(slices.Contains(l.goal.Leave, k.issuer) || k.generation < l.goal.Generation) {
			add(what, fmt.Sprintf("%s %d", k.issuer, k.generation), fmt.Sprintf(
				"by issuer %s, with bundle generation %d, a moment ago", k.issuer, k.generation),
				now.Add(l.config.MaxLifetime))
		}
		return true
	})
	if l.config.Own == nil {
		return
	}
	own := l.config.Own.Leaf()
	if own == nil || !now.Before(own.NotAfter) {
		return
	}
	if issuer := hex.EncodeToString(own.AuthorityKeyId); slices.Contains(l.goal.Leave, issuer) {
		add("this server's own certificate", "", "is from issuer "+issuer, own.NotAfter)
	}
}

// fitToRecord sorts and truncates the evidence for a status record. Lost covers every lagging consumer that is not
// listed. The caller holds mu.
func (l *Ledger) fitToRecord(e *statusrecord.Evidence, sample []statusrecord.Laggard, a *target, now time.Time) {
	maxBehind, maxSettled := l.config.StatusRecords.EvidenceLimit()
	e.Behind = l.withoutSettled(e.Behind, maxBehind)
	slices.SortFunc(e.Behind, func(a, b statusrecord.Behind) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), b.Until.Compare(a.Until))
	})
	// A consumer without an entry, such as the server's own certificate, may also be inherited from the previous process.
	e.Behind = slices.CompactFunc(e.Behind, func(a, b statusrecord.Behind) bool { return a.Consumer == b.Consumer })
	e.Settled = collect.Distinct(e.Settled)
	lost := time.Unix(l.overflowExpiry.Load(), 0)
	if !l.leavesUnknown(now) {
		lost = clock.Later(lost, l.previous.lost)
		if !l.inherits() {
			lost = clock.Later(lost, l.previous.unlisted)
		}
	}
	if len(e.Behind) > maxBehind {
		for _, b := range e.Behind[maxBehind:] {
			lost = clock.Later(lost, b.Until)
		}
		e.Behind = slices.Clone(e.Behind[:maxBehind])
	}
	e.Lost = time.Time{}
	if now.Before(lost) {
		e.Lost = lost.UTC()
	}
	e.Settled = e.Settled[:min(len(e.Settled), maxSettled)]
	e.Total = uint64(max(int64(len(e.Behind)), l.count.Load()))
	if l.window.settled != nil {
		sample = l.sampleOf(e.Behind, sample, a)
	}
	slices.SortStableFunc(sample, func(a, b statusrecord.Laggard) int {
		return cmp.Compare(reasonRank(a), reasonRank(b))
	})
	sample = slices.Clone(sample[:min(len(sample), statusrecord.MaxSample)])
	slices.SortFunc(sample, func(a, b statusrecord.Laggard) int { return cmp.Compare(a.Consumer, b.Consumer) })
	e.Sample = slices.CompactFunc(sample, func(a, b statusrecord.Laggard) bool { return a.Consumer == b.Consumer })
}

// reasonRank orders reasons: those that need action, then what an agent or a proxy reported, then the generic ones. Its
// prefix must match the generic reasons of judge and summary.
func reasonRank(l statusrecord.Laggard) int {
	if l.Cause() == wait.NeedsAction {
		return -1
	}
	for _, generic := range []string{"has not ", "it was issued"} {
		if strings.HasPrefix(l.Why, generic) {
			return 1
		}
	}
	return 0
}

// inherits reports whether the previous process's record covers the current phase, so that it lists all of that
// process's lagging consumers. The caller holds mu.
func (l *Ledger) inherits() bool {
	return l.acknowledged && l.previous.acknowledged >= l.since && l.previous.goal.Equal(l.goal) && !l.goal.IsZero()
}

// readPeers records which consumers the other replicas list as lagging, and when each was first seen there. Only a
// confirmation that is newer than that can settle one. The caller holds mu.
func (l *Ledger) readPeers(now time.Time) {
	if l.config.StatusRecords == nil {
		return
	}
	changed := l.config.StatusRecords.Changed()
	if changed == l.changed {
		return
	}
	l.changed = changed
	l.peerRecords = l.config.StatusRecords.Others()
	previous := l.peerLagging
	l.peerLagging = map[uint64]time.Time{}
	if l.goal.IsZero() {
		return
	}
	for i := range l.peerRecords {
		n := &l.peerRecords[i]
		if n.Acknowledged < l.since || !n.Evidence.Goal.Equal(l.goal) {
			continue
		}
		l.window.observe(n, now)
		for _, b := range n.Evidence.Behind {
			if !now.Before(b.Until) || len(l.peerLagging) >= maxConsumers {
				continue
			}
			since, known := previous[b.Consumer]
			if !known {
				since = now
			}
			l.peerLagging[b.Consumer] = since
		}
	}
	l.touch()
}

// Goal returns the current goal and the number of tracked consumers.
func (l *Ledger) Goal() (document.Goal, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return document.Goal{Generation: l.goal.Generation, Leave: slices.Clone(l.goal.Leave)}, int(l.count.Load())
}
