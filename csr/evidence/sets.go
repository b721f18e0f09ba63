package evidence

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
)

// aim is a goal as entries are held against it.
type target struct {
	generation uint64
	leave      []uint64
	kin        bool  // the bundle has other trust domains of the same authority
	now        int64 // milliseconds

	from       string // see document.Goal
	pinnedOnly bool
	gated      bool // a gate depends on the goal
}

func (l *Ledger) targetOf(g document.Goal, now time.Time) target {
	a := target{now: now.UnixMilli(), from: g.From, pinnedOnly: g.PinnedOnly, gated: !g.IsZero() && !g.Shown}
	if g.PinnedOnly {
		return a
	}
	a.generation, a.kin = g.Generation, !g.IsZero() && l.config.Kin != nil && l.config.Kin()
	for _, id := range g.Leave {
		a.leave = append(a.leave, Leaf{Issuer: id}.key())
	}
	return a
}

// isLeaving reports whether certificates of an issuer must be replaced. Issuer 0 may be any.
func (a *target) isLeaving(issuer uint64) bool { return issuer == 0 || slices.Contains(a.leave, issuer) }

// leaves returns when the last of some certificates ends that should be left behind; 0: there is none.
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

// verdict is how a consumer stands to a goal.
type verdict struct {
	behind bool
	here   bool   // it says so itself, and is connected
	until  uint32 // how long that counts at most
	lastExpiry   uint32 // when its last certificate ends
	why    string

	excluded bool // see WatchExclusions
}

func formatSeconds(end uint32) string { return text.Time(time.Unix(int64(end), 0)) }

func formatMillis(at int64) string { return text.Time(time.UnixMilli(at)) }

// judge holds a consumer against a goal. The words are made for those asked for only: ten thousand need none.
func (e *entry) judge(a *target, explain bool) (v verdict) {
	v.lastExpiry = e.lastExpiry(a.now)
	if int64(v.lastExpiry)*1000 <= a.now {
		return v
	}
	behind := func(until uint32, here bool, why func() string) {
		if v.behind, v.until, v.here = true, max(v.until, until), v.here || here; explain && v.why == "" {
			v.why = why()
		}
	}
	if !e.agent {
		if a.generation > 0 && e.minGeneration < a.generation && len(e.issued) > 0 {
			behind(v.lastExpiry, false, e.silenceReason)
		}
		if end := a.oldExpiry(e.issued); end > 0 {
			behind(end, false, e.silenceReason)
		}
		return v
	}
	for i := range e.reports {
		x := &e.reports[i]
		reported := func() string { return x.summary(a) }
		if x.noTable && (a.generation > 0 || len(a.leave) > 0) || a.kin && !x.readsKin || a.generation > 0 && x.generation < a.generation {
			behind(v.lastExpiry, x.stream != nil, reported)
		}
		if end := a.oldExpiry(x.held); end > 0 {
			behind(end, x.stream != nil, reported)
		}
	}
	unreported := func() string {
		if e.recovered && len(e.reports) == 0 {
			return "has not reported to this server since its restart; its last certificate expires by " + formatSeconds(v.lastExpiry)
		}
		return fmt.Sprintf(
			"it was issued a certificate at %s that expires at %s, and has not reported to this server since",
			formatMillis(e.issued[len(e.issued)-1].at), formatSeconds(v.lastExpiry))
	}
	if a.generation > 0 && len(e.reports) == 0 {
		behind(v.lastExpiry, false, unreported)
	}
	if end := a.oldExpiry(e.issued); end > 0 {
		behind(end, false, unreported)
	}
	return v
}

// called says of a client how long it has not called.
func (e *entry) silenceReason() string {
	return fmt.Sprintf("has not called again since %s; its certificate expires at %s",
		formatMillis(e.respondedAt), formatSeconds(e.lastExpiry(0)))
}

// proved reports whether it is known that a consumer which is not behind was so after some time; ask, whether it would tell if asked.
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

// heardSince reports whether the consumer has confirmed its state at or after t.
func (e *entry) confirmedSince(t time.Time) bool {
	proved, _ := e.confirmedAfter(t.Add(-time.Millisecond))
	return proved
}

// sets are what a look at all consumers gave.
type scanResult struct {
	board.Evidence
	needReports  bool // somebody would be less behind, or is settled, if it said again how it is
	unsettled int  // of those that others have as behind, so many are not settled here
}

