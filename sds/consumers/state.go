package consumers

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Limits of a State.
const (
	maxHeld    = 32
	maxLagging = 5
)

// State summarizes a table for the server.
type State struct {
	Agent      [16]byte
	Consumers  int       // those that may still present an SVID
	Generation uint64    // the lowest acknowledged; 0 if there are no consumers or it is unknown for any
	Until      time.Time // when the last SVID expires; zero without consumers
	Held       []Held    // by issuer
	Lagging    []Lagging // a sample of the lagging consumers, furthest behind first
}

// Held is an issuer whose SVIDs consumers may still present.
type Held struct {
	Issuer    []byte // subject key identifier
	Until     time.Time
	Consumers int
	Pod       string // one pod among the consumers, in node mode
}

// Lagging is a consumer that has not acknowledged the latest generation.
type Lagging struct {
	Name       string
	Generation uint64
	Why        string
}

// State returns the current summary. newest is the generation that consumers should have.
func (t *Table) State(newest uint64) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	s := State{Agent: t.id}
	held := map[string]*Held{}
	for _, c := range t.rows() {
		n, until := max(c.Count, 1), time.Time{}
		for _, h := range c.SVIDs {
			if !h.ended(now) && h.NotAfter.After(until) {
				until = h.NotAfter
			}
		}
		if until.IsZero() {
			continue
		}
		generation := c.generation()
		if s.Consumers == 0 || generation < s.Generation {
			s.Generation = generation
		}
		s.Consumers += n
		if until.After(s.Until) {
			s.Until = until
		}
		c.hold(held, now, n)
		if generation < newest {
			s.Lagging = append(s.Lagging, Lagging{c.name(), generation, c.why(until)})
		}
	}
	slices.SortFunc(s.Lagging, func(a, b Lagging) int {
		return cmp.Or(cmp.Compare(a.Generation, b.Generation), cmp.Compare(a.Name, b.Name))
	})
	s.Lagging = s.Lagging[:min(len(s.Lagging), maxLagging)]
	for _, key := range slices.Sorted(maps.Keys(held)) {
		s.Held = append(s.Held, *held[key])
	}
	if len(s.Held) > maxHeld { // not expected in practice; keep those that expire last
		slices.SortStableFunc(s.Held, func(a, b Held) int { return b.Until.Compare(a.Until) })
		s.Held = s.Held[:maxHeld]
	}
	return s
}

// rows returns the consumers that have SVIDs. mu is held.
func (t *Table) rows() []*consumer {
	out := slices.Clone(t.gone)
	for _, c := range t.live {
		if len(c.SVIDs) > 0 {
			out = append(out, c)
		}
	}
	return out
}

// hold adds the issuers of a consumer's unexpired SVIDs to all, once each.
func (c *consumer) hold(all map[string]*Held, now moment, n int) {
	mine := map[string]time.Time{}
	for _, h := range c.SVIDs {
		if key := string(h.Issuer); !h.ended(now) && h.NotAfter.After(mine[key]) {
			mine[key] = h.NotAfter
		}
	}
	for key, until := range mine {
		h := all[key]
		if h == nil {
			h = &Held{Issuer: []byte(key)}
			all[key] = h
		}
		h.Consumers += n
		h.Pod = max(h.Pod, c.Pod) // a deterministic choice
		if until.After(h.Until) {
			h.Until = until
		}
	}
}

// why explains why a consumer is lagging.
func (c *consumer) why(until time.Time) string {
	end := text.Time(until)
	switch {
	case len(c.Rejected) > 0:
		r := c.Rejected[0]
		return text.Clip(fmt.Sprintf("rejected %s: %s", text.Clip(r.Name, maxNode), r.Words), maxWords)
	case len(c.streams) == 0:
		return "not connected; its SVID expires at " + end
	case len(c.Contexts) == 0:
		return "has an SVID but no validation context from this agent; its SVID expires at " + end
	}
	oldest := slices.MinFunc(c.Contexts, func(a, b trusts) int { return compare(a.Generation, b.Generation) })
	return "has not acknowledged the latest roots in " + text.Clip(oldest.Name, maxNode)
}

// String formats the state for logs.
func (s *State) String() string {
	return fmt.Sprintf("agent %s, %d consumers, generation %d", hex.EncodeToString(s.Agent[:]), s.Consumers,
		s.Generation)
}
