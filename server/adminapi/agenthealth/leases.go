package agenthealth

import (
	"cmp"
	"encoding/hex"
	"strings"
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

const (
	// reportTime is how long the report of a connected agent may take to show a renewal.
	reportTime = 10 * time.Second
	// restartTime is how long before and after its start a server may have been the reason for a late renewal.
	restartTime = 30 * time.Second
	// maxExamples limits the examples of one group.
	maxExamples = 5
)

// issuerFaults has what is wrong with the SVIDs of each issuer, or "". An issuer stays in the document until its SVIDs
// have expired, unless its root is removed.
func issuerFaults(state *document.DomainState) map[uint64]string {
	all := map[uint64]string{}
	for i := range state.Authorities {
		a := &state.Authorities[i]
		root := state.Get(document.KindRoot, a.RootID())
		id, _ := hex.DecodeString(a.ID) // the document has validated it
		key := delivered.IssuerKey(id)
		_, seen := all[key] // one key may be under two roots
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

// fault returns what is wrong with a lease as the end of a sentence about its SVID, or "". invalid is set if peers
// refuse the SVID, or should.
func (t tally) fault(x delivered.Lease) (what string, invalid bool) {
	now := t.now
	if t.holder.Connected { // it reports a lapse itself, unless it hangs or its clock is wrong
		now = now.Add(-reportTime)
	}
	expiry := time.Unix(int64(x.Expires), 0)
	untrusted, known := t.issuers[x.Issuer]
	switch reported := x.Fault != nil; {
	case x.Expires == 0:
		return "is missing or has expired", true
	case !now.Before(expiry) || (reported && x.Fault.Invalid):
		return "expired at " + text.Time(expiry), true
	case !known:
		return "is under a removed root, or an issuer that a restore has lost", true
	case untrusted != "":
		return untrusted, true
	case !t.now.Before(expiry) && now.Unix() >= t.overdue(x):
		return "expired at " + text.Time(expiry), false
	case reported || now.Unix() >= t.overdue(x):
		return "expires at " + text.Time(expiry), false
	}
	return "", false
}

// overdue returns when a lease's renewal is late, in Unix seconds. Linkerd's proxy repeats a failed one only when 9% of
// the lifetime is left.
func (t tally) overdue(x delivered.Lease) int64 {
	if t.holder.Client == dataplane.Linkerd {
		return int64(x.Expires - t.lifetime(x)/13)
	}
	return int64(x.Overdue)
}

func (t tally) isCurrent(x delivered.Lease) bool {
	what, _ := t.fault(x)
	return what == ""
}

// add counts n workloads with a lease. p is their pod, or nil if they have none or it is not known.
func (t tally) add(x delivered.Lease, p *podwatch.Pod, n uint32) {
	what, invalid := t.fault(x)
	if what == "" {
		t.out.Current += n
		return
	}
	if (p != nil && p.Pending) || t.isRevoked(x, p) {
		return
	}
	cause := ""
	if x.Fault != nil {
		cause = x.Fault.Why
	}
	if err := t.checkChoices(p); err != nil { // only its own team can have caused that, and can mend it
		invalid = false
		cause = err.Error()
	}
	pods := t.clusters[t.holder.Cluster]
	unlisted := pods.PodIndex != nil && !pods.synced
	restarted := t.now.Sub(t.started) < restartTime && t.overdue(x) > t.started.Add(-restartTime).Unix()
	state := stateOf(invalid, x.Fault != nil && x.Fault.Undelivered)
	if unlisted || (restarted && !invalid && x.Fault == nil) {
		state = adminv1.WorkloadState_WORKLOAD_STATE_UNKNOWN
	}
	t.out.Lifetime = max(t.out.Lifetime, t.lifetime(x))
	g := t.group(state)
	g.Count += n
	if t.describe && len(g.Examples) < maxExamples {
		g.Examples = append(g.Examples, t.example(x, p, what, cause))
	}
}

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

// lifetime returns that of a lease in seconds, or the longest if it is unknown; see syncwire.Overdue.
func (t tally) lifetime(x delivered.Lease) uint32 {
	if x.Overdue >= x.Expires {
		return uint32(t.config.Profile.MaxTTL().Seconds())
	}
	return 6 * (x.Expires - x.Overdue)
}

func (t tally) group(state adminv1.WorkloadState) *adminv1.WorkloadGroup {
	g := collect.Find(t.out.Others, func(g *adminv1.WorkloadGroup) bool { return g.State == state })
	if g == nil {
		g = &adminv1.WorkloadGroup{State: state}
		t.out.Others = append(t.out.Others, g)
	}
	return g
}

// isRevoked reports whether a workload is meant to get no SVID. p may be nil.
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

// checkChoices returns why a pod's own annotations keep it from getting an SVID. p may be nil.
func (t tally) checkChoices(p *podwatch.Pod) error {
	if p == nil || t.holder.Client == dataplane.Linkerd || t.holder.Client == dataplane.Ztunnel {
		return nil
	}
	return checkChoices(p.Choices, t.config.Profile.CheckChoice)
}

// example describes a failing workload.
func (t tally) example(x delivered.Lease, p *podwatch.Pod, what, cause string) *adminv1.WorkloadExample {
	h := t.holder
	f := cmp.Or(x.Fault, new(delivered.Fault))
	o := cmp.Or(h.Agent, new(delivered.Agent))
	where := ""
	if len(t.config.Clusters) > 1 {
		where = " of cluster " + h.Cluster
	}
	pod := "pod " + cmp.Or(o.PodName, "of unknown name") + where
	node := "node " + o.Node + where
	if p != nil {
		pod = "pod " + p.Namespace + "/" + p.Name + where
		node = "node " + p.Node + where
	}
	name := pod
	restart := pod
	switch {
	case o.Machine != "":
		name = cmp.Or(f.Name, strings.TrimSpace("a workload "+x.Path)) + " on machine " + o.Machine
		restart = "the agent of machine " + o.Machine
		if f.Undelivered && strings.HasPrefix(name, "files in ") {
			restart = "the writer of the " + name
		} else if f.Undelivered {
			restart = name
		}
	case o.NodeAgent:
		if f.Name != "" {
			name = f.Name + where
		} else if p == nil {
			name = "a pod on " + node
		}
		if f.Volume || !f.Undelivered {
			restart = "the agent's pod on " + node
		} else if p == nil {
			restart = name
		}
	case h.Client == dataplane.Ztunnel:
		restart = "the ztunnel pod on " + node
	}
	if h.Agent != nil && !h.Connected {
		cause = cmp.Or(cause, "its agent is connected to no replica")
	}
	if t.checkChoices(p) != nil {
		restart = pod + " with a correct annotation"
	}
	sentence := "the SVID of " + name + " " + what
	if cause != "" {
		sentence += " (" + cause + ")"
	}
	return &adminv1.WorkloadExample{Text: sentence, Restart: restart}
}
