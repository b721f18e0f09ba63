// Package forecast says what a rotation waits for and when it should end, for the commands and the console. It joins
// the waits of one server's gates with the consumers of all replicas, and then goes through the remaining phases.
package forecast

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/rotate/phases"
)

const (
	// maxDelay is how late a client may call before nothing predicts when it does.
	maxDelay = time.Minute
	// moment is a wait too short to act on. A consumer that follows its agent may be that late and still count as on
	// time.
	moment = 15 * time.Second

	hurry      = "chancery rotate hurry"
	letItRenew = "let it renew"
)

// Wait is a wait with the consumer's row, if a replica has listed one.
type Wait struct {
	wait.Wait
	Row *adminv1.Laggard `json:"-"`

	length time.Duration // from the start of its phase
	others int           // how many more rows were merged into it; see Merge
}

// Forecast is the future of a rotation, if no consumer comes, goes or fails.
type Forecast struct {
	Waits []Wait // by phase
	// End is when the rotation should finish. Unless Predictable is set, it leaves out some waits.
	End         time.Time
	Predictable bool
}

// Longest returns the waits that last for more than a moment: first those without a known end, then the longest.
func Longest(all []Wait, now time.Time) []Wait {
	all = slices.DeleteFunc(Merge(all), func(w Wait) bool { return w.Ending(now) == "" })
	slices.SortStableFunc(all, LongestFirst)
	return all
}

// LongestFirst orders waits by their length, beginning with those that have no known end.
func LongestFirst(a, b Wait) int { return cmp.Compare(b.length, a.length) }

// OfPlan returns the forecast of a rotation that starts now. hurried is set for one like that of --now.
func OfPlan(p *chanceryv1.RotationProspect, c Consumers, hurried bool) Forecast {
	f := newForecast(p, c, p.GetTime().AsTime(), hurried)
	for _, phase := range p.GetPhases() {
		f.addLaterPhase(phase)
	}
	return f.Forecast
}

// OfRotation returns the forecast of a rotation in progress, at the server's time now.
func OfRotation(r *chanceryv1.Rotation, c Consumers, now time.Time) Forecast {
	if r.GetToDomain() != "" && r.GetPhase() == string(document.PhasePrepare) {
		c.Later = slices.Concat(c.Later, c.OneDomain)
	}
	f := newForecast(r.GetProspect(), c, now, document.Reason(r.GetReason()).Urgent())
	f.hurried = f.hurried || r.GetBack()
	f.begin(r.GetPhase(), r.GetSince().AsTime())
	for _, g := range r.GetGates() {
		if !g.GetPassed() {
			f.addGate(g)
		}
	}
	for _, phase := range r.GetProspect().GetPhases() {
		if phase != r.GetPhase() {
			f.addLaterPhase(phase)
		}
	}
	for i := range f.Waits {
		if w := &f.Waits[i]; w.Command == hurry && r.GetReason() == string(document.ReasonFiles) {
			w.Command = "" // it would be refused
			w.Remedy = letItRenew
			w.LastResort = ""
		}
	}
	f.Predictable = f.Predictable && r.GetPaused() == nil && r.GetTrouble() == ""
	if r.GetDeadline() != nil && r.GetLatest() != nil {
		f.End = clock.Earlier(f.End, r.GetLatest().AsTime())
	}
	return f.Forecast
}

// forecast builds a Forecast, one phase after another. Its End is that of the phases so far.
type forecast struct {
	Forecast
	prospect  *chanceryv1.RotationProspect
	consumers Consumers
	now       time.Time
	hurried   bool          // agents replace their SVIDs at once, not at their next renewal
	polling   time.Duration // for programs that poll their files; 0 if the rotation does not wait for any

	phase  string
	start  time.Time // of the phase
	prompt time.Time // when the phase ends if everything follows at once
}

func newForecast(p *chanceryv1.RotationProspect, c Consumers, now time.Time, urgent bool) *forecast {
	o := Forecast{Waits: []Wait{}, End: now, Predictable: p != nil && c.Foreseen}
	f := &forecast{Forecast: o, prospect: p, consumers: c, now: now, hurried: urgent}
	if !urgent {
		f.polling = p.GetPolling().AsDuration()
	}
	return f
}

