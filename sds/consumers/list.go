package consumers

import (
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
)

// Consumer is a snapshot of one row of the table.
type Consumer struct {
	Process   Process
	Name, API string
	Connected bool
	SVIDs     []ServedSVID // unexpired, in the order served
	// HasRoots is set if it has a local validation context. Generation is the lowest that it acknowledged in one.
	HasRoots   bool
	Generation uint64
	Rejections []Rejection
}

// ServedSVID is an SVID that a consumer may still present.
type ServedSVID struct {
	Serial       string // hex
	Issuer       []byte
	NotAfter     time.Time
	Acknowledged bool
}

// Rejection is an outstanding NACK.
type Rejection struct{ Resource, Message string }

// Consumers returns the consumers in a pod that are connected or may still present an SVID. podUID is empty outside
// node mode.
func (t *Table) Consumers(podUID string) (all []Consumer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	rows := slices.AppendSeq(slices.Clone(t.rows.gone), maps.Values(t.rows.live))
	for _, c := range rows {
		if c.PodUID != podUID {
			continue
		}
		one := Consumer{
			Process: Process{c.UID, c.PID, c.Start}, Name: c.name(), API: c.API, Connected: len(c.streams) > 0,
		}
		for _, h := range c.SVIDs {
			chosen := c.dir.Identity == "" || pathOf(h.Name) == c.dir.Identity // a writer uses only one
			if chosen && !h.expired(now) {
				one.SVIDs = append(one.SVIDs, ServedSVID{h.Serial, h.Issuer, h.NotAfter, h.Acked})
			}
		}
		for _, x := range c.Contexts {
			if !one.HasRoots || x.Generation < one.Generation {
				one.HasRoots = true
				one.Generation = x.Generation
			}
		}
		one.Rejections = collect.Map(c.Rejected, func(r rejection) Rejection { return Rejection{r.Name, r.Message} })
		if one.Connected || len(one.SVIDs) > 0 {
			all = append(all, one)
		}
	}
	return all
}

// Usage returns the number of rows, and their limit.
func (t *Table) Usage() (used, limit int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int64(t.rows.count()), maxConsumers
}

// Workloads returns the workloads as of the last calls of Lacks, and counts the directories whose writer has left.
func (t *Table) Workloads() (all []delivered.Workload, unobserved int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.followers.workloads(&t.rows)
}
