package agent

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/text"
)

// deliveries compares what the workloads were delivered with the agent's SVIDs. The second result lists the workloads
// that lack their SVID, for the agent's metrics and the servers' findings.
func (a *assembly) deliveries() (*chanceryv1.WorkloadsState, []*chanceryv1.ReportedProgram) {
	lacking := a.server.Streams.Undelivered()
	workloads, unobserved := a.table.Workloads()
	managers := map[string][]*IdentityManager{}
	for _, w := range a.mode.workloads() {
		managers[w.podUID] = append(managers[w.podUID], w.IdentityManager)
	}
	var all []*chanceryv1.ReportedWorkload
	for _, w := range workloads {
		k := managerFor(w, managers[w.PodUID])
		// The agent cannot tell whether an unseen workload still runs. In a pod it is assumed to, because the
		// containers of a pod end together.
		if k == nil || k.revoked() || (w.Unseen && !k.isOfPod()) {
			continue
		}
		r := k.judge(w)
		all = append(all, r)
		if w.Lost != "" && r.Undelivered {
			p := &chanceryv1.ReportedProgram{
				Name: w.Name, Pod: w.Pod, Failure: syncwire.Undelivered, Why: syncwire.LacksSVID + r.Why,
			}
			if r.Invalid {
				p.Failure = syncwire.Unserved
			}
			lacking = append(lacking, p)
		}
	}
	slices.SortFunc(all, worstFirst)
	listed := all[:min(len(all), syncwire.MaxWorkloads)]
	return &chanceryv1.WorkloadsState{
		Listed: listed, Omitted: uint32(len(all) - len(listed)), Unobserved: uint32(unobserved),
		Mounted: a.mountedVolumes(listed),
	}, lacking
}

// mountedVolumes returns the volumes of the pods that have no SVID in use, or nil if they are unknown.
func (a *assembly) mountedVolumes(workloads []*chanceryv1.ReportedWorkload) *chanceryv1.MountedVolumes {
	all, known := a.server.Volumes.Mounted()
	if !known {
		return nil
	}
	pods := maps.Clone(all)
	for _, w := range workloads {
		if w.Expires != 0 {
			delete(pods, w.PodUid)
		}
	}
	return &chanceryv1.MountedVolumes{Pods: pods}
}

// managerFor returns the manager of a workload's identity, or nil if that is gone. A workload that has never had an
// SVID waits for a manager that has none.
func managerFor(w delivered.Workload, managers []*IdentityManager) *IdentityManager {
	for _, k := range managers {
		id := k.identity()
		if id == nil && (w.Path == "" || w.Path == k.requester.id.Path()) {
			return k
		}
		if id != nil && id.ID.Path() == w.Path {
			return k
		}
	}
	return nil
}

// isOfPod reports whether the identity is a pod's, whose containers end together.
func (k *IdentityManager) isOfPod() bool {
	id := k.identity()
	if id == nil {
		return false
	}
	attestation, _ := ca.AttestationOf(id.Leaf())
	return attestation != nil && len(attestation.PodHash) > 0
}

// deliveryTime is how long a workload may take to accept an SVID, even if the agent has renewed it late.
const deliveryTime = 5 * time.Second

// judge reports a workload of the manager's identity. The report has a Name and a Why only if there is a problem: the
// workload's renewal is overdue, or it has long lacked its SVID. Undelivered then tells a failed delivery from a failed
// renewal.
func (k *IdentityManager) judge(w delivered.Workload) *chanceryv1.ReportedWorkload {
	now := time.Now()
	// hasOther: the agent has a valid SVID that the workload has not got. onItsWay: that SVID arrived only just now,
	// and the workload's own is still valid.
	var hasOther, onItsWay bool
	if id := k.identity(); id != nil {
		w.Lifetime = cmp.Or(w.Lifetime, ca.LeafLifetime(id.Leaf().NotBefore, id.Leaf().NotAfter))
		same := id.NotAfter().Equal(w.NotAfter) && bytes.Equal(id.Leaf().AuthorityKeyId, w.Issuer)
		hasOther = !same && now.Before(id.NotAfter())
		onItsWay = hasOther && now.Sub(id.ReceivedAt) < deliveryTime && now.Before(w.NotAfter)
	}
	r := &chanceryv1.ReportedWorkload{PodUid: w.PodUID, Issuer: w.Issuer, Invalid: !now.Before(w.NotAfter)}
	if w.PodUID == "" && !k.isOfPod() {
		r.Path = text.Clip(w.Path, MaxReportedName)
	}
	overdue := syncwire.Overdue(w.NotAfter, w.Lifetime)
	if !w.NotAfter.IsZero() {
		r.Overdue = overdue.Unix()
		r.Expires = w.NotAfter.Unix()
	}
	// For a workload without a stream, w.Lacks may be outdated, so it applies only if the agent has another SVID.
	lacks := w.Lacks != "" && (hasOther || w.Lost == "")
	if (now.Before(overdue) || onItsWay) && !lacks {
		return r
	}
	r.Name = text.Clip(w.Name, MaxReportedName)
	r.Volume = w.Volume
	r.Undelivered = lacks || hasOther
	r.Why = cmp.Or(w.Lacks, w.Lost, "it has not accepted what it was sent")
	if !r.Undelivered {
		failure, _ := k.lastError.Load().(string)
		r.Why = "its agent cannot renew it: " + cmp.Or(failure, "no server has answered")
		r.Refusal = k.refusalReason()
	}
	r.Why = text.Clip(r.Why, maxWhy)
	return r
}

// worstFirst puts invalid workloads first, and then the others with a problem. It is a total order, so that a report
// changes only with its content.
func worstFirst(a, b *chanceryv1.ReportedWorkload) int {
	rank := func(w *chanceryv1.ReportedWorkload) int {
		return slices.Index([]bool{w.Invalid, w.Why != "", true}, true)
	}
	return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Expires, b.Expires), cmp.Compare(a.PodUid, b.PodUid),
		cmp.Compare(a.Name, b.Name), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Overdue, b.Overdue),
		bytes.Compare(a.Issuer, b.Issuer))
}