func (f *forecast) in(p document.Phase) bool { return f.phase == string(p) }

func (f *forecast) waitsForConsumers() bool {
	return f.in(document.PhaseDistribute) || f.in(document.PhaseReissue) || f.in(document.PhaseRetire)
}

func (f *forecast) waitsForRenewals() bool { return f.in(document.PhaseReissue) && !f.hurried }

// begin makes a phase the one that waits are added to, and computes its shortest duration.
func (f *forecast) begin(phase string, start time.Time) {
	f.phase = phase
	f.start = start
	f.prompt = start.Add(time.Second)
	if f.waitsForConsumers() {
		f.prompt = start.Add(f.prospect.GetStep().AsDuration())
	}
	if f.in(document.PhaseReissue) && f.hurried {
		f.prompt = f.prompt.Add(f.prospect.GetReissueTime().AsDuration())
	}
	f.End = clock.Later(f.End, f.prompt)
}

// add adds a wait to the current phase, and extends the forecast to its end. A wait without an expected end makes the
// forecast unpredictable.
func (f *forecast) add(w Wait) {
	w.Phase = f.phase
	w.length = w.Expected.Sub(clock.Later(f.start, f.now))
	if w.Expected.IsZero() {
		w.length = math.MaxInt64
	}
	f.Waits = append(f.Waits, w)
	f.End = clock.Later(f.End, w.Expected)
	f.Predictable = f.Predictable && !w.Expected.IsZero()
}

// addGate adds what a gate of the current phase waits for.
func (f *forecast) addGate(g *chanceryv1.Gate) {
	all := collect.Map(g.GetWaits(), f.waitOf)
	if g.GetName() == phases.GateConsumers {
		all = f.withRows(all)
	}
	for _, w := range all {
		f.add(w)
	}
	f.delayFileReaders()
}

// withRows replaces the gate's sample of consumers, which is from the status records, with the replicas' lists.
func (f *forecast) withRows(all []Wait) []Wait {
	described := f.consumers.described()
	all = slices.DeleteFunc(all, func(w Wait) bool { return described[w.Consumer] })
	for _, l := range f.consumers.Now {
		all = append(all, f.currentWait(l))
	}
	connected := map[uint64]bool{}
	for _, l := range f.consumers.Later {
		connected[l.GetConsumer()] = l.GetConnected()
	}
	// A consumer that is connected to some replica, but does not lag there, is listed only by a stale record.
	for i, w := range all {
		if connected[w.Consumer] && !w.Row.GetConnected() {
			all[i].Why = "has caught up, and the gate has yet to record that"
			all[i].Expected = f.prompt
			all[i].Command = ""
			all[i].Remedy = ""
			all[i].LastResort = ""
		}
	}
	return all
}

// currentWait returns the wait for a consumer that lags now. If the consumer is already later than expected, the wait
// has no predictable end, and names a remedy.
func (f *forecast) currentWait(l *adminv1.Laggard) Wait {
	w := f.rowWait(l)
	allowed := maxDelay
	switch l.GetEnds() {
	case wait.AtOnce:
		w.Expected = f.now
	case wait.ByCalls:
		w.Expected = lastRenewal(l, time.Time{})
		// A client needs two calls: one gets what the phase requires, and the next shows that it arrived.
		if lastCall := w.Expected.Add(-l.GetInterval().AsDuration()); lastCall.Before(f.start) {
			w.Expected = w.Expected.Add(l.GetInterval().AsDuration())
		}
	case wait.ByAgent:
		allowed = moment
		w.Expected = f.prompt
		switch renewal := lastRenewal(l, time.Time{}); {
		case !f.in(document.PhaseReissue) || !renewal.After(f.prompt): // no renewal delays the phase
		case !f.hurried:
			w.Expected = renewal
			f.offerHurry(&w)
		case f.now.After(f.prompt) && renewal.Sub(f.now) < moment: // hurried later, or slower than foreseen
			w.Expected = renewal
		}
	}
	if f.now.Sub(w.Expected) > allowed && l.GetEnds() != "" {
		w.Expected = time.Time{}
		w.Remedy = correct(l)
		w.Offer(wait.Skip(l.GetSkip()))
	}
	return w
}

