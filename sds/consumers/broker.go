package consumers

import (
	"hash/fnv"

	"github.com/chancery-project/chancery/internal/text"
)

// A broker has a row for each workload that it represents, because it keeps separate SVIDs and roots for each.

// Join registers a stream that a process has opened: for itself if workload is empty, and otherwise as its broker.
// Call Leave when it closes.
func (t *Table) Join(p Process, workload, api string) *Stream {
	return t.joinRow(row{UID: p.UID, PID: p.PID, Start: p.Start, For: text.Clip(workload, maxPod)}, api)
}

// ReleaseWorkload forgets what a broker holds for a workload that has exited. The Broker API requires the broker to
// drop those SVIDs.
func (t *Table) ReleaseWorkload(broker Process, workload string) {
	r := row{UID: broker.UID, PID: broker.PID, Start: broker.Start, For: text.Clip(workload, maxPod)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.live[r.process()]; c != nil && r.For != "" && len(c.streams) == 0 {
		delete(t.live, r.process())
		t.dirty = true
		t.signal()
	}
}

// process returns the row's key in the table. For a broker, it mixes a hash of the workload into Start, so that each
// workload has its own key.
func (r *row) process() Process {
	p := Process{r.UID, r.PID, r.Start}
	if r.For != "" {
		h := fnv.New64a()
		h.Write([]byte(r.For))
		p.Start ^= h.Sum64()
	}
	return p
}
