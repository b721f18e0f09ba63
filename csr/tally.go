package csr

import (
	"sync"
	"time"
)

// slots is the number of parts of a window: seconds of a minute, minutes of an hour.
const slots = 60

// Tally counts outcomes over the last minute, the last hour and in total. Outcome names are never forgotten, so there
// should be few. All methods are safe for concurrent use.
type Tally struct {
	begun time.Time // has a monotonic clock reading

	mu     sync.Mutex // guards counts and what is in it
	counts map[string]*outcomeCounts
}

// TallyCount is how often an outcome occurred.
type TallyCount struct {
	Minute, Hour, Total uint64 // the minute is exact to a second, the hour to a minute
}

type outcomeCounts struct {
	total            uint64
	seconds, minutes tallyWindow
}

// tallyWindow is a ring of slots, each of which counts the events of one second or of one minute. The argument now of
// its methods is the number of those units since the Tally was created.
type tallyWindow struct {
	slots  [slots]uint64
	newest int64 // unit of time that was counted last
}

// NewTally returns an empty tally.
func NewTally() *Tally { return &Tally{begun: time.Now(), counts: map[string]*outcomeCounts{}} }

// Add counts an outcome.
func (t *Tally) Add(outcome string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.counts[outcome]
	if c == nil {
		c = new(outcomeCounts)
		t.counts[outcome] = c
	}
	s := int64(time.Since(t.begun) / time.Second)
	c.total++
	c.seconds.add(s)
	c.minutes.add(s / 60)
}

// Counts returns the counts of all outcomes so far.
func (t *Tally) Counts() map[string]TallyCount {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := int64(time.Since(t.begun) / time.Second)
	out := map[string]TallyCount{}
	for name, c := range t.counts {
		out[name] = TallyCount{c.seconds.sum(s), c.minutes.sum(s / 60), c.total}
	}
	return out
}

func (w *tallyWindow) add(now int64) {
	w.advance(now)
	w.slots[now%slots]++
}

// advance clears the slots of the time units that have passed since the newest.
func (w *tallyWindow) advance(now int64) {
	for u := max(w.newest+1, now-slots+1); u <= now; u++ {
		w.slots[u%slots] = 0
	}
	w.newest = now
}

func (w *tallyWindow) sum(now int64) (n uint64) {
	w.advance(now)
	for _, c := range w.slots {
		n += c
	}
	return n
}
