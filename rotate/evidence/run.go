package evidence

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
)

// This file keeps the evidence in the replica's status record up to date. It also announces the maximum NotAfter,
// counts the calls in progress, and takes over the evidence of the replica's previous process.

const (
	// tick is the interval between scans while consumers change.
	tick = time.Second
	// consumersPerTick spaces the passes over a large ledger, so that they take a small share of a core.
	consumersPerTick = 25_000
	// minRest is the minimum time between scans while a compromised key is replaced, when each change causes one.
	minRest = 25 * time.Millisecond
	// urgentInterval and urgentBurst limit the status writes that skip the usual delay.
	urgentInterval, urgentBurst = 20 * time.Second, 3
	// scanInterval is the maximum interval between scans, and the minimum between repeated requests for reports.
	scanInterval = 10 * time.Second
	// slowScanInterval applies to a goal that no gate waits for, where each renewal would otherwise cause a status
	// write.
	slowScanInterval = 5 * time.Minute
	// minLeeway and maxLeeway bound leeway. The maximum is two heartbeat intervals, so that one failed heartbeat does
	// not delay issuance.
	minLeeway, maxLeeway = 20 * time.Second, 2 * statusrecord.HeartbeatInterval
	// announceTimeout is how long a certificate waits for a later maximum NotAfter to be announced.
	announceTimeout = 2 * time.Second
	// announceBackoff is how long no certificate waits after that has timed out.
	announceBackoff = 10 * time.Second
	// returnTime is how long agents have to connect and report after a recovery. They retry within 10 s.
	returnTime = 30 * time.Second
)

// leeway is how far beyond a new certificate's expiry the announced maximum NotAfter lies. After a crash a rotation
// waits that much longer, so it is small for short lifetimes, at the cost of more status writes.
func (l *Ledger) leeway() time.Duration { return min(maxLeeway, max(minLeeway, l.config.MaxLifetime)) }

// Calls counts the calls in progress that use one issuer and one bundle generation. Their consumers are not in the
// ledger yet.
type Calls struct{ n atomic.Int64 }

// Enter counts a call that may also use a second issuer. It must be called from the callback of the function Enter.
func (c *Calls) Enter() { c.n.Add(1) }

// Leave finishes a call. Its certificates must have been recorded in the ledger.
func (c *Calls) Leave() { c.n.Add(-1) }

// Enter begins a call: of selects the issuer and returns its Calls, or nil if there is none. A scan of the counters
// that follows a change of issuer misses no call that began with the previous issuer.
func Enter[T any](l *Ledger, of func() (T, *Calls)) T {
	l.entering.Add(1)
	defer l.entering.Add(-1)
	x, c := of()
	if c != nil {
		c.n.Add(1)
	}
	return x
}

// awaitEntering waits until no call is between selecting its issuer and incrementing its counter, which takes
// nanoseconds. It returns false if it gives up.
func (l *Ledger) awaitEntering() bool {
	for range 10_000 {
		if l.entering.Load() == 0 {
			return true
		}
		runtime.Gosched()
	}
	return false
}

// callKey is the issuer and the bundle generation that a call uses.
type callKey struct {
	issuer     string
	generation uint64
}

// Calls returns the counter for an issuer ID in hex and a bundle generation.
func (l *Ledger) Calls(issuer string, generation uint64) *Calls {
	if c, ok := l.calls.Load(callKey{issuer, generation}); ok {
		return c.(*Calls)
	}
	c, _ := l.calls.LoadOrStore(callKey{issuer, generation}, new(Calls))
	return c.(*Calls)
}

// ErrClosed means that the server has written its final status record and signs nothing more.
var ErrClosed = errors.New("the server is stopping")

