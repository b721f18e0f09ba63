package server

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// clockEvery is how often the store is asked for its time.
	clockEvery = 5 * time.Second
	// clockTimeout also bounds the error of a reading.
	clockTimeout = 3 * time.Second
)

// timedStore is a store on another host, whose clock is a witness for this one.
type timedStore interface {
	Time(context.Context) (time.Time, error)
}

// clockWatch compares this host's clock with those of the store and of the other replicas.
type clockWatch struct {
	monitor *clock.Monitor
	store   store.Store
	logger  *slog.Logger
}

// begin compares the clocks before the server signs or leads.
func (w *clockWatch) begin(ctx context.Context, records *statusrecord.Store) {
	w.readStoreClock(ctx)
	if records.Read(ctx) == nil { // the Store logs a failure, and retries
		if former, _ := records.Former(); former != nil {
			w.monitor.Resume(former.Seen)
		}
	}
}

// readStoreClock gives the store's time to the monitor, if the store has a clock. It ignores errors, because an outage
// of the store is reported elsewhere.
func (w *clockWatch) readStoreClock(ctx context.Context) {
	if st, ok := w.store.(timedStore); ok {
		ctx, cancel := context.WithTimeout(ctx, clockTimeout)
		defer cancel()
		asked := time.Now()
		storeTime, err := st.Time(ctx)
		// An answer is stale if this process was paused or suspended while it waited.
		if err == nil && time.Since(asked) <= clockTimeout && !clock.Jumped(asked, time.Now()) {
			w.monitor.Heard(clock.Store, storeTime)
		}
	}
}

// Run feeds the monitor, and logs changes of its verdict.
func (w *clockWatch) Run(ctx context.Context) error {
	objection := &task.Failure{
		Logger: w.logger, Severe: true, Message: "this server does not lead until the clocks agree",
		Recovered: "this server's clock has a majority again",
	}
	wasAhead := false
	judge := func() {
		w.monitor.Tick()
		objection.Record(ctx, w.monitor.MayLead())
		skew := w.monitor.Doubt()
		if skew.Ahead > 0 && !wasAhead {
			w.logger.Info("root rotations and the deletion of expired data wait for now", "reason", skew.Why)
		}
		wasAhead = skew.Ahead > 0
	}
	judge() // begin has read the store's clock
	return task.Loop{Every: clockEvery, Delayed: true}.Run(ctx, task.Do(func() {
		w.readStoreClock(ctx)
		judge()
	}))
}

// problems names the clocks that are in the minority, and the revocations that a wrong clock has dated.
func (w *clockWatch) problems(replica string, revocations []document.Revocation) (all []health.Finding) {
	own := health.ClockOf(replica)
	if err := w.monitor.MayLead(); errors.Is(err, clock.ErrWrong) {
		return []health.Finding{health.Found("clock.wrong", health.Critical, own,
			"stops it from issuing and leading: %v", err)}
	} else if err != nil {
		return []health.Finding{health.Found("clock.disputed", health.Critical, own, "stops it from leading: %v", err)}
	}
	for _, d := range w.monitor.Dissenters() {
		all = append(all, health.Found("clock.wrong", health.Warning, health.ClockOf(d.Witness), "is %s the majority",
			clock.Offset(d.Ahead)))
	}
	if skew := w.monitor.Doubt(); skew.Jumped {
		all = append(all, health.Found("clock.jumped", health.Warning, own, "is unconfirmed: %s", skew.Why))
	}
	return append(all, futureRevocations(revocations)...)
}

// futureRevocations reports the revocations whose cutoff has not come.
func futureRevocations(all []document.Revocation) []health.Finding {
	var future []string
	for _, r := range all {
		if clock.Future(r.Cutoff(), time.Now()) {
			future = append(future, r.Predicate.String()+" until "+text.Time(r.Cutoff()))
		}
	}
	return health.Warn("revocation.future", "some revocations", "cover new certificates", future...)
}
