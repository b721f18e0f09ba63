package distribute

import (
	"context"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// lag is a replica and the first revocation that it has not confirmed.
type lag struct {
	replica string
	since   *document.Revocation
}

// lagging returns the other live replicas whose status records do not show that they have applied every revocation.
func (d *Distributor) lagging() (out []lag) {
	doc := d.config.Authority.Document()
	records := d.config.StatusRecords.Others()
	all := doc.Revocations(d.config.Domain)
	for _, l := range doc.Live() {
		var applied uint64
		for i := range records {
			if n := &records[i]; n.LogID == l.ID {
				applied = max(applied, n.Resolved, n.Acknowledged)
			}
		}
		i := slices.IndexFunc(all, func(r document.Revocation) bool { return r.Version > applied })
		if i >= 0 && l.ID != d.config.Authority.LogID() {
			out = append(out, lag{l.Replica, &all[i]})
		}
	}
	return out
}

// unconfirmed names the replicas that may still issue what is revoked.
func (d *Distributor) unconfirmed() []string {
	return collect.Map(d.lagging(), func(l lag) string { return l.replica })
}

// awaitReplicas waits until every live replica has confirmed the revocations, or ctx is canceled.
func (d *Distributor) awaitReplicas(ctx context.Context) {
	for {
		changed := d.config.StatusRecords.Changed()
		if len(d.lagging()) == 0 || !clock.Await(ctx, changed) {
			return
		}
	}
}
