package console

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"time"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
	"github.com/chancery-project/chancery/internal/api/operatorv1"
)

const (
	// overviewLaggards limits the consumers that the overview lists for a rotation.
	overviewLaggards = 5
	// overviewReasons limits its reasons for refusals, and overviewPods the refused pods whose certificates it looks up.
	overviewReasons, overviewPods = 3, 3
	// stillRetrying is the age after which a refusal no longer shows that its pod exists.
	stillRetrying = 10 * time.Minute
)

type overview struct {
	Rotation *rotation // nil if none is in progress
	Timeline *timeline
	// The counts are sums over the replicas that answered.
	Issued uint64
	Agents int
	InUse  *inspectionv1.IdentityCounts // nil if the identities could not be listed

	Reasons []reasonCount                 // the most frequent of the last hour
	Pods    []*inspectionv1.RecentRefusal // of pods that have no certificate
}

type reasonCount struct {
	Reason string
	Count  uint64
}

// loadOverview records each failure as a gap, because the problems must be shown even if the rest is unavailable.
func loadOverview(ctx context.Context, f *fleet, _ url.Values) (any, error) {
	o, leader := new(overview), f.Replicas[0]
	var rootMaxAge *int64 // the timeline says if it is not known
	server, err := operatorv1.NewOperatorClient(leader.conn).DescribeServer(ctx, new(operatorv1.DescribeServerRequest))
	if err == nil {
		rootMaxAge = server.RootMaxAgeSeconds
	}
	o.Timeline = newTimeline(leader.State, leader.jwt.GetKeys(), rootMaxAge)
	for _, r := range f.Replicas {
		o.Issued += r.State.Requests.Issued.Hour
	}
	if f.State().Rotation != nil {
		if r, err := askRotation(ctx, f); err != nil {
			f.addGap("The rotation could not be read: " + err.Error())
		} else if r.Current != nil {
			o.Rotation = r.Current
			o.Rotation.limitLaggards(overviewLaggards)
		}
	}
	if _, counts, err := askIdentities(ctx, f, new(inspectionv1.IdentityQuery)); err != nil {
		f.addGap("The identities could not be listed: " + err.Error())
	} else {
		o.InUse = counts
	}
	if f.Refused() > 0 {
		o.Reasons = f.commonReasons()
		if o.Pods, err = askPodsWithoutIdentity(ctx, f); err != nil {
			f.addGap("The refused pods could not be checked: " + err.Error())
		}
	}
	f.judge()
	o.Agents = f.connectedAgents()
	return o, nil
}

// Refused counts the requests that the replicas have refused in the last hour.
func (f *fleet) Refused() (n uint64) {
	for _, r := range f.Replicas {
		n += r.State.Requests.Refused.Hour
	}
	return n
}

func (f *fleet) commonReasons() (all []reasonCount) {
	counts := map[string]uint64{}
	for _, r := range f.Replicas {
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

// askPodsWithoutIdentity checks the pods that were refused last, and returns the refusals of those that have no
// certificate. It returns none unless all replicas answer, because any of them may have issued one.
func askPodsWithoutIdentity(ctx context.Context, f *fleet) (without []*inspectionv1.RecentRefusal, _ error) {
	recent, _, err := askRefusals(ctx, f, &inspectionv1.ListRefusalsRequest{Limit: pageSize})
	if err != nil || len(f.Unasked) > 0 {
		return nil, err
	}
	checked := map[string]bool{}
	for _, r := range recent {
		if r.Pod == "" || checked[r.Pod] || len(checked) == overviewPods || f.Now().Sub(timeOf(r.Last)) > stillRetrying {
			continue
		}
		checked[r.Pod] = true
		sources, err := gather(f, func(c *adminclient.Conn) (*identitySource, error) {
			s := &identitySource{conn: c}
			return s, s.ask(ctx, &inspectionv1.IdentityQuery{Search: r.Pod, Limit: pageSize})
		})
		if err != nil || len(sources) < len(f.Replicas) {
			return nil, err
		}
		if !slices.ContainsFunc(sources, func(s *identitySource) bool { return s.mayServe(r.Pod) }) {
			without = append(without, r.RecentRefusal)
		}
	}
	return without, nil
}

// mayServe reports whether a search found a usable certificate of the pod, or did not return all that it found.
func (s *identitySource) mayServe(pod string) bool {
	return s.omitted > 0 || s.counts.Matching > uint64(len(s.rows)) ||
		slices.ContainsFunc(s.rows, func(x *inspectionv1.IdentityInUse) bool { return x.Pod == pod && !x.Revoked })
}
