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

// Store is the name of the store among the witnesses. Replicas' names cannot contain a space.
const Store = "the store"

const (
	// witnessLifetime is how long a reading counts. Replicas write their status records at least once a minute.
	witnessLifetime = 2 * time.Minute
	// heartbeatAge is the highest age of a live replica's status record.
	heartbeatAge = 70 * time.Second
	// maxJumpWait and maxGapWait limit how long an unconfirmed clock delays irreversible work: after a jump, and after
	// a start long after the last status record. The latter is usually just downtime.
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

// reading is what a clock showed at a moment of this process's monotonic clock.
type reading struct{ shown, at time.Time }

// lead returns how far this process's wall clock is ahead of the clock that was read. The reading is extrapolated by
// the monotonic clock, so a local jump shows at once, before any work is done with the new time.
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
	witnesses map[string]reading
	own       reading   // this clock when it was last trusted
	noticed   time.Time // when Tick first saw it jump from own; zero if it has not
	record    reading   // the previous process's last status record, until it stops mattering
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

// Found records the time in a replica's status record of unknown age. If the record is recent by exactly one of this
// clock and the store's, the replica votes for that one. Otherwise it keeps its vote if the record is recent by its own
// earlier reading, as after a jump of this clock. Failing that, it may have stopped long ago, and has no vote.
func (m *Monitor) Found(replica string, written time.Time) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	earlier, heard := m.witnesses[replica]
	store, known := m.witnesses[Store]
	recent := func(lead time.Duration) bool {
		age := now.Round(0).Add(-lead).Sub(written)
		return age > -Tolerance/2 && age < heartbeatAge
	}
	ours := recent(0)
	stores := known && recent(store.lead(now))
	switch {
	case ours && !stores:
		m.witnesses[replica] = reading{now, now}
	case stores && !ours:
		m.witnesses[replica] = store
	case heard && recent(earlier.lead(now)):
		m.witnesses[replica] = reading{now.Round(0).Add(-earlier.lead(now)), now}
	default:
		delete(m.witnesses, replica)
	}
}

// Resume records when this replica's previous process last wrote its status record.
func (m *Monitor) Resume(written time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.record = reading{written, time.Now()}
}

// Tick accepts the present clock if it is confirmed, or has been doubted for long enough. Call it every few seconds.
func (m *Monitor) Tick() {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(m.witnesses, func(_ string, r reading) bool { return now.Sub(r.at) > witnessLifetime })
	jump := m.own.lead(now).Abs()
	confirmed := m.count(now).confirmed()
	if m.noticed.IsZero() {
		m.noticed = now
	}
	// Once as much time has passed as the clock skipped, whatever seemed to expire with the jump has really expired.
	if confirmed || jump <= Tolerance || m.caughtUp(now) || now.Sub(m.noticed) >= min(jump, maxJumpWait) {
		m.own = reading{now, now}
		m.noticed = time.Time{}
	}
	wait := maxGapWait
	if gap := m.record.lead(now); gap > minGap {
		wait = min(gap, maxGapWait)
	}
	if confirmed || now.Sub(m.record.at) >= wait {
		m.record = reading{}
	}
}

// caughtUp reports whether this process started before the time of its last record, and has since jumped to about that
// time. That is how the correction of a clock looks that was behind at boot. The caller holds mu.
func (m *Monitor) caughtUp(now time.Time) bool {
	gap := m.record.lead(now)
	return !m.record.at.IsZero() && m.own.lead(now) > Tolerance && gap < m.own.lead(now)-Tolerance && gap <= maxGapWait
}

// vote is the result of comparing the clocks.
type vote struct {
	ours, rival   int // how many clocks agree with this one, itself included, and with the strongest other one
	storeDissents bool
}

func (v vote) confirmed() bool { return v.ours > max(v.rival, 1) && !v.storeDissents }

// count compares the clocks. The caller holds mu.
func (m *Monitor) count(now time.Time) vote {
	v := vote{ours: 1}
	var others []time.Duration
	for name, r := range m.witnesses {
		switch lead := r.lead(now); {
		case now.Sub(r.at) > witnessLifetime:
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
	Ahead   time.Duration // of this clock; negative if it is behind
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

// Offset describes how far one clock is ahead of another, whose name follows.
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