// Reserve must precede signing. It returns at once unless the certificate would expire after the maximum NotAfter
// announced to other replicas; then it waits briefly for a new announcement. If the store is unreachable, issuance does
// not block, but the certificate must expire by the returned time, because that is how long the others wait for a
// replica that is declared dead. A zero time means no limit.
func (l *Ledger) Reserve(ctx context.Context, notAfter time.Time) (until time.Time, err error) {
	if l.closed.Load() {
		return until, ErrClosed
	}
	b := l.config.StatusRecords
	if b == nil || notAfter.Unix() <= b.Announced() {
		return until, nil
	}
	if !l.announceLater(notAfter) {
		return l.fallbackExpiry(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for notAfter.Unix() > b.Announced() {
		select {
		case <-ctx.Done():
			l.mu.Lock()
			l.announceFailed = time.Now()
			l.mu.Unlock()
			l.config.Logger.Warn(
				"cannot announce a longer certificate lifetime to other replicas; using the default lifetime",
				"not_after", notAfter.UTC(), "usual", l.config.Lifetime)
			return l.fallbackExpiry(), nil
		case <-ticker.C:
		}
	}
	return until, nil
}

// fallbackExpiry returns the latest expiry that needs no announcement: that of the default lifetime, or the announced
// maximum if that is later.
func (l *Ledger) fallbackExpiry() time.Time {
	until := time.Now().Add(l.config.Lifetime)
	if announced := time.Unix(l.config.StatusRecords.Announced(), 0); announced.After(until) {
		return announced
	}
	return until
}

// announceLater requests the announcement of a later maximum NotAfter, and reports whether to wait for it.
func (l *Ledger) announceLater(notAfter time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.announceFailed.IsZero() && now.Sub(l.announceFailed) < announceBackoff {
		return false
	}
	if lifetime := notAfter.Sub(now) + time.Second; lifetime > time.Duration(l.maxLifetime.Load()) {
		l.maxLifetime.Store(int64(lifetime))
	}
	if l.inheritOnce() {
		if l.maxNotAfter.Before(notAfter) {
			l.maxNotAfter = time.Time{} // force the next step now
		}
		ahead := l.nextMaxNotAfter(now)
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) {
			e.MaxNotAfter = clock.Later(e.MaxNotAfter, ahead)
		})
		l.config.StatusRecords.Hurry()
	}
	return true
}

// SetReportRequester sets the function that requests fresh reports from the connected agents.
func (l *Ledger) SetReportRequester(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requestReports = f
}

// SetSiblingCRLs publishes statusrecord.Evidence.SiblingCRLs in this replica's status record.
func (l *Ledger) SetSiblingCRLs(issuers string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.siblingCRLs = issuers
	if l.acknowledged { // otherwise Acknowledge writes it
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) { e.SiblingCRLs = issuers })
		l.config.StatusRecords.Hurry()
	}
}

