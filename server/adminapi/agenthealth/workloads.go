package agenthealth

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// This file finds the running workloads behind each holder in the ledger. A holder is an agent, or one identity of a
// client that gets its certificates without an agent, such as a Linkerd proxy or a ztunnel. It has a lease for each
// SVID that a workload was delivered. leases.go judges those.

// WorkloadsConfig connects Workloads to the server's components.
type WorkloadsConfig struct {
	Ledger   *evidence.Ledger
	Clusters map[string]PodIndex
	Document func() *document.Document
	Domain   trust.Domain // names the CA in the document
	Profile  *ca.Profile
	Refusals Refusals
	// Revoked reports whether a SPIFFE ID is revoked.
	Revoked func(id string) bool
	// ExpectsMachine reports whether an enrolled machine should always be connected.
	ExpectsMachine func(name, uid string) bool
}

// Refusals knows the recent refusals. *inspection.Refusals implements it.
type Refusals interface {
	// Last returns this replica's last refusal for the pod NAMESPACE/NAME, or nil.
	Last(cluster, pod string) *adminv1.RecentRefusal
}

// PodIndex is the part of a *podauth.Inspector that tells which pods run.
type PodIndex interface {
	PodsKnown() (watched, synced bool)
	LivePod(hash [16]byte) *podwatch.Pod
	LivePodsOn(node string) []*podwatch.Pod
	UnservedPods() map[string][]podauth.Unserved
	AccountDeleted(namespace, name string) bool
}

// Workloads is one replica's part of the check of workloads. It is safe for concurrent use.
type Workloads struct {
	config  WorkloadsConfig
	started time.Time
}

// NewWorkloads returns the check of a server that has just started.
func NewWorkloads(c WorkloadsConfig) *Workloads { return &Workloads{c, time.Now()} }

// SurveyWorkloads counts the workloads of every holder by state. If the request lists the keys of holders to describe,
// it covers only those, and adds examples.
func (s *Service) SurveyWorkloads(
	_ context.Context, q *adminv1.SurveyWorkloadsRequest,
) (*adminv1.WorkloadSurvey, error) {
	v := s.config.Workloads.newPass()
	keys := slices.Sorted(slices.Values(q.GetDescribe()))
	v.describe = len(keys) > 0
	return v.run(func(h *delivered.Holder) bool {
		_, found := slices.BinarySearch(keys, h.Key)
		return found || !v.describe
	}), nil
}

// OfMachine surveys the workloads of one machine.
func (w *Workloads) OfMachine(name string) *adminv1.WorkloadSurvey {
	v := w.newPass()
	v.describe = true
	return v.run(func(h *delivered.Holder) bool { return h.Agent != nil && h.Agent.Machine == name })
}

// OfPod surveys the workloads of one pod. If pods are not watched, hash is zero, and the pod is found by its name.
func (w *Workloads) OfPod(cluster, node, name string, hash delivered.PodHash) *adminv1.WorkloadSurvey {
	v := w.newPass()
	v.describe = true
	v.only = hash
	return v.run(func(h *delivered.Holder) bool {
		switch {
		case h.Cluster != cluster:
			return false
		case h.Agent == nil: // a client; any ztunnel may serve the pod
			return h.Client == dataplane.Ztunnel || (h.Pod == hash && hash != delivered.PodHash{})
		case h.Agent.NodeAgent:
			return h.Agent.Node == node
		}
		return h.Pod == hash || (hash == delivered.PodHash{} && h.Agent.PodName == name)
	})
}

// forgetInterval is how often the holders that are gone are dropped.
const forgetInterval = 10 * time.Second

// Run drops the holders that are gone for good, until ctx is canceled.
func (w *Workloads) Run(ctx context.Context) error {
	for range clock.Ticks(ctx, forgetInterval) {
		w.config.Ledger.Inventory.ForgetHolders(w.newPass().isGone)
	}
	return nil
}

