package console

import (
	"context"
	"net/url"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

// overviewLaggards limits the consumers that the overview lists for a rotation.
const overviewLaggards = 5

type overview struct {
	Rotation *rotation // nil if none is in progress
	Chain    []certificate
	// The counts are sums over the replicas that answered.
	Issued, Refused uint64
	Agents          int
	InUse           uint64
	Expiry          *histogram // nil if the identities could not be listed
}

func loadOverview(ctx context.Context, f *fleet, _ url.Values) (any, error) {
	o := new(overview)
	for _, c := range chainOf(f.State()) {
		if c.Kind != checkup.KindServer {
			o.Chain = append(o.Chain, c)
		}
	}
	for _, r := range f.Replicas {
		o.Issued += r.State.Requests.Issued.Hour
		o.Refused += r.State.Requests.Refused.Hour
	}
	// The problems must be shown even if the rest is unavailable.
	if f.State().Rotation != nil {
		if r, err := askRotation(ctx, f); err != nil {
			f.Gaps = append(f.Gaps, "The rotation could not be read: "+err.Error())
		} else if r.Current != nil {
			o.Rotation = r.Current
			o.Rotation.limitLaggards(overviewLaggards)
		}
	}
	q := &inspectionv1.IdentityQuery{ExpiryBounds: expiryBounds(f.Now())}
	if _, counts, err := askIdentities(ctx, f, q); err != nil {
		f.Gaps = append(f.Gaps, "The identities could not be listed: "+err.Error())
	} else {
		o.InUse, o.Expiry = counts.InUse, newHistogram(counts, f.Now(), nil)
	}
	f.judge()
	o.Agents = f.connectedAgents()
	return o, nil
}
