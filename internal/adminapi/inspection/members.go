package inspection

import (
	"cmp"
	"slices"
	"strings"

	kubeauth "github.com/chancery-project/chancery/csr/kube"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

// maxNamePrefix is where Kubernetes cuts off the generated name of a pod, before its random characters.
const maxNamePrefix = 58

// members returns the pods of a node or of a Deployment. It omits static pods, which have no identity.
func (s *Service) members(q *inspectionv1.InspectWorkloadRequest) (all []*inspectionv1.Member) {
	selects := func(p kubeauth.PodRef) bool {
		if q.GetMachine() != "" {
			return p.Node == q.GetMachine() && !p.Static
		}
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
				all = append(all, &inspectionv1.Member{Cluster: name, Pod: p.Namespace + "/" + p.Name})
			}
		}
	}
	slices.SortFunc(all, func(a, b *inspectionv1.Member) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Cluster, b.Cluster))
	})
	return all
}
