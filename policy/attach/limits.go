package attach

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// This file bounds the size of one set (its weight; see weight.go) and the memory that all sets of a namespace hold.
// Where a limit is exceeded, a denial of all traffic replaces the policies, which is called closing. A workload is
// starved if it is closed because its namespace has no memory left. Guests are defined in guests.go.

const (
	// maxHeld limits the memory of the sets of one namespace's workloads, without the objects that they share.
	maxHeld = 64 << 20
	// guestWeight is the part of a waypoint's set that the other namespaces which it serves share equally.
	guestWeight = policy.MaxSetBytes / 2
)

var strict = policy.PeerModes{Mode: policy.Strict}

// limits keeps each namespace's sets within its budgets.
type limits struct {
	auths    map[*policy.Authorization]int // the weight of each policy in effect
	requests map[*policy.RequestAuthentication]int
	closed   map[string]*policy.Authorization // by CloseNamespace
	held     quota.Quota[string]              // the memory of each namespace's sets
	starved  map[string]map[*node]bool        // the workloads for which their namespace has no memory left
	// over has the workloads whose sets lack a namespace's policies, by that namespace, with the reason.
	over map[string]map[*node]string
}

// Limit turns the limits on. A workload whose set could not be sent, or would exhaust an enforcer, then gets a set that
// denies everything. Call it before adding objects or subscribers.
func (a *Attacher) Limit() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.limits == nil {
		a.limits = &limits{
			auths: map[*policy.Authorization]int{}, requests: map[*policy.RequestAuthentication]int{},
			closed: map[string]*policy.Authorization{}, held: quota.Quota[string]{Limit: quota.Cost{Bytes: maxHeld}},
			starved: map[string]map[*node]bool{}, over: map[string]map[*node]string{},
		}
	}
}

// CloseNamespace denies all traffic to a namespace's workloads, and to its Services on waypoints. An empty reason opens
// the namespace again. Limit must have been called.
func (a *Attacher) CloseNamespace(namespace, why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	previous := a.limits.closed[namespace]
	staysOpen := previous == nil && why == ""
	staysClosed := previous != nil && previous.Broken == why
	if staysOpen || staysClosed {
		return
	}
	a.limits.closed[namespace] = policy.OverLimit(namespace, why)
	if why == "" {
		delete(a.limits.closed, namespace)
	}
	a.generation++
	if len(a.waiting) > 0 {
		return
	}
	a.peers.Notify()
	for n := range a.index.at[indexKey{namespace: namespace}] {
		a.gather(n)
	}
	for n := range a.index.gateways {
		if a.guests(&n.workload)[namespace] != nil {
			a.gather(n)
		}
	}
}

// Closed describes each namespace that has traffic denied because of a limit, sorted by name.
func (a *Attacher) Closed() (all []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.limits == nil {
		return nil
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(a.limits.closed)), maps.Keys(a.limits.over))
	for _, namespace := range collect.Distinct(names) {
		all = append(all, fmt.Sprintf("namespace %s: %s", namespace, a.limits.warning(namespace)))
	}
	return all
}

// warning says what a limit closes in a namespace, or returns "".
func (l *limits) warning(namespace string) string {
	if denial := l.closed[namespace]; denial != nil {
		return "all traffic is denied: " + denial.Broken
	}
	if len(l.over[namespace]) == 0 {
		return ""
	}
	var first *node
	count := 0
	for n := range l.over[namespace] {
		count += len(n.names())
		if first == nil || n.key < first.key {
			first = n
		}
	}
	return fmt.Sprintf("traffic is denied on %s, such as %s: %s",
		text.Count(count, "workload"), first.named(first.names()[0]), l.over[namespace][first])
}

// weigh records the weight of an object's new version.
func (l *limits) weigh(before, next part, m *policy.Mesh) {
	delete(l.auths, before.auth)
	delete(l.requests, before.request)
	if weight := next.weight(len(m.TrustDomains)); next.auth != nil {
		l.auths[next.auth] = weight
	} else if next.request != nil {
		l.requests[next.request] = weight
	}
}

// forget releases what a workload's set is charged for.
func (l *limits) forget(n *node) {
	own := n.workload.Namespace
	l.held.Release(own, quota.Cost{Bytes: n.held})
	n.held = 0
	collect.DeleteFrom(l.starved, own, n)
	collect.DeleteFrom(l.over, own, n)
	if g := n.workload.Gateway; g != nil {
		for _, s := range g.Services {
			collect.DeleteFrom(l.over, s.Namespace, n)
		}
	}
}

// hold charges a workload's namespace for the lists of its set.
func (l *limits) hold(n *node, s *policy.Set) {
	const pointer, port = 8, 160 // bytes of each
	n.held = pointer*(len(s.Authorizations)+len(s.Requests)+len(n.peers)) + port*len(s.Ports) + 24*len(s.Peer.Ports)
	l.held.Add(n.workload.Namespace, quota.Cost{Bytes: n.held})
}

// HeldUsage returns the memory that the sets of the fullest namespace take, and its limit, which is 0 without Limit.
func (a *Attacher) HeldUsage() (used, limit int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.limits == nil {
		return 0, 0
	}
	return int64(a.limits.held.Fullest().Bytes), maxHeld
}