// Acknowledge writes to the replica's status record that it has applied a document version, together with its evidence
// for the goal. Since is the version that set the goal.
func (l *Ledger) Acknowledge(ctx context.Context, version, since uint64, goal document.Goal) error {
	b := l.config.StatusRecords
	if _, known := b.Former(); !known { // the status records have not been read yet
		if err := b.Read(ctx); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.inheritOnce()
	if len(goal.Leave) > statusrecord.MaxLeave {
		return errors.New("too many issuers are being retired at once")
	}
	// Between rotations no gate reads the lagging and settled consumers, so an enrollment need not cost a pass over all
	// consumers.
	idle := l.since == 0 && since == 0 && l.goal.IsZero() && goal.IsZero()
	if l.acknowledged && idle && now.Sub(l.lastScan) < scanInterval {
		b.Own(func(n *statusrecord.Record) { n.Acknowledged = version })
		return nil
	}
	if !l.acknowledged || !l.goal.Equal(goal) || l.since != since {
		l.phase = phase{true, goal, since}
		l.peerLagging = map[uint64]time.Time{}
		l.changed = nil
		l.window = window{}
		l.resume()
		if goal.Compromised { // each other replica's first record for the phase may need one more write
			l.urgentWrites = rate.NewLimiter(rate.Every(urgentInterval), urgentBurst+len(b.Others()))
		}
	}
	l.goal = goal // Equal ignores some fields
	l.failures.enabled.Store(goal.Live)
	l.readPeers(now)
	e := l.buildEvidence(now)
	b.Own(func(n *statusrecord.Record) {
		n.Acknowledged = version
		n.Evidence = e.Evidence
	})
	if goal.Compromised {
		l.touch() // Run begins to follow the other replicas' records
	}
	return nil
}

// inheritOnce loads the previous process's evidence, unless it has already. It returns false until statusrecord.Store
// has read the store. The caller holds mu.
func (l *Ledger) inheritOnce() bool {
	n, known := l.config.StatusRecords.Former()
	if l.inherited || !known {
		return l.inherited
	}
	l.inherited = true
	l.inherit(n)
	l.asInherited = l.previous
	covered := coverage{Instances: []uint64{l.config.StatusRecords.Mine().Instance}, Unlisted: l.unlisted()}
	if n != nil { // its record stays in the store until this process writes one
		covered.Instances = append(covered.Instances, n.Instance)
	}
	l.journal.cover(covered)
	return true
}

// inherit loads the evidence from the previous process's status record n, which is nil if there is none, and determines
// how long its unknown consumers count. The caller holds mu.
func (l *Ledger) inherit(n *statusrecord.Record) {
	if n == nil {
		l.previous.onlyAgents = !l.config.HasClusters
		// Without a record, the certificates of an earlier process count until they must have expired. After a
		// recovery, which discards all records, the agents get only the time to return.
		if l.config.Served {
			l.previous.lost = l.start.Add(l.config.MaxLifetime + time.Minute)
		} else if l.start.Before(l.config.Recovered.Add(l.config.MaxLifetime)) {
			l.previous.lost = l.start.Add(returnTime)
		}
		return
	}
	n = redated(n, l.start)
	e := &n.Evidence
	l.previous = previousProcess{
		goal: e.Goal, acknowledged: n.Acknowledged, behind: e.Behind, lost: e.Lost, maxNotAfter: e.MaxNotAfter,
		unlisted: e.MaxNotAfter, onlyAgents: e.Clients == statusrecord.NoClients,
		hadFiles: e.HasFiles(wait.FilesPresent), hadConfirmedFiles: e.HasFiles(wait.FilesConfirmed),
	}
	switch {
	case slices.Contains(l.restored.Instances, n.Instance): // no other process has run since
		l.previous.unlisted = l.plausible(l.restored.Unlisted, e)
		l.previous.listed = !time.Now().Before(l.previous.unlisted)
		if l.fromSnapshot && l.previous.lost.After(l.previous.unlisted) {
			// Lost also covered consumers that did not fit in the record, but the snapshot has those.
			l.previous.lost = l.previous.unlisted
		}
	case e.MaxNotAfter.IsZero(): // it has announced no maximum NotAfter
		l.previous.lost = l.start.Add(l.config.MaxLifetime + time.Minute)
	// After a stale record, it may have kept signing while cut off from the store, beyond the announced maximum.
	case l.start.Sub(n.Seen) > l.leeway():
		if span := min(e.MaxNotAfter.Sub(n.Seen), l.config.MaxLifetime+l.leeway()); span > 0 {
			l.previous.maxNotAfter = l.start.Add(span)
			l.previous.unlisted = l.previous.maxNotAfter
		}
	}
}

// unlisted returns when the last certificate expires whose holder has no entry. The caller holds mu.
func (l *Ledger) unlisted() time.Time {
	return slices.MaxFunc([]time.Time{l.previous.unlisted, l.previous.lost, time.Unix(l.overflowExpiry.Load(), 0)},
		time.Time.Compare)
}

// buildEvidence scans the consumers, and requests reports from the agents if that would help. The caller holds mu.
func (l *Ledger) buildEvidence(now time.Time) scanResult {
	l.dirty.Store(false)
	l.lastScan = now
	l.followClock(now)
	e := l.scan(now)
	e.MaxNotAfter = l.nextMaxNotAfter(now)
	e.SiblingCRLs = l.siblingCRLs
	e.NextBundleKey = l.nextBundleKey
	l.awaited = e.awaited
	if l.goal.Compromised && e.untracked {
		l.touch()
	}
	if l.requestReports != nil && e.needReports {
		l.requestFreshReports(now)
	}
	return e
}

// requestFreshReports requests reports from the agents, unless it did so recently. Only a report that is newer than
// another replica's listing settles an agent. So while a compromised key is replaced, each replica's first record for a
// phase allows another request. The caller holds mu.
func (l *Ledger) requestFreshReports(now time.Time) {
	joined := l.window.lastJoined
	switch {
	case l.goal.Compromised && now.Sub(joined) < minRest: // an answer in the listing's millisecond would not count
		l.touch()
	case (l.goal.Compromised && joined.After(l.lastRequest)) || now.Sub(l.lastRequest) >= scanInterval:
		l.lastRequest = now
		l.requestReports()
	}
}

// touch records that the evidence may have changed.
func (l *Ledger) touch() {
	if l.dirty.Load() || l.dirty.Swap(true) {
		return
	}
	notify.Wake(l.touched)
}

// rest returns the minimum time between two scans. The caller holds mu.
func (l *Ledger) rest() time.Duration {
	if l.goal.Compromised {
		return max(minRest, tick*time.Duration(l.count.Load())/consumersPerTick)
	}
	return tick * time.Duration(l.count.Load()/consumersPerTick)
}

// nextMaxNotAfter returns the maximum NotAfter to announce. It moves in steps, so that not every scan changes the
// status record. The caller holds mu.
func (l *Ledger) nextMaxNotAfter(now time.Time) time.Time {
	next := now.Add(time.Duration(l.maxLifetime.Load()) + l.leeway())
	if clock.Future(l.latestClock, now) && l.maxNotAfter.Sub(now) > l.config.MaxLifetime+2*l.leeway() {
		l.maxNotAfter = time.Time{} // announced by a clock that was ahead
	}
	if now.After(l.latestClock) {
		l.latestClock = now.Round(0)
	}
	if last := l.latestExpiry(now); last.After(next) {
		next = last
	}
	next = clock.Later(next, l.previous.maxNotAfter) // no other record covers the previous process
	if next = next.Add(time.Second).Truncate(time.Second).UTC(); next.Sub(l.maxNotAfter) >= scanInterval {
		l.maxNotAfter = next
	}
	return l.maxNotAfter
}

// updateRecord updates this replica's status record if that is due. The caller holds mu.
func (l *Ledger) updateRecord(now time.Time) {
	b := l.config.StatusRecords
	if !l.inheritOnce() {
		return
	}
	l.readPeers(now)
	if !l.acknowledged { // keep the previous process's evidence, and only raise the maximum NotAfter
		b.SetEvidence(func(e *statusrecord.Evidence) {
			if ahead := l.nextMaxNotAfter(now); ahead.After(e.MaxNotAfter) {
				e.MaxNotAfter = ahead
			}
		})
		if b.Announced() < l.maxNotAfter.Add(-l.leeway()).Unix() { // this process has announced nothing yet
			b.Hurry()
		}
		return
	}
	// Announce before a certificate has to wait for it.
	if b.Announced() < now.Add(time.Duration(l.maxLifetime.Load())+l.leeway()/2).Unix() {
		ahead := l.nextMaxNotAfter(now)
		b.SetEvidence(func(e *statusrecord.Evidence) { e.MaxNotAfter = ahead })
		b.Hurry()
	}
	age := now.Sub(l.lastScan)
	hasNews := !l.goal.IsZero() && l.dirty.Load()
	due := (hasNews && age >= l.rest()) || age >= scanInterval
	if l.goal.Shown {
		due = age >= slowScanInterval || l.failing.Swap(false)
	}
	if due {
		awaited := l.awaited
		e := l.buildEvidence(now)
		unblocked := false
		b.SetEvidence(func(record *statusrecord.Evidence) {
			unblocked = l.mayUnblock(&e, record, awaited)
			*record = e.Evidence
		})
		if unblocked && l.urgentWrites.AllowN(now, 1) { // a gate may be waiting for this change
			b.Hurry()
		}
	}
}

// mayUnblock reports whether a gate may be waiting for what a scan changes in the status record. awaited is the number
// of consumers that the previous scan waited for. The caller holds mu.
func (l *Ledger) mayUnblock(e *scanResult, record *statusrecord.Evidence, awaited int) bool {
	noneBehind := len(e.Behind) == 0 && len(record.Behind) > 0
	settledMore := len(e.Settled) > len(record.Settled)
	// With several replicas, each lists agents that have moved to another, so no list becomes empty.
	donePart := e.awaited == 0 && (awaited > 0 || settledMore)
	urgentPartDone := l.goal.Compromised && donePart
	settledAll := e.unsettled == 0 && settledMore
	otherVerifiers := !l.goal.IsZero() && !e.SameVerifiers(record)
	return noneBehind || urgentPartDone || settledAll || otherVerifiers || e.Failure != record.Failure
}

// Run keeps the replica's status record up to date until ctx is canceled.
func (l *Ledger) Run(ctx context.Context) error {
	if l.config.StatusRecords == nil {
		<-ctx.Done()
		return nil
	}
	ticker := time.NewTicker(tick / 50)
	defer ticker.Stop()
	for slowedDown, ticked := false, true; ; {
		var peers <-chan struct{}
		var rested <-chan time.Time
		l.mu.Lock()
		// While a compromised key is replaced, a gate must not wait for the next tick.
		eager := l.goal.Compromised && !l.goal.IsZero() && !l.goal.Shown
		if ticked || eager {
			l.updateRecord(time.Now())
		}
		if eager {
			if peers = l.changed; l.dirty.Load() {
				rested = time.After(max(time.Until(l.lastScan.Add(l.rest())), minRest))
			}
		}
		if l.inherited && !slowedDown { // fast polling is needed only for the first announcement
			slowedDown = true
			ticker.Reset(tick)
		}
		l.mu.Unlock()
		if ticked {
			l.journal.maintain()
		}
		ticked = false
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			ticked = true
		case <-l.touched:
		case <-peers:
		case <-rested:
		}
	}
}