// pass holds what one survey of the holders needs.
type pass struct {
	*Workloads
	now      time.Time
	issuers  map[uint64]string // what is wrong with each issuer's SVIDs; see issuerFaults
	clusters map[string]watch
	ambient  map[ambientKey][]*podwatch.Pod // filled in by node, on demand
	frozen   map[delivered.PodHash]bool     // the running pods that mount their SVID by a subPath
	crashed  map[delivered.PodHash]*crashedPod
	describe bool              // add examples to the groups
	only     delivered.PodHash // unless it is zero, no other pod counts
}

// watch is the pods of a cluster. PodIndex is nil if they are not watched.
type watch struct {
	PodIndex
	synced bool
}

// ambientKey names the ambient pods of an identity on a node. A key without namespace and account records that the
// node's pods have been read.
type ambientKey struct{ cluster, node, namespace, account string }

// newPass starts a survey with the current issuers and pod watches.
func (w *Workloads) newPass() *pass {
	v := &pass{
		Workloads: w, now: time.Now(), issuers: issuerFaults(w.config.Document().Of(w.config.Domain)),
		clusters: map[string]watch{}, ambient: map[ambientKey][]*podwatch.Pod{},
		frozen: map[delivered.PodHash]bool{}, crashed: map[delivered.PodHash]*crashedPod{},
	}
	for name, c := range w.config.Clusters {
		if watched, synced := c.PodsKnown(); watched {
			v.clusters[name] = watch{c, synced}
		}
	}
	return v
}

// run surveys the holders that match.
func (v *pass) run(match func(*delivered.Holder) bool) *adminv1.WorkloadSurvey {
	out := new(adminv1.WorkloadSurvey)
	// Certificates from before this time may be missing from the survey: this replica has no record of them, or a
	// replica that was declared dead has issued them.
	unrecorded := v.config.Ledger.Inventory.Unrecorded(v.now)
	for _, l := range v.config.Document().Logs {
		if l.DeclaredDead != nil {
			unrecorded = clock.Later(unrecorded, *l.DeclaredDead)
		}
	}
	if !unrecorded.IsZero() {
		out.UnrecordedBefore = durationpb.New(max(0, v.now.Sub(unrecorded)))
	}
	unserved := v.unservedPods()
	add := func(h *delivered.Holder) {
		if p := v.crashed[h.Pod]; p != nil {
			p.served = true
		}
		if !match(h) || (!h.Connected && v.isGone(h)) {
			return
		}
		t := tally{v, h, &adminv1.Holder{Key: h.Key}}
		if !h.Connected {
			t.out.Age = max(1, v.now.UnixMilli()-h.At)
		}
		if h.Agent != nil {
			t.addAgent()
		} else {
			t.addClient()
		}
		if n := unserved[h.Key]; n != nil {
			n.hasAgent = true
			t.addUnserved(n.pods)
		}
		out.Holders = append(out.Holders, t.out)
	}
	v.config.Ledger.Inventory.Holders(add)
	for _, n := range unserved {
		// No agent of that node is known here. If another replica knows one, its holder takes precedence.
		if !n.hasAgent {
			add(&n.holder)
		}
	}
	out.Holders = append(out.Holders, v.crashHolders(match)...)
	return out
}

// isGone reports whether no workload can be behind a holder that is not connected. While the pod watch is not synced,
// nothing is gone. Without a watch, the last certificate of a client is all that shows it to exist.
func (v *pass) isGone(h *delivered.Holder) bool {
	pods := v.clusters[h.Cluster]
	agent := h.Agent
	switch {
	case agent != nil && agent.Machine != "":
		return !v.config.ExpectsMachine(agent.Machine, agent.MachineUID)
	case pods.PodIndex == nil: // pods are not watched
		return agent != nil || v.hasExpired(h.Leases[0])
	case !pods.synced:
		return false
	case agent != nil && agent.NodeAgent:
		return len(pods.LivePodsOn(agent.Node)) == 0
	case agent == nil && h.Pod == delivered.PodHash{}: // a client that is not bound to a pod
		return v.hasExpired(h.Leases[0])
	}
	p := pods.LivePod(h.Pod)
	switch {
	case p == nil || agent != nil: // a sidecar agent lasts as long as its pod
		return p == nil
	case h.Client == dataplane.Ztunnel:
		return len(v.ambientPods(h, p.Node)) == 0
	}
	return !renewsByItself(h, p) && v.hasExpired(h.Leases[0])
}

