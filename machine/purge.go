package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// round returns the interval of the background work: pruneEvery, or a quarter of a step if that is shorter.
func (r *Registry) round() time.Duration {
	if after := cmp.Or(r.document().Purge.After, r.purgeAfter); after > 0 {
		return min(pruneEvery, after/(4*purgeSteps))
	}
	return pruneEvery
}

// purge is one round of the leader: it advances the watch and, once that is safe, removes stale machines.
func (r *Registry) purge(ctx context.Context, now time.Time) error {
	settled := r.settled
	r.settled = 0 // any early return below starts the count again
	if err := r.keepWatch(ctx, now); err != nil || r.purgeAfter == 0 {
		return err
	}
	if err := r.checkReplicas(now); err != nil || backlogged(r.env.Rows) {
		return err
	}
	r.settled = settled + 1
	if r.settled <= settleRounds {
		return nil
	}
	watch := r.document().Purge
	cutoff := now.Add(-watch.After - watch.After/purgeSteps)      // a stored contact lags by up to a step
	if watch.After != r.purgeAfter || watch.Since.After(cutoff) { // the watch has not yet lasted a whole period
		return nil
	}
	stale, _ := rows.Unseen(r.env.Rows, cutoff, pruneBatch)
	if len(stale) == 0 {
		return nil
	}
	if err := r.confirmReplicas(ctx); err != nil {
		r.settled = 0
		return err
	}
	return r.remove(ctx, stale, watch, cutoff)
}

// confirmReplicas stores a new version of the document, and waits for every replica to read it. That detects a replica
// that has only just lost the store, whose status record is still recent.
func (r *Registry) confirmReplicas(ctx context.Context) error {
	var version uint64
	if err := r.env.Replica.ChangeAsLeader(ctx, func(d *document.Document) error {
		version = d.Version
		return nil
	}); err != nil {
		return err
	}
	if behind := r.waitForReplicas(ctx, version); len(behind) > 0 {
		return fmt.Errorf("replica %s does not follow the store", strings.Join(behind, ", "))
	}
	return nil
}

// keepWatch advances the document's watch, starts it again, or removes it if purging is off.
func (r *Registry) keepWatch(ctx context.Context, now time.Time) error {
	now = now.UTC().Truncate(time.Second) // compare by the wall clock, which can jump
	old := r.document().Purge
	step := r.purgeAfter / purgeSteps
	// The watch starts again, unless a case below says otherwise.
	next := document.PurgeWatch{After: r.purgeAfter, Since: now, Until: now}
	why := ""
	switch gap := now.Sub(old.Until); {
	case r.purgeAfter == 0 && old.After == 0:
		return nil
	case r.purgeAfter == 0:
		next = document.PurgeWatch{}
	case old.After != r.purgeAfter:
		why = "machines.purgeAfter is new, or the state was restored"
	case gap.Abs() > step:
		why = "the servers were down, or the clock has jumped"
	case gap < step/2: // not yet due
		return nil
	case r.fleetIsSilent(now):
		if old.Since.Before(old.Until) { // log only the first restart in a row
			why = "no machine has connected for half of machines.purgeAfter"
		}
	default:
		next.Since = old.Since
	}
	err := r.env.Replica.ChangeAsLeader(ctx, func(d *document.Document) error {
		if d.Purge.After != old.After || !d.Purge.Until.Equal(old.Until) {
			return replica.ErrUnchanged
		}
		d.Purge = next
		return nil
	})
	if err == nil && why != "" {
		r.env.Logger.Info("counting the absence of machines from now", "reason", why)
	}
	return err
}

// fleetIsSilent reports whether there are several machines, and none has been seen for half of the purge period. It is
// then more likely that they cannot reach the servers than that all are gone.
func (r *Registry) fleetIsSilent(now time.Time) bool {
	absent, seen := rows.Unseen(r.env.Rows, now.Add(-r.purgeAfter/2), 2)
	return seen == 0 && len(absent) > 1
}

// checkReplicas returns an error if a replica may have contacts that it cannot store, or disagrees about the time.
func (r *Registry) checkReplicas(now time.Time) error {
	if _, outage := r.env.Replica.Fresh(); outage != nil {
		return outage
	}
	recent := func(n statusrecord.Record) bool { return now.Sub(n.Seen).Abs() <= maxSilence }
	if silent := r.replicasWithout(recent); len(silent) > 0 {
		return fmt.Errorf("replica %s is silent, or its clock differs; if it is gone for good, run "+
			"`chancery replica forget %[1]s`", silent[0])
	}
	return nil
}

// remove deletes those of the named machines that have still not been seen since the cutoff, and audits that before and
// after. It does not block them from enrolling again.
func (r *Registry) remove(ctx context.Context, names []string, watch document.PurgeWatch, cutoff time.Time) error {
	var records []audit.Record
	uids := map[string]string{}
	for _, name := range names {
		if m := rows.Machines.Get(r.env.Rows, name); m != nil && r.lastSeen(name, m).Before(cutoff) {
			id, _ := r.id(m.Path)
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
	if err := r.env.Log.AppendAll(records); err != nil {
		return err
	}
	var purged []audit.Record
	if err := r.env.Rows.Change(ctx, func(tx *rows.Tx) error {
		if w := tx.Document().Purge; w.After != watch.After || !w.Since.Equal(watch.Since) {
			return errors.New("another replica has started the count again")
		}
		purged = nil
		for _, record := range records {
			name := record.Requester.Node
			if m := rows.Machines.Get(tx, name); m != nil && m.UID == uids[name] && r.lastSeen(name, m).Before(cutoff) {
				rows.Machines.Delete(tx, name)
				record.Event = EventPurged
				purged = append(purged, record)
			}
		}
		return nil
	}); err != nil || len(purged) == 0 {
		return err
	}
	r.env.Logger.Info("purged stale machines", "count", len(purged), "unseen_since", text.Time(cutoff))
	return r.env.Log.AppendAll(purged)
}
