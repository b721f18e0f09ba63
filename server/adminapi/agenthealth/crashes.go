package agenthealth

import (
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// This file judges the pods whose proxy or sidecar agent keeps crashing. Each gets a holder of its own, with the same
// key at every replica. So any replica can report the pod, and it counts once.

// crashedPod is a pod whose crash counts now.
type crashedPod struct {
	*podwatch.Pod
	cluster string
	// served is set if the pod depends on Chancery. Another mesh's proxy may have another CA.
	served bool
}

// addCrash notes a pod if it has a crash.
func (v *pass) addCrash(cluster string, p *podwatch.Pod) {
	if p.CrashAt(v.now) != nil {
		v.crashed[p.Hash] = &crashedPod{p, cluster, p.Injected || p.Wait.Volumes > 0}
	}
}

// crashHolders returns a holder for each crashed pod that matches.
func (v *pass) crashHolders(match func(*delivered.Holder) bool) (all []*adminv1.Holder) {
	for hash, p := range v.crashed {
		// A sidecar agent's key comes from the first half of the hash.
		h := &delivered.Holder{Key: evidence.PodKey(hash[8:]), Cluster: p.cluster, Pod: hash}
		t := tally{v, h, &adminv1.Holder{Key: h.Key}}
		if !p.served || !match(h) || t.isRevoked(delivered.Lease{}, p.Pod) {
			continue
		}
		t.count(adminv1.WorkloadState_WORKLOAD_STATE_CRASHING, 1, func() *adminv1.WorkloadExample {
			return &adminv1.WorkloadExample{Text: withCause(t.podName(p.Pod), p.Wait.Crash.String())}
		})
		all = append(all, t.out)
	}
	return all
}
