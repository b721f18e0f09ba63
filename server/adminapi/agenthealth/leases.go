package agenthealth

import (
	"encoding/hex"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust"
)

// This file judges leases. A lease is the SVID that one workload was delivered. A holder is an agent, or a client
// without an agent, and has the leases of the workloads behind it. See package delivered.

const (
	// reportTime is how long the report of a connected agent may take to show a renewal.
	reportTime = 10 * time.Second
	// restartTime is how long before and after its start a server may have been the reason for a late renewal.
	restartTime = 30 * time.Second
	// maxExamples limits the examples of one group.
	maxExamples = 5
)

// issuerFaults maps the delivered.IssuerKey of each issuer in the document to what is wrong with its SVIDs, or to "".
// An issuer stays in the document until its SVIDs have expired, unless its root is removed. So an unexpired SVID whose
// issuer is not in the map is faulty too.
func issuerFaults(state *document.DomainState) map[uint64]string {
	all := map[uint64]string{}
	for i := range state.Authorities {
		a := &state.Authorities[i]
		root := state.Authorities.Get(document.KindRoot, a.RootID())
		id, _ := hex.DecodeString(a.ID) // the document has validated it
		key := delivered.IssuerKey(id)
		_, seen := all[key] // one key may be under two roots; it is sound if either is untainted
		switch tainted := a.Tainted != nil || (root != nil && root.Tainted != nil); {
		case a.Kind != document.KindIssuer:
		case !tainted:
			all[key] = ""
		case !seen:
			all[key] = "is under a tainted key"
		}
	}
	return all
}

// tally counts the workloads of one holder.
type tally struct {
	*pass
	holder *delivered.Holder
	out    *adminv1.Holder
}

// fault returns what is wrong with a lease, as the end of a sentence that begins "the SVID of X", or "". invalid is set
// if peers refuse the SVID, or should.
func (t tally) fault(x delivered.Lease) (what string, invalid bool) {
	asOf := t.now
	// A connected agent's report may lag by reportTime, so its leases are judged as of that long ago. It reports a
	// failed renewal itself, unless it hangs or its clock is wrong.
	if t.holder.Connected {
		asOf = asOf.Add(-reportTime)
	}
	expiry := time.Unix(int64(x.Expires), 0)
	untrusted, known := t.issuers[x.Issuer]
	switch reported := x.Fault != nil; {
	case x.Expires == 0:
		return "is missing or has expired", true
	case !asOf.Before(expiry) || (reported && x.Fault.Invalid):
		return "expired at " + text.Time(expiry), true
	case !known:
		return "is under a removed root, or an issuer that a restore has lost", true
	case untrusted != "":
		return untrusted, true
	case !t.now.Before(expiry) && asOf.Unix() >= t.overdue(x): // expired within reportTime, so a renewal may be unreported
		return "expired at " + text.Time(expiry), false
	case reported || asOf.Unix() >= t.overdue(x):
		return "expires at " + text.Time(expiry), false
	}
	return "", false
}

// overdue returns when a lease's renewal is late, in Unix seconds. That is normally with a sixth of the lifetime left.
// Linkerd's proxy gets until a thirteenth, because it retries a failed renewal only when 9% is left.
func (t tally) overdue(x delivered.Lease) int64 {
	if t.holder.Client == dataplane.Linkerd {
		return int64(x.Expires - t.lifetime(x)/13)
	}
	return int64(x.Overdue)
}

// isCurrent reports whether nothing is wrong with a lease.
func (t tally) isCurrent(x delivered.Lease) bool {
	what, _ := t.fault(x)
	return what == ""
}