// addLaterPhase adds a phase that has not begun. Of the consumers that follow by renewing, it lists only the slowest.
func (f *forecast) addLaterPhase(phase string) {
	f.begin(phase, f.End)
	for _, w := range f.prospect.GetLater() {
		if w.GetPhase() == phase {
			f.add(f.waitOf(w))
		}
	}
	f.addPolling()
	if !f.waitsForConsumers() {
		return
	}
	var last Wait
	for _, l := range f.consumers.Later {
		w := f.rowWait(l)
		switch ends := l.GetEnds(); {
		case ends == wait.ByCalls:
			w.Expected = lastRenewal(l, f.start).Add(l.GetInterval().AsDuration())
			w.Why = "is the last client without an agent to renew twice"
		case ends == wait.ByAgent && f.waitsForRenewals():
			w.Expected = lastRenewal(l, f.start)
			w.Why = "is the last agent to renew its SVIDs"
			f.offerHurry(&w)
		// The consumer's SVID expires during this phase, or the consumer needs an admin and so holds the first phase.
		case w.Expected.After(f.start), ends == "" && f.in(document.PhaseDistribute):
			f.add(w)
			continue
		}
		if w.Expected.After(clock.Later(last.Expected, f.start)) {
			last = w
		}
	}
	if last.Row != nil {
		f.add(last)
	}
	f.delayFileReaders()
}

// lastRenewal returns when a consumer will have renewed all its certificates after a time; zero if it has none. The
// agent's or client's listed renewal times are projected forward by its interval.
func lastRenewal(l *adminv1.Laggard, after time.Time) (last time.Time) {
	interval := max(l.GetInterval().AsDuration(), time.Second)
	for _, t := range l.GetRenewals() {
		at := t.AsTime()
		switch passed := after.Sub(at); {
		case l.GetEnds() == wait.ByAgent && passed > interval/3: // its later renewals are at random times, so estimate
			at = after.Add(interval * 2 / 3)
		case passed > 0:
			at = after.Add(interval - passed%interval)
		}
		last = clock.Later(last, at)
	}
	return last
}

// rowWait returns the wait for a consumer, with its end if that is an expiry, or the end of the wait for absent ones.
func (f *forecast) rowWait(l *adminv1.Laggard) Wait {
	w := wait.Wait{Gate: phases.GateConsumers, Who: Who(l), Why: l.GetWhy(), Consumer: l.GetConsumer()}
	w.Remedy = remedyOf(l)
	w.Offer(wait.Skip(l.GetSkip()))
	if l.GetEnds() == wait.ByExpiry {
		w.Expected = rpc.Time(l.GetUntil())
		if until := f.prospect.GetAbsentUntil(); until != nil && l.GetAbsent() {
			end := clock.Later(until.AsTime(), f.now).Add(f.prospect.GetStep().AsDuration())
			if end.Before(w.Expected) {
				w.Expected = end
				w.Remedy = leaveBehind(l)
			}
		}
		w.Until = w.Expected
	}
	return Wait{Wait: w, Row: l}
}

// waitOf converts a wait from the API. One with a fixed duration counts from the start of the current phase.
func (f *forecast) waitOf(x *chanceryv1.RotationWait) Wait {
	w := wait.Wait{
		Gate: x.GetGate(), Who: x.GetWho(), Why: x.GetWhy(), Expected: rpc.Time(x.GetExpected()),
		Until: rpc.Time(x.GetUntil()), Command: x.GetCommand(), Consumer: x.GetConsumer(), Remedy: x.GetRemedy(),
		LastResort: x.GetLastResort(), Phase: f.phase,
	}
	if lasts := x.GetLasts().AsDuration(); lasts > 0 {
		w.Expected = f.start.Add(lasts)
		w.Lasts = lasts
	}
	return Wait{Wait: w}
}
