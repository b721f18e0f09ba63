package console

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// overviewLaggards limits the consumers that the overview lists for a rotation.
	overviewLaggards = 5
	// overviewReasons limits the reasons for refusals that the overview lists. overviewPods limits the refused pods
	// whose certificates it looks up, because each lookup makes the servers scan all certificates.
	overviewReasons, overviewPods = 3, 2
	// stillRetrying is the age after which a refusal no longer shows that its pod exists.
	stillRetrying = 10 * time.Minute
)

// overview is the data of the first page.
type overview struct {
	Rotation *rotation // nil if none is in progress
	Timeline *timeline
	// The counts are sums over the replicas that answered.
	Issued uint64
	InUse  *adminv1.IdentityCounts // nil if the identities could not be listed

	Reasons []reasonCount            // the most frequent of the last hour
	Period  string                   // of Reasons
	Pods    []*adminv1.RecentRefusal // of pods that have no certificate
}

type reasonCount struct {
	Reason string
	Count  uint64
}

// loadOverview records each failure as a gap, because the problems must be shown even if the rest is unavailable.
func loadOverview(ctx context.Context, visit *Visit, _ url.Values) (any, error) {
	o := new(overview)
	leader := visit.Replicas[0]
	var rootMaxAge *int64 // nil if it is not known, which the timeline then shows
	server, err := client.DescribeServer(ctx, adminv1.NewOperatorClient(visit.leader()))
	if err == nil {
		rootMaxAge = server.RootMaxAgeSeconds
	}
	o.Timeline = newTimeline(leader.State, leader.JWTKeys.GetKeys(), rootMaxAge)
	o.Issued = collect.Sum(visit.Replicas, func(r *status.Answer) uint64 { return r.State.Requests.Issued.Hour })
	if visit.State().Rotation != nil {
		if r, err := fetchRotation(ctx, visit); err != nil {
			visit.AddGap("The rotation could not be read: " + err.Error())
		} else if r.Current != nil {
			o.Rotation = r.Current
			o.Rotation.limitLaggards(overviewLaggards)
		}
	}
	o.Reasons = visit.commonReasons()
	o.Period = visit.Installation().Period
	if err := o.countIdentities(ctx, visit, fetchRefusedPods(ctx, visit)); err != nil {
		visit.AddGap("The identities could not be listed: " + err.Error())
	}
	return o, nil
}

// Refused counts the requests that the replicas have refused in the last hour.
func (v *Visit) Refused() uint64 {
	return collect.Sum(v.Replicas, func(r *status.Answer) uint64 { return r.State.Requests.Refused.Hour })
}

// commonReasons returns the most frequent reasons for refusals in the last hour.
func (v *Visit) commonReasons() (all []reasonCount) {
	counts := map[string]uint64{}
	for _, r := range v.Replicas {
		for reason, n := range r.State.Requests.Reasons {
			counts[reason] += n.Hour
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		if counts[reason] > 0 {
			all = append(all, reasonCount{reason, counts[reason]})
		}
	}
	slices.SortStableFunc(all, func(a, b reasonCount) int { return cmp.Compare(b.Count, a.Count) })
	return all[:min(len(all), overviewReasons)]
}

// fetchRefusedPods returns the latest refusal of each of the overviewPods pods that were refused most recently.
func fetchRefusedPods(ctx context.Context, visit *Visit) (pods []*adminv1.RecentRefusal) {
	if visit.Refused() == 0 {
		return nil
	}
	recent, _, err := fetchRefusals(ctx, visit, &adminv1.ListRefusalsRequest{Limit: PageSize})
	if err != nil {
		visit.AddGap("The refusals could not be listed: " + err.Error())
	}
	for _, r := range recent {
		listed := slices.ContainsFunc(pods, func(p *adminv1.RecentRefusal) bool { return p.Pod == r.Pod })
		if r.Pod != "" && !listed && len(pods) < overviewPods && visit.Now().Sub(timeOf(r.Last)) <= stillRetrying {
			pods = append(pods, r.RecentRefusal)
		}
	}
	return pods
}

// countIdentities sets o.InUse, and sets o.Pods to the refused pods that have no usable certificate. Every query
// returns the counts for InUse, so it makes an extra query only if no pod was refused. It names no pod unless all
// replicas have answered, because any replica may have issued the pod's certificate.
func (o *overview) countIdentities(ctx context.Context, visit *Visit, refused []*adminv1.RecentRefusal) (err error) {
	if len(refused) == 0 {
		_, o.InUse, err = fetchIdentities(ctx, visit, new(adminv1.IdentityQuery))
	}
	type answer struct {
		rows   []*adminv1.IdentityInUse
		counts *adminv1.IdentityCounts
	}
	answers, errs := client.Each(refused, func(r *adminv1.RecentRefusal) (a answer, err error) {
		a.rows, a.counts, err = fetchIdentities(ctx, visit, &adminv1.IdentityQuery{Search: r.Pod, Limit: PageSize})
		return a, err
	})
	if err = cmp.Or(err, cmp.Or(errs...)); err != nil {
		return err
	}
	for i, a := range answers {
		o.InUse = a.counts
		usable := func(x *adminv1.IdentityInUse) bool { return x.Pod == refused[i].Pod && !x.Revoked }
		complete := len(visit.Gaps)+len(visit.Unasked) == 0 && a.counts.Matching == uint64(len(a.rows))
		if complete && !slices.ContainsFunc(a.rows, usable) {
			o.Pods = append(o.Pods, refused[i])
		}
	}
	return nil
}
