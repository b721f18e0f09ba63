package handover

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// lagTime is how long a replica may lack what another has published. It exceeds a healthy replica's waits for
	// siblings and agents.
	lagTime = 8 * time.Second
	// forgetTime is how long a report of another replica counts.
	forgetTime = 15 * time.Second
	// The interval at which a replica that is behind closes its streams doubles from firstRepeat to lastRepeat. A
	// further version, which may be a revocation, shortens it to newsRepeat.
	firstRepeat, newsRepeat, lastRepeat = 10 * time.Second, 20 * time.Second, 5 * time.Minute
)

// lag describes what other replicas have published and this one has not. It is zero if there is nothing. A report is
// the news that another replica has published a version, from a call of Told or from its status record.
type lag struct {
	version, newest uint64    // the first and the highest version that were reported
	first, last     time.Time // when the first and the latest report were made
	told            time.Time // of the last report by a ready replica

	moved  time.Time     // when the streams were last closed; zero until the replica is behind
	repeat time.Duration // until they are closed again
}

// Told records that a ready replica has published a version. It reports whether this one lacks it.
func (w *Watcher) Told(version uint64) (lacks bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if lacks = w.report(version, now); lacks {
		w.lag.told = now
	}
	return lacks
}

// report records that another replica had published a version at a time. The caller holds mu.
func (w *Watcher) report(version uint64, at time.Time) (lacks bool) {
	w.expire()
	if version <= w.published.Load() || time.Since(at) > forgetTime {
		return false
	}
	l := &w.lag
	if l.version == 0 {
		*l = lag{version: version, first: at}
	}
	if version > l.newest {
		l.newest = version
		l.repeat = min(l.repeat, newsRepeat)
	}
	l.last = clock.Later(l.last, at)
	return true
}

// expire ends the lag if this replica has caught up, or no other is known to be better off. The caller holds mu.
func (w *Watcher) expire() {
	l := &w.lag
	if l.version == 0 || (l.version > w.published.Load() && time.Since(l.last) <= forgetTime) {
		return
	}
	if !l.moved.IsZero() {
		w.config.Standing.SetBehind(false)
		w.config.Logger.Info("this replica accepts agents again", "version", w.published.Load())
	}
	*l = lag{}
}

// recorded returns the highest version that a running replica's status record shows as published, and when the records
// were read.
//
// A record shows only what its replica has acknowledged, and a replica acknowledges a revocation shortly before it
// signs the CRLs. So a record counts only if its replica has acknowledged more than this one, and also every version
// that it has resolved.
func (w *Watcher) recorded() (version uint64, read time.Time) {
	read, _ = w.config.Records.Fresh()
	own := w.config.Records.Mine().Acknowledged
	for _, r := range w.config.Records.Others() {
		if r.Acknowledged > own && r.Acknowledged >= r.Resolved && r.RunsFor(time.Now()) > 0 {
			version = max(version, r.Acknowledged)
		}
	}
	return version, read
}

// judge hands the agents over if that is due. The reports of the lag must span lagTime. Elapsed time alone is not
// enough, because the other replica may have failed too.
func (w *Watcher) judge() {
	version, read := w.recorded()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.report(version, read)
	l := &w.lag
	if l.version == 0 {
		return
	}
	w.config.Replica.Wake() // it may only have missed a notification
	w.config.Records.Wake()
	if l.last.Sub(l.first) < lagTime || time.Since(l.moved) < l.repeat {
		return
	}
	if l.moved.IsZero() {
		w.config.Standing.SetBehind(true)
		w.config.Logger.Warn("this replica cannot publish what another has; handing its agents over",
			"version", w.published.Load(), "other_version", l.newest)
	}
	l.moved = time.Now()
	l.repeat = min(max(2*l.repeat, firstRepeat), lastRepeat)
	w.config.Standing.HandOver()
}

// Err returns an error while this replica is behind another that is ready.
func (w *Watcher) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lag.moved.IsZero() || time.Since(w.lag.told) > forgetTime {
		return nil
	}
	return fmt.Errorf("another replica has published version %d of the authority document, and this one cannot; "+
		"check its store, its key store and its disk", w.lag.version)
}
