package distribute

import (
	"context"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// replicaProgress tells which of this CA's other replicas have applied the revocations.
type replicaProgress struct{ config *Config }

// lag is a replica and the first revocation that it has not confirmed.
type lag struct {
	replica string
	since   *document.Revocation
}

// lagging returns the other live replicas whose status records do not show that they have applied every revocation.
func (p replicaProgress) lagging() (out []lag) {
	doc := p.config.Authority.Document()
	records := p.config.StatusRecords.Others()
	all := doc.Revocations(p.config.Domain)
	for _, l := range doc.Live() {
		var applied uint64
		for i := range records {
			if n := &records[i]; n.LogID == l.ID {
				applied = max(applied, n.Resolved, n.Acknowledged)
			}
		}
		i := slices.IndexFunc(all, func(r document.Revocation) bool { return r.Version > applied })
		if i >= 0 && l.ID != p.config.Authority.LogID() {
			out = append(out, lag{l.Replica, &all[i]})
		}
	}
	return out
}

// unconfirmed names the replicas that may still issue what is revoked.
func (p replicaProgress) unconfirmed() []string {
	return collect.Map(p.lagging(), func(l lag) string { return l.replica })
}

// await waits until every live replica has confirmed the revocations, or ctx is canceled.
func (p replicaProgress) await(ctx context.Context) {
	for {
		changed := p.config.StatusRecords.Changed()
		if len(p.lagging()) == 0 || !clock.Await(ctx, changed) {
			return
		}
	}
}