// sets looks at all consumers. Caller holds mu.
func (l *Ledger) scan(now time.Time) (out scanResult) {
	out.Goal = l.goal
	a := l.targetOf(l.goal, now)
	var sample []board.Laggard
	l.addUntracked(&out, &sample, now) // first: who is not under way any more is in the shards
	judged := map[uint64]bool{}  // of those that the former process had as behind
	inherits := l.inherits() && !l.previous.listed
	if inherits {
		for _, b := range l.previous.behind {
			judged[b.Consumer] = false
		}
	}
	pins := newPinned(&a, l.failures.expire(now))
	for i := range l.shards {
		s := &l.shards[i]
		s.mu.Lock()
		for consumer, e := range s.all {
			v := l.evaluate(e, a)
			switch {
			case int64(v.lastExpiry)*1000 <= a.now:
				l.dropExpired(s, consumer, e, &a)
				continue
			case l.released(e):
				delete(s.all, consumer)
				l.count.Add(-1)
				l.journal.addRelease(consumer)
				continue
			case v.behind:
				out.Behind = append(out.Behind, board.Behind{Consumer: consumer, Until: time.Unix(int64(v.until), 0).UTC(), Here: v.here})
				if v.why != "" && len(sample) < board.MaxBehind || len(sample) < 10*board.MaxSample {
					why := cmp.Or(v.why, e.judge(&a, true).why)
					sample = append(sample,
						board.Laggard{Consumer: consumer, Name: e.displayName(), Why: shorten(why, board.MaxWhy)})
				}
				out.needReports = out.needReports || e.reportWouldHelp(&a)
			default:
				if since, listed := l.peerLagging[consumer]; listed {
					proved, ask := e.confirmedAfter(l.window.confirmAfter(e, since))
					if out.needReports = out.needReports || ask; proved {
						out.Settled = append(out.Settled, consumer)
					}
				}
			}
			pins.add(e, v.lastExpiry)
			// Otherwise nothing is known of it that the previous process did not know.
			if _, is := judged[consumer]; is && (v.behind || v.excluded || e.confirmedSince(l.start)) {
				judged[consumer] = true
			}
		}
		s.mu.Unlock()
	}
	sample = append(sample, pins.report(&out, l.peerLagging, judged)...)
	if inherits {
		for _, b := range l.previous.behind {
			if !judged[b.Consumer] && now.Before(b.Until) {
				b.Here = false
				out.Behind = append(out.Behind, b)
				if len(sample) < 10*board.MaxSample {
					sample = append(sample,
						board.Laggard{Consumer: b.Consumer, Name: "a consumer from before this server's last start",
							Why: "has not reported to this server since"})
				}
			}
		}
	}
	maps.DeleteFunc(l.terminated, func(_ uint64, t termination) bool { return now.Sub(t.at) > terminationMemory })
	l.fitToRecord(&out.Evidence, sample, &a, now)
	out.unsettled = len(l.peerLagging) - len(out.Settled)
	return out
}

// mayClear reports whether an agent is behind by what it was given only, and would say that it has it or not if it were asked. Caller
// holds the shard.
func (e *entry) reportWouldHelp(a *target) bool {
	if a.oldExpiry(e.issued) == 0 || a.now-e.issued[len(e.issued)-1].at <= deliveryTime.Milliseconds() {
		return false
	}
	return slices.ContainsFunc(e.reports, func(x report) bool { return x.stream != nil && !x.noTable })
}

