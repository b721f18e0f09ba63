package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
)

// This file purges the machines that have not connected for machines.purgeAfter. An old stored contact proves little by
// itself, because contacts are also old after an outage, a restore or a jump of the clock. So a machine is purged only
// if it was absent for a whole period in which the servers were running.
//
// The leader records that period in the document as the "watch" (document.PurgeWatch): Since is when it began, and the
// leader keeps advancing Until. Each of the events above starts the watch again.

// Events of the audit log.
const (
	EventPurging audit.Event = "purging" // a stale machine is about to be removed, unless it returns first
	EventPurged  audit.Event = "purged"
)

const (
	minPurgeAfter = time.Minute
	// purgeSteps divides the purge period into steps. Contacts are stored once in each step, and the watch twice. If
	// the watch was not advanced for a whole step, it was interrupted.
	purgeSteps = 10
	// settleRounds is how many rounds in a row the leader must find all replicas healthy before it purges. Meanwhile
	// machines reconnect, and replicas store their contacts.
	settleRounds = 10
	// maxSilence is how far the time of a replica's status record may be from the leader's.
	maxSilence = 3 * statusrecord.HeartbeatInterval
)

// purger removes stale machines while this replica is the leader. Only Registry.Run changes it.
type purger struct {
	state    storedState
	contacts *contacts
	replicas otherReplicas
	log      *audit.Log
	logger   *slog.Logger

	after   time.Duration // machines.purgeAfter; 0: never
	settled int           // the leader's healthy rounds in a row; see settleRounds
}

// round returns the interval of the background work: pruneEvery, or a quarter of a step if that is shorter.
func (p *purger) round() time.Duration {
	if after := cmp.Or(p.state.document().Purge.After, p.after); after > 0 {
		return min(pruneEvery, after/(4*purgeSteps))
	}
	return pruneEvery
}

// purge is one round of the leader: it advances the watch and, once that is safe, removes stale machines.
func (p *purger) purge(ctx context.Context, now time.Time) error {
	settled := p.settled
	p.settled = 0 // any early return below starts the count again
	if err := p.keepWatch(ctx, now); err != nil || p.after == 0 {
		return err
	}
	if err := p.checkReplicas(now); err != nil || backlogged(p.state.rows) {
		return err
	}
	p.settled = settled + 1
	if p.settled <= settleRounds {
		return nil
	}
	watch := p.state.document().Purge
	cutoff := now.Add(-watch.After - watch.After/purgeSteps) // a stored contact lags by up to a step
	if watch.After != p.after || watch.Since.After(cutoff) { // the watch has not yet lasted a whole period
		return nil
	}
	stale, _ := rows.Unseen(p.state.rows, cutoff, pruneBatch)
	if len(stale) == 0 {
		return nil
	}
	if err := p.confirmReplicas(ctx); err != nil {
		p.settled = 0
		return err
	}
	return p.remove(ctx, stale, watch, cutoff)
}

// confirmReplicas stores a new version of the document, and waits for every replica to read it. That detects a replica
// that has only just lost the store, whose status record is still recent.
func (p *purger) confirmReplicas(ctx context.Context) error {
	var version uint64
	if err := p.state.replica.ChangeAsLeader(ctx, func(d *document.Document) error {
		version = d.Version
		return nil
	}); err != nil {
		return err
	}
	if behind := p.replicas.await(ctx, version); len(behind) > 0 {
		return fmt.Errorf("replica %s does not follow the store", strings.Join(behind, ", "))
	}
	return nil
}

