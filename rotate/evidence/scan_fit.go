package evidence

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file fits the result of a scan into a status record. The ledger's lock is held.

// fitToRecord sorts and truncates the evidence for a status record. Lost covers every lagging consumer that is not
// listed.
func fitToRecord(c *classifier, e *statusrecord.Evidence, sample []statusrecord.Laggard, a *target, now time.Time) {
	maxBehind, maxSettled := c.config.StatusRecords.EvidenceLimit()
	e.Behind = c.peers.withoutSettled(e.Behind, maxBehind, &c.phase)
	slices.SortFunc(e.Behind, func(a, b statusrecord.Behind) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), b.Until.Compare(a.Until))
	})
	// A consumer without an entry, such as the server's own certificate, may also be inherited from the previous process.
	e.Behind = slices.CompactFunc(e.Behind, func(a, b statusrecord.Behind) bool { return a.Consumer == b.Consumer })
	e.Settled = collect.Distinct(e.Settled)
	lost := c.table.overflow()
	if !c.leavesUnknown(now) {
		lost = clock.Later(lost, c.previous.lost)
		if !c.previous.covers(&c.phase) {
			lost = clock.Later(lost, c.previous.unlisted)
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
	e.Total = uint64(max(int64(len(e.Behind)), c.table.count.Load()))
	if c.peers.window.settled != nil {
		sample = sampleOf(c.table, e.Behind, sample, a)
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

// sampleOf reduces a sample to the listed consumers, and fills it up with other listed ones.
func sampleOf(t *table, listed []statusrecord.Behind, sample []statusrecord.Laggard, a *target) []statusrecord.Laggard {
	sample = slices.DeleteFunc(sample, func(x statusrecord.Laggard) bool {
		_, found := slices.BinarySearchFunc(listed, x.Consumer,
			func(b statusrecord.Behind, c uint64) int { return cmp.Compare(b.Consumer, c) })
		return !found
	})
	for _, b := range listed {
		if len(sample) >= statusrecord.MaxSample {
			break
		}
		s := t.shard(b.Consumer)
		s.mu.Lock()
		e := s.all[b.Consumer]
		if e != nil && !slices.ContainsFunc(sample, func(x statusrecord.Laggard) bool { return x.Consumer == b.Consumer }) {
			sample = append(sample, describeLaggard(b.Consumer, e, a, verdict{}))
		}
		s.mu.Unlock()
	}
	return sample
}

// describeLaggard describes a lagging consumer for the status record.
func describeLaggard(consumer uint64, e *entry, a *target, v verdict) statusrecord.Laggard {
	why, reason := a.explain(e, v)
	return statusrecord.Laggard{Consumer: consumer, Name: e.displayName(), Why: shorten(why, statusrecord.MaxWhy),
		Reason: reason}
}
