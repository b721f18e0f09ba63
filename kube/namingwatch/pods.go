package namingwatch

import (
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust/naming"
)

// followPods subscribes secure naming to the server's watch of a cluster's pods.
func followPods(c Config) *podwatch.Follower {
	return c.Pods.Subscribe("secure naming", podwatch.Needs{Labels: true}, podwatch.Handler{
		Put: func(p *podwatch.Pod) { c.Cluster.Put(PodsOf(p)[0]) },
		Drop: func(p *podwatch.Pod) {
			c.Cluster.Drop(naming.Key{Kind: naming.KindPod, Namespace: p.Namespace, Name: p.Name})
		},
		Replace: func(all []*podwatch.Pod) { c.Cluster.Replace(naming.KindPod, PodsOf(all...)) },
	})
}

// PodsOf extracts the fields that naming needs from the records of pods.
func PodsOf(pods ...*podwatch.Pod) []naming.Object {
	all := make([]naming.Object, len(pods))
	labels := map[*podwatch.Template]naming.Labels{}
	for i, p := range pods {
		if _, known := labels[p.Template]; !known {
			labels[p.Template] = naming.LabelsOf(p.Labels)
		}
		all[i] = &naming.Pod{
			Namespace: p.Namespace, Name: p.Name, UID: naming.UIDOf(p.UID), Account: p.Account,
			Labels: labels[p.Template], Addresses: pairOf(p.Addresses), HostNetwork: p.HostNetwork,
		}
	}
	return all
}
