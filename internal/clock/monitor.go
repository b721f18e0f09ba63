package clock

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file decides whether a server can trust its wall clock. A witness is another clock that the server has read:
// that of the store or of another replica. Each reading is carried forward by the monotonic clock, so it can be
// compared with the wall clock at any later time.

// Store is the name of the store among the witnesses. Replicas' names cannot contain a space.
const Store = "the store"

const (
	// witnessLifetime is how long a witness keeps its vote after it was read. Replicas write their status records at
	// least once a minute.
	witnessLifetime = 2 * time.Minute
	// heartbeatAge is the highest age of a live replica's status record.
	heartbeatAge = 70 * time.Second
	// maxJumpWait limits how long irreversible work waits after a jump of the clock that no witness confirms.
	// maxGapWait limits that wait after a start long after the last status record, which is usually just downtime.
	maxJumpWait = 24 * time.Hour
	maxGapWait  = time.Hour
	// minGap is the longest downtime that raises no doubt.
	minGap = 5 * time.Minute
)

// Errors of a Monitor.
var (
	// ErrWrong means that the evidence is against this server's clock.
	ErrWrong = errors.New("this server's clock is wrong")
	// ErrDisputed means that clocks disagree, and that none has a majority.
	ErrDisputed = errors.New("the clocks disagree, and no majority shows which is right")
)

// reading is one look at a clock. shown is what that clock showed, and at is this process's time.Now at that moment.
type reading struct{ shown, at time.Time }

// lead returns how far this process's wall clock is ahead of the clock that was read. If that clock showed 12:00 five
// minutes ago by the monotonic clock, and the wall clock now shows 12:15, the lead is ten minutes. A local jump
// therefore shows at once, before any work is done with the new time.
func (r reading) lead(now time.Time) time.Duration {
	return now.Round(0).Sub(r.shown.Round(0).Add(now.Sub(r.at)))
}

// Monitor judges a server's wall clock by a vote among itself, the store and the other replicas:
//
//   - A clock in the minority is wrong. The server neither signs nor leads.
//   - In a tie, the server does not lead. It still signs unless its own clock has jumped, because clients reject a
//     certificate with wrong dates and keep their old one, whereas refusing is a certain outage.
//   - A forward jump that no witness confirms may be a suspension. The server signs and leads, but irreversible work
//     waits; see Doubt.
//
// All methods are safe for concurrent use. A nil Monitor trusts the clock.
type Monitor struct {
	mu        sync.RWMutex
	witnesses map[string]reading // by the name of the replica, or Store
	own       reading            // this process's wall clock when it was last trusted
	noticed   time.Time          // when Tick first saw it jump from own; zero if it has not
	record    reading            // see Resume; zero once it raises no more doubt
}

// NewMonitor returns a Monitor without witnesses.
func NewMonitor() *Monitor {
	now := time.Now()
	return &Monitor{witnesses: map[string]reading{}, own: reading{now, now}}
}

// Heard records what a witness's clock showed within the last seconds.
func (m *Monitor) Heard(witness string, shown time.Time) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.witnesses[witness] = reading{shown, time.Now()}
}

// Found records the time in a replica's status record whose age is unknown, and infers that replica's vote:
//
//   - If the record is recent by this clock but not by the store's, or the reverse, the replica agrees with that clock.
//   - Otherwise, if the record is recent by the replica's own earlier reading, that reading stays in effect. This
//     happens after a jump of this clock.
//   - Otherwise the replica may have stopped long ago, and has no vote.
func (m *Monitor) Found(replica string, written time.Time) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	earlier, heard := m.witnesses[replica]
	store, known := m.witnesses[Store]
	// recent reports whether the record is recent by a clock that is lead behind this one.
	recent := func(lead time.Duration) bool {
		age := now.Round(0).Add(-lead).Sub(written)
		return age > -Tolerance/2 && age < heartbeatAge
	}
	byOurs := recent(0)
	byStore := known && recent(store.lead(now))
	switch {
	case byOurs && !byStore:
		m.witnesses[replica] = reading{now, now}
	case byStore && !byOurs:
		m.witnesses[replica] = store
	case heard && recent(earlier.lead(now)):
		m.witnesses[replica] = reading{now.Round(0).Add(-earlier.lead(now)), now}
	default:
		delete(m.witnesses, replica)
	}
}

// Resume records when this replica's previous process last wrote its status record. A long gap since then may mean that
// the clock is ahead; see Doubt.
func (m *Monitor) Resume(written time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.record = reading{written, time.Now()}
}

// Tick ends the doubts about the present clock once witnesses confirm it, or once they have lasted long enough. It also
// forgets old witnesses. Call it every few seconds.
func (m *Monitor) Tick() {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(m.witnesses, func(_ string, r reading) bool { return now.Sub(r.at) > witnessLifetime })
	jump := m.own.lead(now).Abs()
	confirmed := m.count(now).confirmed()
	if m.noticed.IsZero() { // reset below unless there is a jump
		m.noticed = now
	}
	// Once as much time has passed as the clock skipped, whatever seemed to expire with the jump has really expired.
	if confirmed || jump <= Tolerance || m.caughtUp(now) || now.Sub(m.noticed) >= min(jump, maxJumpWait) {
		m.own = reading{now, now}
		m.noticed = time.Time{}
	}
	// The gap since the previous process's last record is doubted likewise: for its own length, up to maxGapWait.
	wait := maxGapWait
	if gap := m.record.lead(now); gap > minGap {
		wait = min(gap, maxGapWait)
	}
	if confirmed || now.Sub(m.record.at) >= wait {
		m.record = reading{}
	}
}