// add counts n workloads with a lease under the state that the lease puts them in. p is their pod, or nil if they have
// none or it is not known.
func (t tally) add(x delivered.Lease, p *podwatch.Pod, n uint32) {
	what, invalid := t.fault(x)
	frozen := p != nil && t.frozen[p.Hash]
	if what == "" && frozen {
		what = "is never renewed"
	}
	if what == "" {
		t.out.Current += n
		return
	}
	// A pod that is still pending, or a revoked identity, is not expected to have a valid SVID.
	if (p != nil && p.Pending) || t.isRevoked(x, p) {
		return
	}
	if t.checkChoices(p) != nil { // only the pod's own team can have caused that, and can mend it
		invalid = false
	}
	pods := t.clusters[t.holder.Cluster]
	// The state is unknown if the pod may be gone, because the pod watch is not synced. It is also unknown if this
	// server's recent restart may explain a renewal that is merely late.
	unlisted := pods.PodIndex != nil && !pods.synced
	restarted := t.now.Sub(t.started) < restartTime && t.overdue(x) > t.started.Add(-restartTime).Unix()
	state := stateOf(invalid, x.Fault != nil && x.Fault.Undelivered)
	if unlisted || (restarted && !invalid && x.Fault == nil && !frozen) {
		state = adminv1.WorkloadState_WORKLOAD_STATE_UNKNOWN
	}
	t.out.Lifetime = max(t.out.Lifetime, t.lifetime(x))
	t.count(state, n, func() *adminv1.WorkloadExample { return t.example(x, p, what) })
}

// count adds n workloads to the group of a state, with an example if examples are asked for.
func (t tally) count(state adminv1.WorkloadState, n uint32, example func() *adminv1.WorkloadExample) {
	g := t.group(state)
	g.Count += n
	if t.describe && len(g.Examples) < maxExamples {
		g.Examples = append(g.Examples, example())
	}
}

// stateOf returns the state of a workload whose lease has a fault. undelivered means that its agent has an SVID that
// the workload did not get.
func stateOf(invalid, undelivered bool) adminv1.WorkloadState {
	switch {
	case invalid && undelivered:
		return adminv1.WorkloadState_WORKLOAD_STATE_UNSERVED
	case invalid:
		return adminv1.WorkloadState_WORKLOAD_STATE_INVALID
	case undelivered:
		return adminv1.WorkloadState_WORKLOAD_STATE_UNDELIVERED
	}
	return adminv1.WorkloadState_WORKLOAD_STATE_OVERDUE
}

// lifetime returns the lifetime of a lease in seconds. It follows from the overdue time, which is a sixth of the
// lifetime before the expiry; see syncwire.Overdue. If that is unknown, it returns the profile's longest lifetime.
func (t tally) lifetime(x delivered.Lease) uint32 {
	if x.Overdue >= x.Expires {
		return uint32(t.config.Profile.MaxTTL().Seconds())
	}
	return 6 * (x.Expires - x.Overdue)
}

// group returns the holder's group for a state, and adds it if necessary.
func (t tally) group(state adminv1.WorkloadState) *adminv1.WorkloadGroup {
	g := collect.Find(t.out.Others, func(g *adminv1.WorkloadGroup) bool { return g.State == state })
	if g == nil {
		g = &adminv1.WorkloadGroup{State: state}
		t.out.Others = append(t.out.Others, g)
	}
	return g
}

// isRevoked reports whether a workload's identity is revoked, so that it is meant to get no SVID. p may be nil.
func (t tally) isRevoked(x delivered.Lease, p *podwatch.Pod) bool {
	if x.Path != "" && t.config.Revoked(t.idOf(x)) {
		return true
	}
	if p == nil {
		return t.holder.Agent != nil && t.config.Revoked(t.holder.Identity)
	}
	id, err := trust.WorkloadID(t.config.Domain, p.Namespace, p.Account)
	return err == nil && t.config.Revoked(id.String())
}

// idOf returns the SPIFFE ID of a lease that has a path.
func (t tally) idOf(x delivered.Lease) string { return "spiffe://" + t.config.Domain.String() + x.Path }

// checkChoices returns why a pod's own annotations keep it from getting an SVID. It skips the pods of Linkerd's proxy
// and of ztunnel. p may be nil.
func (t tally) checkChoices(p *podwatch.Pod) error {
	if p == nil || t.holder.Client == dataplane.Linkerd || t.holder.Client == dataplane.Ztunnel {
		return nil
	}
	return checkChoices(p.Choices, t.config.Profile.CheckChoice)
}
