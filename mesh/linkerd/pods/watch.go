package pods

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Source feeds an Index from one cluster's pods.
type Source struct {
	cluster  string
	follower *podwatch.Follower
}

// NewSource returns a Source, which follows the watch in Run. seen is called for each new or changed pod.
func NewSource(x *Index, cluster string, watch *podwatch.Watch, seen func(*policy.Workload)) *Source {
	return &Source{cluster, watch.Subscribe("Linkerd's policies", podwatch.Needs{Ports: true}, podwatch.Handler{
		Put: func(p *podwatch.Pod) {
			if w := workloadOf(p); x.Put(cluster, w) {
				seen(w)
			}
		},
		Drop: func(p *podwatch.Pod) { x.Drop(cluster, Key{p.Namespace, p.Name}) },
		Replace: func(pods []*podwatch.Pod) {
			all := make([]*policy.Workload, len(pods))
			first := map[*podwatch.Template]*policy.Workload{} // pods with the same template share their details
			for i, p := range pods {
				if first[p.Template] == nil {
					first[p.Template] = workloadOf(p)
				}
				all[i] = new(*first[p.Template])
				all[i].Name = p.Name
				seen(all[i])
			}
			x.Replace(cluster, all)
		},
	})}
}

// workloadOf converts a pod. It uses the same code as the commands that read manifests, so that both agree.
func workloadOf(p *podwatch.Pod) *policy.Workload {
	details, err := workloads.DescribePod([]byte(p.Ports))
	if err != nil {
		panic(err) // the API server validates ports. The follower reports it, and the last pods stay in effect
	}
	linkerd.RecordInjected(details, p.InboundDefault, p.ClusterNetworks)
	return &policy.Workload{
		Namespace: p.Namespace, Name: p.Name, ServiceAccount: p.Account, Labels: p.Labels,
		Gateway: policy.GatewayOf(p.Labels), Pod: details,
	}
}

// Run follows the pods until ctx is canceled.
func (s *Source) Run(ctx context.Context) error {
	s.follower.Run(ctx)
	return nil
}

// Failures describes a watch that has not listed the pods yet, or has failed for at least minAge.
func (s *Source) Failures(minAge time.Duration) []string {
	return kube.DescribeFailure(s.follower, s.follower.Synced(), minAge, "pods", s.cluster)
}