// refusal returns the denial for a workload whose namespace is closed or out of memory, or else nil. No set is computed
// for such a workload. A set's size is unknown until it is computed, so a workload gets one as long as the namespace's
// other workloads leave a single byte.
func (a *Attacher) refusal(n *node) *policy.Authorization {
	l := a.limits
	if l == nil {
		return nil
	}
	own := n.workload.Namespace
	if denial := l.closed[own]; denial != nil || l.held.Fits(own, quota.Cost{Bytes: 1 - n.held}) {
		return denial
	}
	return policy.OverLimit(own, fmt.Sprintf("the policy sets of the namespace's workloads take more than %d MiB; "+
		"select them with fewer policies or ports", maxHeld>>20))
}

// reopen computes the sets of a namespace's starved workloads for as long as there is memory.
func (a *Attacher) reopen(namespace string) {
	if a.limits == nil {
		return
	}
	for n := range a.limits.starved[namespace] {
		if a.refusal(n) != nil {
			return
		}
		a.generation++
		a.gather(n)
	}
}

func (a *Attacher) reopenAll() {
	if a.limits != nil {
		for namespace := range a.limits.starved {
			a.reopen(namespace)
		}
	}
}

// fit records a workload's whole set, and returns the set that subscribers get. That denies everything if the workload
// is refused or its set is too heavy. A guest that is closed or over its share has only its own Services denied.
func (a *Attacher) fit(n *node, whole *policy.Set) *policy.Set {
	l := a.limits
	own := n.workload.Namespace
	n.whole = whole
	guests := a.guests(&n.workload)
	if l == nil {
		return confine(whole, guests, nil)
	}
	l.forget(n)
	if denial := a.refusal(n); denial != nil {
		n.whole = nil
		n.peers = nil
		if l.closed[own] == nil {
			l.starved[own] = collect.Put(l.starved[own], n, true)
			l.over[own] = collect.Put(l.over[own], n, denial.Broken)
		}
		return whole.Denying(denial)
	}
	l.hold(n, whole)
	weight, ofGuests := l.weighSet(whole, guests)
	if weight > policy.MaxSetBytes {
		why := fmt.Sprintf("the workload's policies take more than %d MiB, as sent or as compiled; select it with fewer "+
			"or smaller ones", policy.MaxSetBytes>>20)
		l.over[own] = collect.Put(l.over[own], n, why)
		return whole.Denying(policy.OverLimit(own, why))
	}
	denials := map[string]*policy.Authorization{}
	for namespace := range guests {
		if share := guestWeight / len(guests); l.closed[namespace] != nil {
			denials[namespace] = l.closed[namespace]
		} else if ofGuests[namespace] > share {
			why := fmt.Sprintf("the namespace's policies take more than its share of this waypoint, %d KiB", share>>10)
			l.over[namespace] = collect.Put(l.over[namespace], n, why)
			denials[namespace] = policy.OverLimit(namespace, why)
		}
	}
	return confine(whole, guests, denials)
}

// weighSet returns the weight of a set, and separately that of each guest's policies. If there are guests, the set's
// weight includes all of guestWeight in place of their policies.
func (l *limits) weighSet(s *policy.Set, guests map[string][]policy.TargetRef) (own int, ofGuests map[string]int) {
	own = baseWeight(s) + portsWeight(s.Ports, len(s.Mesh.TrustDomains))
	if len(guests) > 0 {
		own += guestWeight
		ofGuests = map[string]int{}
	}
	charge := func(namespace string, weight int) {
		if guests[namespace] != nil {
			ofGuests[namespace] += weight
		} else {
			own += weight
		}
	}
	for _, x := range s.Authorizations {
		charge(x.Ref.Namespace, l.auths[x])
		if x.Broken != "" && guests[x.Ref.Namespace] != nil { // see confine
			charge(x.Ref.Namespace, headWeight(x.Ref, &policy.Target{Refs: guests[x.Ref.Namespace]}))
		}
	}
	for _, x := range s.Requests {
		charge(x.Ref.Namespace, l.requests[x])
	}
	return own, ofGuests
}

// Outgrown returns the namespaces whose policies fit into a workload's set now, but would not with the given settings.
// Limit must have been called.
func (a *Attacher) Outgrown(mesh policy.Mesh) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	trial := limits{auths: map[*policy.Authorization]int{}, requests: a.limits.requests}
	for _, e := range a.entries {
		if e.now.auth != nil {
			trial.auths[e.now.auth] = partOf(e.now.object, &mesh).weight(len(mesh.TrustDomains))
		}
	}
	found := map[string]bool{}
	for _, n := range a.followed {
		own := n.workload.Namespace
		if n.whole == nil || a.limits.over[own][n] != "" {
			continue
		}
		s := *n.whole
		guests := a.guests(&n.workload)
		s.Mesh = mesh
		weight, ofGuests := trial.weighSet(&s, guests)
		if weight > policy.MaxSetBytes {
			found[own] = true
		}
		for namespace, weight := range ofGuests {
			if weight > guestWeight/len(guests) && a.limits.over[namespace][n] == "" {
				found[namespace] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}