// drop forgets who has no certificate any more, and names agents that were waited for. Caller holds the shard.
func (l *Ledger) dropExpired(s *shard, consumer uint64, e *entry, a *target) {
	if slices.ContainsFunc(e.reports, func(x report) bool { return x.stream != nil }) { // it is there, and holds nothing now
		return
	}
	delete(s.all, consumer)
	l.count.Add(-1)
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

// others adds the consumers without an entry: calls in progress, and the server's own certificate. Their names are
// hashed into consumer IDs and must not change. The caller holds mu.
func (l *Ledger) addUntracked(out *scanResult, sample *[]board.Laggard, now time.Time) {
	if l.goal.IsZero() || l.goal.PinnedOnly {
		return
	}
	add := func(name, what, why string, until time.Time) {
		c := hash(name, l.config.Board.Replica(), what)
		out.Behind = append(out.Behind, board.Behind{Consumer: c, Until: until.Truncate(time.Second).Add(time.Second).UTC()})
		*sample = append([]board.Laggard{{Consumer: c, Name: name, Why: why}}, *sample...)
	}
	const what = "certificates that are being signed"
	if !l.awaitEntering() {
		add(what, "", "a moment ago", now.Add(l.config.MaxLife))
	}
	l.calls.Range(func(k, c any) bool {
		if k := k.(callKey); c.(*Calls).n.Load() > 0 && (slices.Contains(l.goal.Leave, k.issuer) || k.generation < l.goal.Generation) {
			add(what, fmt.Sprintf("%s %d", k.issuer, k.generation), fmt.Sprintf(
				"by issuer %s, with bundle generation %d, a moment ago", k.issuer, k.generation),
				now.Add(l.config.MaxLife))
		}
		return true
	})
	if l.config.Own == nil {
		return
	}
	if issuer, end := l.config.Own(); slices.Contains(l.goal.Leave, issuer) && now.Before(end) {
		add("this server's own certificate", "", "is from issuer "+issuer, end)
	}
}

// bound puts the sets into the form of a note. Caller holds mu.
func (l *Ledger) fitToRecord(e *board.Evidence, sample []board.Laggard, a *target, now time.Time) {
	behind, settled := l.config.Board.EvidenceRoom()
	e.Behind = l.withoutSettled(e.Behind, behind)
	slices.SortFunc(e.Behind, func(a, b board.Behind) int { return cmp.Compare(a.Consumer, b.Consumer) })
	slices.Sort(e.Settled)
	lost := time.Unix(l.overflowExpiry.Load(), 0)
	if !l.inherits() && l.previous.unlisted.After(lost) {
		lost = l.previous.unlisted
	}
	if l.previous.lost.After(lost) {
		lost = l.previous.lost
	}
	if len(e.Behind) > behind {
		for _, b := range e.Behind[behind:] {
			if b.Until.After(lost) {
				lost = b.Until
			}
		}
		e.Behind = slices.Clone(e.Behind[:behind])
	}
	if e.Lost = (time.Time{}); now.Before(lost) {
		e.Lost = lost.UTC()
	}
	e.Settled = e.Settled[:min(len(e.Settled), settled)]
	e.Total = uint64(max(int64(len(e.Behind)), l.count.Load()))
	if l.window.settled != nil {
		sample = l.sampleOf(e.Behind, sample, a)
	}
	slices.SortStableFunc(sample, func(a, b board.Laggard) int { return cmp.Compare(reasonRank(a.Why), reasonRank(b.Why)) })
	sample = slices.Clone(sample[:min(len(sample), board.MaxSample)])
	slices.SortFunc(sample, func(a, b board.Laggard) int { return cmp.Compare(a.Consumer, b.Consumer) })
	e.Sample = slices.CompactFunc(sample, func(a, b board.Laggard) bool { return a.Consumer == b.Consumer })
}

// plain ranks reasons: first those that need action, then what an agent or a proxy reported, then the rest. Its
// prefixes must match the messages of this file.
func reasonRank(why string) int {
	if strings.HasPrefix(why, board.NeedsAction) {
		return -1
	}
	for _, generic := range []string{"has not called", "has not reported", "it was issued", "its consumers have"} {
		if strings.HasPrefix(why, generic) {
			return 1
		}
	}
	return 0
}

// inherits reports whether what the former process said of this goal stands: its sets had everybody. Caller holds mu.
func (l *Ledger) inherits() bool {
	return l.acknowledged && l.previous.acknowledged >= l.since && l.previous.goal.Equal(l.goal) && !l.goal.IsZero()
}

// point notes whom others have as behind. What is settled here has to be newer than that. Caller holds mu.
func (l *Ledger) readPeers(now time.Time) {
	if l.config.Board == nil {
		return
	}
	changed := l.config.Board.Changed()
	if changed == l.changed {
		return
	}
	l.changed = changed
	l.peerRecords = l.config.Board.Others()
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
	l.dirty.Store(true)
}

// Goal returns what the sets are about, and how many consumers are known.
func (l *Ledger) Goal() (document.Goal, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return document.Goal{Generation: l.goal.Generation, Leave: slices.Clone(l.goal.Leave)}, int(l.count.Load())
}
