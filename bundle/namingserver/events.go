package namingserver

import (
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/trust/naming"
)

var kinds = map[naming.Kind]events.Notice{
	naming.KindService:  {APIVersion: "v1", Kind: "Service", Resource: "services"},
	naming.KindSlice:    {APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice", Resource: "endpointslices"},
	naming.KindEntry:    {APIVersion: "networking.istio.io/v1", Kind: "ServiceEntry", Resource: "serviceentries"},
	naming.KindWorkload: {APIVersion: "networking.istio.io/v1", Kind: "WorkloadEntry", Resource: "workloadentries"},
}

// Notices returns the problems of a cluster's objects, for their authors.
func (d *Controller) Notices(cluster string) (all []events.Notice) {
	if d.Cluster(cluster) == nil {
		return nil
	}
	for key, problems := range d.Cluster(cluster).Problems() {
		n := kinds[key.Kind]
		n.Namespace = key.Namespace
		n.Name = key.Name
		n.Reason = events.Invalid
		n.Message = events.Join("secure naming: ", problems)
		all = append(all, n)
	}
	return all
}
