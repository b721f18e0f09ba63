package agenthealth

import (
	"cmp"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// This file judges the pods that have got nothing from Chancery. They count under the holder of their node, so the
// replica that had the latest contact with the node's agent decides.

// unservedNode has the pods of one node that have got nothing.
type unservedNode struct {
	holder   delivered.Holder // stands for an agent that this replica does not know
	hasAgent bool             // the ledger has a holder for the node's agent
	pods     []podauth.Unserved
}

// unservedPods returns the nodes by the key of their holder. It fills in v.frozen and v.crashed.
func (v *pass) unservedPods() map[uint64]*unservedNode {
	all := map[uint64]*unservedNode{}
	for cluster, w := range v.clusters {
		if !w.synced {
			continue
		}
		for node, pods := range w.UnservedPods() {
			n := &unservedNode{holder: evidence.NodeHolder(cluster, node), pods: pods}
			all[n.holder.Key] = n
			for _, p := range pods {
				v.frozen[p.Hash] = p.Frozen && !p.Pending
				v.addCrash(cluster, p.Pod)
			}
		}
	}
	return all
}

// addUnserved counts the pods that wait for their proxy or volumes, and those that still lack a proxy some time after
// their namespace opted in.
func (t tally) addUnserved(pods []podauth.Unserved) {
	for _, p := range pods {
		switch {
		case !t.includes(p.Hash): // not asked for
		case p.Wait != nil && p.Wait.Crash == nil:
			t.addWaiting(p.Pod)
		case p.LacksProxy && t.now.Sub(p.OptedInLater) >= health.Grace("proxy.not-injected"):
			t.count(adminv1.WorkloadState_WORKLOAD_STATE_UNINJECTED, 1, func() *adminv1.WorkloadExample {
				return &adminv1.WorkloadExample{Text: t.podName(p.Pod)}
			})
		}
	}
}

// addWaiting counts a pod that has long waited for its proxy or its volumes.
func (t tally) addWaiting(p *podwatch.Pod) {
	since := time.Unix(p.Wait.Since, 0)
	if t.now.Sub(since) < health.Grace("pod.waiting") || t.isRevoked(delivered.Lease{}, p) {
		return
	}
	lease := t.leaseOf(p)
	awaited := "its proxy"
	if p.Wait.Proxy == "" {
		awaited = "its volumes"
		// The wait is not Chancery's fault if the pod has an SVID, or if no volume of the CSI driver is known to be
		// missing.
		if lease.Expires != 0 || !t.lacksVolumes(p) {
			return
		}
	}
	t.count(adminv1.WorkloadState_WORKLOAD_STATE_WAITING, 1, func() *adminv1.WorkloadExample {
		cause, _ := t.causeOf(lease, p)
		sentence := fmt.Sprintf("%s on node %s has waited for %s since %s", t.podName(p), p.Node, awaited, text.Time(since))
		return &adminv1.WorkloadExample{Text: withCause(sentence, cmp.Or(cause, p.Wait.Proxy))}
	})
}

// leaseOf returns the worst lease of a pod, or the zero value.
func (t tally) leaseOf(p *podwatch.Pod) delivered.Lease {
	return collect.Find(t.holder.Leases, func(x delivered.Lease) bool { return x.Pod == p.Hash })
}

// lacksVolumes reports whether the CSI driver is known not to have mounted all volumes of a pod.
func (t tally) lacksVolumes(p *podwatch.Pod) bool {
	h := t.holder
	switch {
	case h.Mounted != nil:
		return int(h.Mounted[p.Hash]) < p.Wait.Volumes
	case h.Connected, t.now.Sub(t.started) < restartTime: // the agent has not said, or may be about to reconnect
		return false
	}
	return h.At < 1000*p.Wait.Since // no agent has reported since the pod began to wait; At is in milliseconds
}
