package consumers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Observed is the state of one stream.
type Observed struct {
	Node string // the client's self-reported node ID
	// SVIDs maps each identity name that was sent to the last version acknowledged, or "".
	SVIDs map[string]string
	// Contexts maps each local validation context to the last bundle generation acknowledged, or 0.
	Contexts map[string]uint64
	// Rejected maps each name with an outstanding NACK to the error message. Taken lists the names whose latest version
	// was acknowledged.
	Rejected map[string]string
	Taken    []string
}

// Stream is one stream of a consumer.
type Stream struct {
	table *Table
	of    *consumer
	seen  Observed // the latest state passed to See

	withheld error           // why the last Hand failed; nil if it succeeded
	lacking  map[string]lack // by name; see Lacks
	holds    *holding        // the worst SVID that the last Lacks found; nil if the stream wants none
}

// Join registers a stream that a process has opened: for itself if workload is empty, and otherwise as its broker. A
// broker has a row for each workload, because it keeps separate SVIDs and roots for each. Call Leave when the stream
// closes.
func (t *Table) Join(p Process, workload, api string) *Stream {
	r := row{UID: p.UID, PID: p.PID, Start: p.Start, For: text.Clip(workload, maxPod)}
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.rows.live[r.process()]
	if c == nil {
		r.Boot = t.rows.boot
		r.Count = 1
		c = &consumer{row: r, streams: map[*Stream]struct{}{}}
		t.rows.live[r.process()] = c
	}
	c.API = cmp.Or(c.API, api)
	s := &Stream{table: t, of: c}
	if len(c.streams) == 0 {
		c.executable = executableOf(r.PID)
		c.exited = false
		c.joined = time.Now()
		c.recent = c.joined
		// The process has reconnected. Its earlier contexts and NACKs count for strayFor, unless a stream renews them.
		for i := range c.Contexts {
			c.Contexts[i].stray = c.joined
		}
		for i := range c.Rejected {
			c.Rejected[i].stray = c.joined
		}
	}
	c.streams[s] = struct{}{}
	return s
}

// SetPod records the pod of the stream's process. The name is NAMESPACE/NAME.
func (s *Stream) SetPod(name, uid string) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.Pod = text.Clip(name, maxPod)
	s.of.PodUID = text.Clip(uid, maxNode)
}

// See updates the table with the current state of a stream.
func (s *Stream) See(o Observed) {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	c := s.of
	before := s.seen
	if _, open := c.streams[s]; !open {
		return
	}
	s.seen = o
	changed := false
	if o.Node != "" && o.Node != c.Node {
		c.Node = text.Clip(o.Node, maxNode)
		changed = true
	}
	for name, message := range o.Rejected {
		changed = c.reject(name, text.Clip(message, maxMessage)) || changed
	}
	for _, name := range o.Taken {
		n := len(c.Rejected)
		c.Rejected = slices.DeleteFunc(c.Rejected, func(r rejection) bool { return r.Name == name && !c.rejects(name) })
		changed = changed || len(c.Rejected) != n
	}
	for name, version := range o.SVIDs {
		changed = s.acknowledge(name, version) || changed
	}
	changed = c.giveUp(before) || changed
	for name, generation := range o.Contexts {
		changed = c.trust(name, generation) || changed
	}
	if changed {
		t.modified()
	}
}

// acknowledge records that a process now uses this version. It replaces earlier versions, unless another stream may
// still have them.
func (s *Stream) acknowledge(name, version string) (changed bool) {
	c := s.of
	at := c.find(name, version)
	if at < 0 {
		return false
	}
	changed = !c.SVIDs[at].Acked
	c.SVIDs[at].Acked = true
	keep := c.SVIDs[:0:0]
	for i, v := range c.SVIDs {
		if i < at && sameResource(v.Name, name) && !c.holds(v.Name, v.Version) {
			changed = true
			continue
		}
		keep = append(keep, v)
	}
	c.SVIDs = keep
	return changed
}

// workloadAPI starts the name of an SVID that was sent over the Workload API.
const workloadAPI = "x509:"

// sameResource reports whether two names are for one SVID of a process. A Workload API client's SVID is named by its
// SPIFFE ID, whose trust domain changes in a migration.
func sameResource(a, b string) bool {
	return a == b || (strings.HasPrefix(a, workloadAPI) && strings.HasPrefix(b, workloadAPI) && pathOf(a) == pathOf(b))
}

// Leave records that a stream has closed. Its process still counts as having its SVIDs.
func (s *Stream) Leave() {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	c := s.of
	delete(c.streams, s)
	now := time.Now()
	if len(c.streams) == 0 {
		c.recent = now
	}
	for i := range c.Contexts {
		if x := &c.Contexts[i]; x.stray.IsZero() && !c.asks(x.Name) {
			x.stray = now
		}
	}
	for i := range c.Rejected {
		if x := &c.Rejected[i]; x.stray.IsZero() && !c.knows(x.Name) {
			x.stray = now
		}
	}
	if len(c.streams) == 0 && c.wasReplaced() {
		c.SVIDs = nil
		t.modified()
	}
	if len(c.streams) == 0 && len(c.SVIDs) == 0 {
		delete(t.rows.live, c.process())
		return
	}
	t.signal()
}
