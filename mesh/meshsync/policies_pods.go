package meshsync

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
)

// SetPods sets the pods whose policies a node agent may request. They must be sorted by UID.
func (s *PolicyStream) SetPods(pods []*chanceryv1.NodePod) {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	s.pods = pods
}

// describePod overwrites the agent's description of a workload with that of its pod. It returns false if the pod is not
// on the agent's node. The caller holds the registry's lock.
func (s *PolicyStream) describePod(w *chanceryv1.PolicyWorkload) bool {
	i, found := slices.BinarySearchFunc(s.pods, w.GetPodUid(), func(p *chanceryv1.NodePod, uid string) int {
		return strings.Compare(p.GetUid(), uid)
	})
	if !found {
		return false
	}
	p := s.pods[i]
	w.Namespace = p.GetNamespace()
	w.ServiceAccount = p.GetServiceAccount()
	w.Name = p.GetName()
	w.Labels = p.GetLabels()
	w.Gateway = ""
	if g := policy.GatewayOf(p.GetLabels()); g != nil {
		text, _ := json.Marshal(g) // only strings and a bool
		w.Gateway = string(text)
	}
	return true
}
