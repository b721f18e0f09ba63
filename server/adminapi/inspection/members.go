package inspection

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr/podauth"
)

// maxNamePrefix is where Kubernetes cuts off the generated name of a pod, before its random characters.
const maxNamePrefix = 58

// members returns the pods of a node or of a Deployment. It omits static pods, which have no identity.
func (s *Service) members(q *adminv1.InspectWorkloadRequest) (all []*adminv1.Member) {
	selects := func(p podauth.PodRef) bool {
		if q.GetMachine() != "" {
			return p.Node == q.GetMachine() && !p.Static
		}
		// The pods of a Deployment are named DEPLOYMENT-TEMPLATEHASH-RANDOM.
		prefix := q.GetPod() + "-" + p.TemplateHash + "-"
		named := strings.HasPrefix(p.Name, prefix[:min(len(prefix), maxNamePrefix)])
		return p.Namespace == q.GetNamespace() && p.TemplateHash != "" && named
	}
	for name, c := range s.clusters {
		if q.GetCluster() != "" && q.GetCluster() != name {
			continue
		}
		for _, p := range c.Pods() {
			if selects(p) {
				all = append(all, &adminv1.Member{Cluster: name, Pod: p.Namespace + "/" + p.Name})
			}
		}
	}
	slices.SortFunc(all, func(a, b *adminv1.Member) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Cluster, b.Cluster))
	})
	return all
}
