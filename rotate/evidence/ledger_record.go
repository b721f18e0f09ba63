package evidence

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file keeps the evidence in the replica's status record up to date.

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
	idle := l.phase.since == 0 && since == 0 && l.phase.goal.IsZero() && goal.IsZero()
	if l.phase.acknowledged && idle && now.Sub(l.pacer.lastScan) < scanInterval {
		b.Own(func(n *statusrecord.Record) { n.Acknowledged = version })
		return nil
	}
	if !l.phase.acknowledged || !l.phase.goal.Equal(goal) || l.phase.since != since {
		l.phase = phase{true, goal, since}
		l.peers.beginPhase()
		l.resume()
		if goal.Compromised { // each other replica's first record for the phase may need one more write
			l.pacer.resetUrgentWrites(len(b.Others()))
		}
	}
	l.phase.goal = goal // Equal ignores some fields
	l.Lockouts.enabled.Store(goal.Live)
	l.readPeers(now)
	e := l.buildEvidence(now)
	b.Own(func(n *statusrecord.Record) {
		n.Acknowledged = version
		n.Evidence = e.Evidence
	})
	if goal.Compromised {
		l.changes.touch() // Run begins to follow the other replicas' records
	}
	return nil
}

// resume marks the recovered consumers that the previous process had seen reach the current goal, so that a crash does
// not restart a phase. The caller holds mu.
func (l *Ledger) resume() {
	if !l.previous.covers(&l.phase) {
		return
	}
	behind := collect.Set(l.previous.behind, func(b statusrecord.Behind) uint64 { return b.Consumer })
	l.table.each(func(consumer uint64, e *entry) {
		if e.recovered && !behind[consumer] && !e.agent.isStandIn { // a stand-in may be newer than the record
			e.reached = l.phase.since
		}
	})
}

// inheritOnce loads the previous process's evidence, unless it has already. It returns false until statusrecord.Store
// has read the store. The caller holds mu.
func (l *Ledger) inheritOnce() bool {
	n, known := l.config.StatusRecords.Former()
	if l.previous.inherited || !known {
		return l.previous.inherited
	}
	l.previous.inherit(n)
	if l.table.journal == nil {
		return true
	}
	unlisted := l.previous.lastUnlisted(l.table.overflow())
	covered := coverage{Instances: []uint64{l.config.StatusRecords.Mine().Instance}, Unlisted: unlisted}
	if n != nil { // its record stays in the store until this process writes one
		covered.Instances = append(covered.Instances, n.Instance)
	}
	l.table.journal.cover(covered)
	return true
}

// readPeers reads the other replicas' status records, if they have changed. The caller holds mu.
func (l *Ledger) readPeers(now time.Time) {
	if l.peers.read(l.config.StatusRecords, &l.phase, now) {
		l.changes.touch()
	}
}

// buildEvidence scans the consumers, and requests reports from the agents if that would help. The caller holds mu.
func (l *Ledger) buildEvidence(now time.Time) scanResult {
	l.pacer.beginScan(now)
	l.previous.followClock(now)
	pass := scan{rules: l.classifier(), inFlight: l.InFlight, dropLog: l.dropLog, now: now}
	e := pass.run()
	e.MaxNotAfter = l.announced.next(now)
	e.SiblingCRLs = l.siblingCRLs
	e.NextBundleKey = l.nextBundleKey
	l.pacer.finishScan(&e, l.phase.goal, l.peers.window.lastJoined, now)
	return e
}

// updateRecord updates this replica's status record if that is due. The caller holds mu.
func (l *Ledger) updateRecord(now time.Time) {
	b := l.config.StatusRecords
	if !l.inheritOnce() {
		return
	}
	l.readPeers(now)
	if !l.phase.acknowledged { // keep the previous process's evidence, and only raise the maximum NotAfter
		b.SetEvidence(func(e *statusrecord.Evidence) {
			if ahead := l.announced.next(now); ahead.After(e.MaxNotAfter) {
				e.MaxNotAfter = ahead
			}
		})
		if b.Announced() < l.announced.maxNotAfter.Add(-l.config.leeway()).Unix() { // this process has announced nothing yet
			b.Hurry()
		}
		return
	}
	// Announce before a certificate has to wait for it.
	if b.Announced() < now.Add(l.announced.longest+l.config.leeway()/2).Unix() {
		ahead := l.announced.next(now)
		b.SetEvidence(func(e *statusrecord.Evidence) { e.MaxNotAfter = ahead })
		b.Hurry()
	}
	if l.pacer.takeDue(l.phase.goal, now) {
		awaited := l.pacer.awaited
		e := l.buildEvidence(now)
		unblocked := false
		b.SetEvidence(func(record *statusrecord.Evidence) {
			unblocked = e.mayUnblock(record, l.phase.goal, awaited)
			*record = e.Evidence
		})
		if unblocked && l.pacer.urgentWrites.AllowN(now, 1) { // a gate may be waiting for this change
			b.Hurry()
		}
	}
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
		eager := l.phase.goal.Compromised && !l.phase.goal.IsZero() && !l.phase.goal.Shown
		if ticked || eager {
			l.updateRecord(time.Now())
		}
		if eager {
			if peers = l.peers.changed; l.changes.dirty.Load() {
				rested = time.After(max(time.Until(l.pacer.lastScan.Add(l.pacer.rest(l.phase.goal))), minRest))
			}
		}
		if l.previous.inherited && !slowedDown { // fast polling is needed only for the first announcement
			slowedDown = true
			ticker.Reset(tick)
		}
		l.mu.Unlock()
		if ticked && l.table.journal != nil {
			l.table.journal.maintain()
		}
		ticked = false
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			ticked = true
		case <-l.changes.touched:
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
	signing := !l.InFlight.awaitEntering() || len(l.InFlight.inUse()) > 0
	var e statusrecord.Evidence
	if l.phase.acknowledged {
		e = l.buildEvidence(now).Evidence
	} else {
		e = l.config.StatusRecords.Mine().Evidence
	}
	if !signing {
		e.MaxNotAfter = l.announced.final(now)
		l.saveSnapshot(now)
	}
	l.config.StatusRecords.SetEvidence(func(record *statusrecord.Evidence) { *record = e })
}

// saveSnapshot saves the consumers, if a file is configured. The caller holds mu, and nothing is being signed.
func (l *Ledger) saveSnapshot(now time.Time) {
	if l.config.File == "" {
		return
	}
	instance := l.config.StatusRecords.Mine().Instance
	if err := l.snapshot.save(instance, l.previous.lastUnlisted(l.table.overflow()), now); err != nil {
		l.config.Logger.Warn("cannot save the consumers; after the restart, rotations may wait for longer",
			"reason", err.Error())
	}
}

// SetSiblingCRLs publishes statusrecord.Evidence.SiblingCRLs in this replica's status record.
func (l *Ledger) SetSiblingCRLs(issuers string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.siblingCRLs = issuers
	if l.phase.acknowledged { // otherwise Acknowledge writes it
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) { e.SiblingCRLs = issuers })
		l.config.StatusRecords.Hurry()
	}
}

// SetNextBundleKey publishes whether this replica can sign with the next bundle key, in its status record.
func (l *Ledger) SetNextBundleKey(answer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := l.nextBundleKey != answer
	l.nextBundleKey = answer
	if changed && l.phase.acknowledged { // otherwise Acknowledge writes it
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) { e.NextBundleKey = answer })
		l.config.StatusRecords.Hurry()
	}
}
