package server

import (
	"context"
	"errors"
	"time"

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

// openClock compares the clocks before the server signs or leads, and keeps doing so while it runs.
func (s *core) openClock(ctx context.Context) {
	s.authority.UseClock(s.clock)
	s.readStoreClock(ctx)
	if s.statusRecords.Read(ctx) == nil { // the Store logs a failure, and retries
		if former, _ := s.statusRecords.Former(); former != nil {
			s.clock.Resume(former.Seen)
		}
	}
}

// readStoreClock gives the store's time to the monitor, if the store has a clock. It ignores errors, because an outage
// of the store is reported elsewhere.
func (s *core) readStoreClock(ctx context.Context) {
	if st, ok := s.store.(timedStore); ok {
		ctx, cancel := context.WithTimeout(ctx, clockTimeout)
		defer cancel()
		asked := time.Now()
		storeTime, err := st.Time(ctx)
		// An answer is stale if this process was paused or suspended while it waited.
		if err == nil && time.Since(asked) <= clockTimeout && !clock.Jumped(asked, time.Now()) {
			s.clock.Heard(clock.Store, storeTime)
		}
	}
}

// watchClock feeds the monitor, and logs changes of its verdict.
func (s *core) watchClock(ctx context.Context) error {
	objection := &task.Failure{
		Logger: s.logger, Severe: true, Message: "this server does not lead until the clocks agree",
		Recovered: "this server's clock has a majority again",
	}
	wasAhead := false
	judge := func() {
		s.clock.Tick()
		objection.Record(ctx, s.clock.MayLead())
		skew := s.clock.Doubt()
		if skew.Ahead > 0 && !wasAhead {
			s.logger.Info("root rotations and the deletion of expired data wait for now", "reason", skew.Why)
		}
		wasAhead = skew.Ahead > 0
	}
	judge() // openClock has read the store's clock
	return task.Loop{Every: clockEvery, Delayed: true}.Run(ctx, task.Do(func() {
		s.readStoreClock(ctx)
		judge()
	}))
}

// clockProblems names the clocks that are in the minority.
func (s *core) clockProblems() (all []health.Finding) {
	own := health.ClockOf(s.authority.ReplicaName())
	if err := s.clock.MayLead(); errors.Is(err, clock.ErrWrong) {
		return []health.Finding{health.Found("clock.wrong", health.Critical, own,
			"stops it from issuing and leading: %v", err)}
	} else if err != nil {
		return []health.Finding{health.Found("clock.disputed", health.Critical, own, "stops it from leading: %v", err)}
	}
	for _, d := range s.clock.Dissenters() {
		all = append(all, health.Found("clock.wrong", health.Warning, health.ClockOf(d.Witness), "is %s the majority",
			clock.Offset(d.Ahead)))
	}
	if skew := s.clock.Doubt(); skew.Jumped {
		all = append(all, health.Found("clock.jumped", health.Warning, own, "is unconfirmed: %s", skew.Why))
	}
	var future []string
	for _, r := range s.authority.Document().Revocations(s.settings.domain) {
		if s.issuance == nil && clock.Future(r.Cutoff(), time.Now()) { // a log shows which certificates came later
			future = append(future, r.Predicate.String()+" until "+text.Time(r.Cutoff()))
		}
	}
	return append(all, health.Warn("revocation.future", "some revocations", "cover new certificates", future...)...)
}