func (v *pass) hasExpired(x delivered.Lease) bool { return v.now.Unix() >= int64(x.Expires) }

// renewsByItself reports whether a client is a pod's proxy. Istio's gateways renew only on demand, and any other
// program may have called just once.
func renewsByItself(h *delivered.Holder, p *podwatch.Pod) bool {
	return h.Client == dataplane.Linkerd || (h.Client == dataplane.Istio && p.Sidecar && !p.OnDemand)
}

// ambientPods returns the pods for which a ztunnel on a node needs its certificate.
func (v *pass) ambientPods(h *delivered.Holder, node string) []*podwatch.Pod {
	key := ambientKey{cluster: h.Cluster, node: node}
	if _, read := v.ambient[key]; !read {
		v.ambient[key] = nil
		for _, p := range v.clusters[h.Cluster].LivePodsOn(node) {
			if at := (ambientKey{h.Cluster, node, p.Namespace, p.Account}); p.Ambient {
				v.ambient[at] = append(v.ambient[at], p)
			}
		}
	}
	id, _ := trust.ParseID(h.Identity)
	key.namespace, key.account, _ = id.Workload()
	return v.ambient[key]
}

// addClient counts the pods that depend on the certificate of a client without an agent. A client that need not renew
// counts as unobserved.
func (t tally) addClient() {
	h := t.holder
	pods := t.clusters[h.Cluster]
	var p *podwatch.Pod
	if pods.PodIndex != nil {
		p = pods.LivePod(h.Pod)
	}
	switch {
	case p == nil && pods.PodIndex != nil && !pods.synced:
		t.add(h.Leases[0], nil, 1)
	case p != nil && h.Client == dataplane.Ztunnel:
		for _, ambient := range t.ambientPods(h, p.Node) {
			if t.includes(ambient.Hash) {
				t.add(h.Leases[0], ambient, 1)
			}
		}
	case p != nil && renewsByItself(h, p):
		t.add(h.Leases[0], p, 1)
	case t.includes(h.Pod):
		t.group(adminv1.WorkloadState_WORKLOAD_STATE_UNOBSERVED).Count++
	}
}

// addAgent counts an agent's workloads.
func (t tally) addAgent() {
	h := t.holder
	renews := h.Renewal.At > h.At && t.now.Unix() < int64(h.Renewal.Overdue)
	// The agent has renewed a certificate here since its last report. So it runs, but nothing shows whether it
	// delivers.
	if renews {
		t.out.Age = max(1, t.now.UnixMilli()-h.Renewal.At)
		t.group(adminv1.WorkloadState_WORKLOAD_STATE_UNKNOWN).Count = uint32(max(1, len(h.Leases)))
		return
	}
	if h.Connected && h.Unobserved > 0 && t.includes(h.Pod) {
		t.group(adminv1.WorkloadState_WORKLOAD_STATE_UNOBSERVED).Count = h.Unobserved
	}
	pods := t.clusters[h.Cluster]
	for i, x := range h.Leases {
		n := uint32(1)
		// The leases are sorted worst first, and the omitted workloads are no worse than the last.
		if i == len(h.Leases)-1 && t.includes(delivered.PodHash{}) {
			n += h.Omitted
		}
		hash := cmp.Or(x.Pod, h.Pod)
		inPod := pods.PodIndex != nil && hash != delivered.PodHash{}
		switch {
		case !t.includes(hash): // not asked for
		case h.Connected && t.isCurrent(x) && !t.frozen[hash]: // spares most lookups
			t.out.Current += n
		case !inPod:
			t.add(x, nil, n)
		default:
			// A lease whose pod is known to be gone does not count.
			if p := pods.LivePod(hash); p != nil || !pods.synced {
				t.add(x, p, n)
			}
		}
	}
}

// includes reports whether a pod is among those that are asked for.
func (v *pass) includes(pod delivered.PodHash) bool {
	return v.only == delivered.PodHash{} || v.only == pod
}
