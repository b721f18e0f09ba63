package console

import (
	"context"
	"net/url"

	"github.com/chancery-project/chancery/ca/checkup"
)

// overviewPods limits the pods that the overview lists for a rotation.
const overviewPods = 5

type overview struct {
	Rotation *rotation // nil if none is in progress
	Chain    []certificate
	// The counts are sums over the replicas that answered.
	Issued, Refused uint64
	Agents          uint64
	InUse           int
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
		if crls := r.State.CRLs; crls != nil {
			o.Agents += uint64(crls.Agents)
		}
	}
	// The problems must be shown even if the rest is unavailable.
	if f.State().Rotation != nil {
		if r, err := askRotation(ctx, f); err != nil {
			f.Gaps = append(f.Gaps, "The rotation could not be read: "+err.Error())
		} else if r.Current != nil {
			o.Rotation = r.Current
			o.Rotation.limitPods(overviewPods)
		}
	}
	if all, err := askIdentities(ctx, f); err != nil {
		f.Gaps = append(f.Gaps, "The identities could not be listed: "+err.Error())
	} else {
		o.InUse, o.Expiry = len(all), newHistogram(all, f.Now(), nil)
	}
	return o, nil
}