// keepWatch advances the document's watch, starts it again, or removes it if purging is off.
func (p *purger) keepWatch(ctx context.Context, now time.Time) error {
	now = now.UTC().Truncate(time.Second) // compare by the wall clock, which can jump
	old := p.state.document().Purge
	step := p.after / purgeSteps
	// The watch starts again, unless a case below says otherwise.
	next := document.PurgeWatch{After: p.after, Since: now, Until: now}
	why := ""
	switch gap := now.Sub(old.Until); {
	case p.after == 0 && old.After == 0:
		return nil
	case p.after == 0:
		next = document.PurgeWatch{}
	case old.After != p.after:
		why = "machines.purgeAfter is new, or the state was restored"
	case gap.Abs() > step:
		why = "the servers were down, or the clock has jumped"
	case gap < step/2: // not yet due
		return nil
	case p.fleetIsSilent(now):
		if old.Since.Before(old.Until) { // log only the first restart in a row
			why = "no machine has connected for half of machines.purgeAfter"
		}
	default:
		next.Since = old.Since
	}
	err := p.state.replica.ChangeAsLeader(ctx, func(d *document.Document) error {
		if d.Purge.After != old.After || !d.Purge.Until.Equal(old.Until) {
			return replica.ErrUnchanged
		}
		d.Purge = next
		return nil
	})
	if err == nil && why != "" {
		p.logger.Info("counting the absence of machines from now", "reason", why)
	}
	return err
}

// fleetIsSilent reports whether there are several machines, and none has been seen for half of the purge period. It is
// then more likely that they cannot reach the servers than that all are gone.
func (p *purger) fleetIsSilent(now time.Time) bool {
	absent, seen := rows.Unseen(p.state.rows, now.Add(-p.after/2), 2)
	return seen == 0 && len(absent) > 1
}

// checkReplicas returns an error if a replica may have contacts that it cannot store, or disagrees about the time.
func (p *purger) checkReplicas(now time.Time) error {
	if _, outage := p.state.replica.Fresh(); outage != nil {
		return outage
	}
	recent := func(n statusrecord.Record) bool { return now.Sub(n.Seen).Abs() <= maxSilence }
	if silent := p.replicas.without(recent); len(silent) > 0 {
		return fmt.Errorf("replica %s is silent, or its clock differs; if it is gone for good, run "+
			"`chancery replica forget %[1]s`", silent[0])
	}
	return nil
}

// remove deletes those of the named machines that have still not been seen since the cutoff, and audits that before and
// after. It does not block them from enrolling again.
func (p *purger) remove(ctx context.Context, names []string, watch document.PurgeWatch, cutoff time.Time) error {
	var records []audit.Record
	uids := map[string]string{}
	for _, name := range names {
		if m := rows.Machines.Get(p.state.rows, name); m != nil && p.contacts.lastSeen(name, m).Before(cutoff) {
			id, _ := p.state.id(m.Path)
			uids[name] = m.UID
			records = append(records, audit.Record{
				Event: EventPurging, SPIFFEID: id.String(),
				Requester: audit.Requester{Method: "purge", Cluster: csr.MachineCluster, Node: name},
				Detail: fmt.Sprintf("machine %s (UID %s) by method %s as %s, last seen %s", name, m.UID, m.Method,
					m.Subject, text.Time(m.Seen())),
			})
		}
	}
	if len(records) == 0 {
		return nil
	}
	if err := p.log.AppendAll(records); err != nil {
		return err
	}
	var purged []audit.Record
	if err := p.state.rows.Change(ctx, func(tx *rows.Tx) error {
		if w := tx.Document().Purge; w.After != watch.After || !w.Since.Equal(watch.Since) {
			return errors.New("another replica has started the count again")
		}
		purged = nil
		for _, record := range records {
			name := record.Requester.Node
			m := rows.Machines.Get(tx, name)
			if m != nil && m.UID == uids[name] && p.contacts.lastSeen(name, m).Before(cutoff) {
				rows.Machines.Delete(tx, name)
				record.Event = EventPurged
				purged = append(purged, record)
			}
		}
		return nil
	}); err != nil || len(purged) == 0 {
		return err
	}
	p.logger.Info("purged stale machines", "count", len(purged), "unseen_since", text.Time(cutoff))
	return p.log.AppendAll(purged)
}
