package consumers

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Limits of a State.
const (
	maxHeld    = 32
	maxDetails = 500
)

// State summarizes a table for the server.
type State struct {
	Agent      [16]byte
	Consumers  int       // those that may still present an SVID
	Generation uint64    // the lowest acknowledged; 0 if there are no consumers or it is unknown for any
	Until      time.Time // when the last SVID expires; zero without consumers
	Held       []Held    // by issuer
	Details    []Detail  // the consumers, furthest behind first
	Omitted    int       // consumers that did not fit into Details
}

// Detail describes one consumer, so that a server can name it when a rotation waits for it.
type Detail struct {
	Name, Pod  string
	Generation uint64
	Issuers    [][]byte // of the SVIDs that it may present
	Connected  bool
	Why        string // set if it is lagging or disconnected
	Verifier   string // its program; empty if that is unknown
	Assurance  string // what shows that it uses new roots; see syncwire.Proven

	ID       string    // the same for as long as the table has the consumer
	Workload string    // its executable and identity
	Exited   bool      // its process is gone, and was no writer of files
	Files    bool      // it writes its SVID to a directory or a volume
	Until    time.Time // when its last SVID expires
	Recent   bool      // it has only just connected, left or been sent new roots, so Why may not last
	count    int       // of the processes that it stands for
	leftover bool      // it is a directory, other than a volume, that has no writer

	OneDomain bool // it is connected, and asks for the roots of one trust domain by name
	Narrowed  bool // with OneDomain: that context lacks some roots, because a migration is in progress
}

// Held is an issuer whose SVIDs consumers may still present.
type Held struct {
	Issuer    []byte // subject key identifier
	Until     time.Time
	Consumers int
	Pod       string // one pod among the consumers, in node mode
}

// State returns the current summary. newest is the generation that consumers should have. If a report has no room for
// all details, those that are furthest behind come first.
func (t *Table) State(newest uint64) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	s := State{Agent: t.id}
	held := map[string]*Held{}
	for _, c := range t.rows.withSVIDs() {
		n := max(c.Count, 1)
		issuers, until := t.roots.inUse(c, now)
		if until.IsZero() {
			continue
		}
		generation := c.generation()
		if s.Consumers == 0 || generation < s.Generation {
			s.Generation = generation
		}
		s.Consumers += n
		s.Until = clock.Later(s.Until, until)
		d := Detail{
			Name: c.name(), Pod: c.Pod, Generation: generation, Connected: len(c.streams) > 0, Verifier: c.verifier,
			ID: pathKey(c.writerKey(), c.For), Workload: c.workload(), Exited: t.rows.hasExited(c), Until: until,
			count: n,
		}
		d.leftover = !d.Connected && c.dir.Path != "" && !c.dir.Volume
		d.OneDomain = d.Connected && slices.ContainsFunc(c.Contexts, trusts.namesDomain)
		d.Narrowed = d.OneDomain && t.roots.migrating()
		for _, key := range slices.Sorted(maps.Keys(issuers)) {
			addHolders(held, key, issuers[key], n, c.Pod)
			d.Issuers = append(d.Issuers, []byte(key))
		}
		d.Issuers = d.Issuers[:min(len(d.Issuers), maxHeld)]
		if generation < newest || !d.Connected {
			d.Why = c.why(until)
			reloading := d.Connected && now.wall.Before(c.reloading)
			d.Recent = (reloading || !c.recent.IsZero()) && len(c.Rejected) == 0
		}
		d.Assurance = t.probes.assurance(c)
		d.Files = c.dir.Path != ""
		s.Details = append(s.Details, d)
	}
	s.Details = mergeRuns(s.Details, maxExitedApart, "exited processes", func(d Detail) bool { return d.Exited })
	s.Details = mergeRuns(s.Details, maxLeftoversApart, "directories without a writer",
		func(d Detail) bool { return d.leftover })
	rank := map[bool]int{true: -1} // exited ones first, because a server can skip only the first consumers
	slices.SortFunc(s.Details, func(a, b Detail) int {
		return cmp.Or(cmp.Compare(a.Generation, b.Generation), cmp.Compare(rank[a.Exited], rank[b.Exited]),
			cmp.Compare(a.Name, b.Name), cmp.Compare(a.Why, b.Why), cmp.Compare(a.ID, b.ID))
	})
	s.Omitted = max(0, len(s.Details)-maxDetails)
	s.Details = s.Details[:len(s.Details)-s.Omitted]
	s.Held = collect.Map(slices.Sorted(maps.Keys(held)), func(key string) Held { return *held[key] })
	if len(s.Held) > maxHeld { // not expected in practice; keep those that expire last
		slices.SortStableFunc(s.Held, func(a, b Held) int { return b.Until.Compare(a.Until) })
		s.Held = s.Held[:maxHeld]
	}
	return s
}

// namesDomain reports whether a context is in use, and is named spiffe://TRUST_DOMAIN.
func (x trusts) namesDomain() bool { return x.stray.IsZero() && strings.HasPrefix(x.Name, "spiffe://") }

// addHolders adds n consumers in a pod to the holders of an issuer's SVIDs.
func addHolders(all map[string]*Held, issuer string, until time.Time, n int, pod string) {
	h := all[issuer]
	if h == nil {
		h = &Held{Issuer: []byte(issuer)}
		all[issuer] = h
	}
	h.Consumers += n
	h.Pod = max(h.Pod, pod) // a deterministic choice
	h.Until = clock.Later(h.Until, until)
}

// why explains why a consumer is lagging.
func (c *consumer) why(until time.Time) string {
	end := text.Time(until)
	switch {
	case len(c.Rejected) > 0:
		r := c.Rejected[0]
		return text.Clip(fmt.Sprintf("rejected %s: %s", text.Clip(r.Name, maxNode), r.Message), maxMessage)
	case len(c.streams) == 0 && c.dir.Path != "":
		return "no writer is running; if these files are in use, run `chancery svid watch --write DIR` as the same " +
			"user. Their SVID expires at " + end
	case len(c.streams) == 0 && c.InMemory == "":
		return "not connected; its SVID expires at " + end + ", and it may have saved the key"
	case len(c.streams) == 0:
		return "not connected; its SVID expires at " + end
	case len(c.Contexts) == 0:
		return "has an SVID but no validation context from this agent; its SVID expires at " + end
	}
	oldest := slices.MinFunc(c.Contexts, func(a, b trusts) int { return cmp.Compare(a.Generation, b.Generation) })
	return "has not acknowledged the latest roots in " + text.Clip(oldest.Name, maxNode)
}

// String formats the state for logs.
func (s *State) String() string {
	return fmt.Sprintf("agent %s, %d consumers, generation %d", hex.EncodeToString(s.Agent[:]), s.Consumers,
		s.Generation)
}