// caughtUp reports whether this process started with a clock before the time of its predecessor's last record, and the
// clock has since jumped to about that time. That is the correction of a clock that was behind at boot, so it raises no
// doubt. The caller holds mu.
func (m *Monitor) caughtUp(now time.Time) bool {
	gap := m.record.lead(now)
	return !m.record.at.IsZero() && m.own.lead(now) > Tolerance && gap < m.own.lead(now)-Tolerance && gap <= maxGapWait
}

// vote is the result of comparing the clocks.
type vote struct {
	// ours counts the clocks that agree with this one, including itself. rival is the size of the largest group of
	// clocks that agree with each other but not with this one.
	ours, rival   int
	storeDissents bool
}

// confirmed reports whether at least one witness agrees with this clock, this clock has the majority, and the store
// does not disagree.
func (v vote) confirmed() bool { return v.ours > max(v.rival, 1) && !v.storeDissents }

// count compares the clocks. The caller holds mu.
func (m *Monitor) count(now time.Time) vote {
	v := vote{ours: 1}
	var others []time.Duration
	for name, r := range m.witnesses {
		switch lead := r.lead(now); {
		case now.Sub(r.at) > witnessLifetime: // too old to vote
		case lead.Abs() <= Tolerance:
			v.ours++
		default:
			others = append(others, lead)
			v.storeDissents = v.storeDissents || name == Store
		}
	}
	for _, a := range others {
		agrees := func(b time.Duration) bool { return (a > 0) == (b > 0) && (a-b).Abs() <= Tolerance }
		v.rival = max(v.rival, collect.Count(others, agrees))
	}
	return v
}

// MayLead returns ErrWrong or ErrDisputed, with the differences, unless this clock has the majority.
func (m *Monitor) MayLead() error {
	if m == nil {
		return nil
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	now := time.Now()
	v := m.count(now)
	why := ErrDisputed
	if v.ours > v.rival {
		return nil
	}
	if v.ours < v.rival || m.own.lead(now).Abs() > Tolerance {
		why = ErrWrong
	}
	parts := collect.Map(m.dissenters(now), func(d Dissenter) string { return Offset(-d.Ahead) + " " + d.Name() })
	return fmt.Errorf("%w: this server is %s", why, strings.Join(parts, ", and "))
}

// MaySign returns ErrWrong, with the differences, if the evidence is against this clock.
func (m *Monitor) MaySign() error {
	if err := m.MayLead(); errors.Is(err, ErrWrong) {
		return err
	}
	return nil
}

// Dissenter is a witness whose clock disagrees with this one.
type Dissenter struct {
	Witness string
	Ahead   time.Duration // how far the witness is ahead of this clock; negative if it is behind
}

// Name names the witness in messages.
func (d Dissenter) Name() string {
	if d.Witness == Store {
		return Store
	}
	return "replica " + d.Witness
}

// Dissenters returns the witnesses that disagree with this clock, sorted by name.
func (m *Monitor) Dissenters() []Dissenter {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.dissenters(time.Now())
}

func (m *Monitor) dissenters(now time.Time) (all []Dissenter) {
	for _, name := range slices.Sorted(maps.Keys(m.witnesses)) {
		if r := m.witnesses[name]; now.Sub(r.at) <= witnessLifetime && r.lead(now).Abs() > Tolerance {
			all = append(all, Dissenter{name, -r.lead(now)})
		}
	}
	return all
}

// Offset describes how far one clock is ahead of another, as "5 min ahead of" or "5 min behind". The caller appends the
// other clock's name.
func Offset(ahead time.Duration) string {
	if ahead < 0 {
		return span(ahead) + " behind"
	}
	return span(ahead) + " ahead of"
}

func span(d time.Duration) string { return text.Duration(d.Abs().Round(10 * time.Second)) }

// Doubt is a suspected forward skew of this clock. While there is one, nothing may be deleted because of its age.
type Doubt struct {
	Ahead  time.Duration // how far the clock may be ahead; 0 if there is no doubt
	Why    string
	Jumped bool // the reason is a jump of the running process's clock
}

// Doubt returns the largest suspected forward skew.
func (m *Monitor) Doubt() (d Doubt) {
	if m == nil {
		return d
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	now := time.Now()
	v := m.count(now)
	if v.confirmed() {
		return d
	}
	if jump := m.own.lead(now); jump > Tolerance && !m.caughtUp(now) {
		d = Doubt{jump, "the clock jumped forward by " + span(jump) + ", or the machine was suspended", true}
	}
	if gap := m.record.lead(now); !m.record.at.IsZero() && gap > d.Ahead+minGap {
		d = Doubt{gap, "the server started " + span(gap) + " after it last ran, or its clock is ahead", d.Jumped}
	}
	// A witness that is behind raises doubt unless it is outvoted. The store always does.
	for _, x := range m.dissenters(now) {
		if -x.Ahead > d.Ahead && (v.ours <= v.rival || x.Witness == Store) {
			d = Doubt{-x.Ahead, "this server's clock is " + Offset(-x.Ahead) + " " + x.Name(), false}
		}
	}
	return d
}

// Earliest returns the earliest time that it may really be, given the present time by this clock. Use it to decide what
// has expired and can be deleted.
func (m *Monitor) Earliest(now time.Time) time.Time {
	if d := m.Doubt(); d.Ahead > 0 {
		return now.Round(0).Add(-d.Ahead)
	}
	return now
}