// close writes the final status record. Nothing is signed afterwards, so it withdraws the announced leeway.
func (l *Ledger) close() {
	l.closed.Store(true)
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.inheritOnce() {
		return
	}
	signing := !l.awaitEntering()
	l.calls.Range(func(_, c any) bool { signing = signing || c.(*Calls).n.Load() > 0; return true })
	var e statusrecord.Evidence
	if l.acknowledged {
		e = l.buildEvidence(now).Evidence
	} else {
		e = l.config.StatusRecords.Mine().Evidence
	}
	if !signing {
		e.MaxNotAfter = time.Unix(max(l.latestExpiry(now).Unix(), now.Unix()), 0).UTC()
		e.MaxNotAfter = clock.Later(e.MaxNotAfter, l.previous.maxNotAfter)
		if err := l.save(now); err != nil {
			l.config.Logger.Warn("cannot save the consumers; after the restart, rotations may wait for longer",
				"reason", err.Error())
		}
	}
	l.config.StatusRecords.SetEvidence(func(record *statusrecord.Evidence) { *record = e })
}

// SetNextBundleKey publishes whether this replica can sign with the next bundle key, in its status record.
func (l *Ledger) SetNextBundleKey(answer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := l.nextBundleKey != answer
	l.nextBundleKey = answer
	if changed && l.acknowledged { // otherwise Acknowledge writes it
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) { e.NextBundleKey = answer })
		l.config.StatusRecords.Hurry()
	}
}
