package wds

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/policy/ztunnel"
)

// This file compiles the policies of a view's pods into ztunnel's Authorization resources. Pods with the same policies
// form a group, which has one subscription. Groups may share resources, so those are reference-counted.

// Subscription tracks a workload's policy set.
type Subscription interface {
	// Set returns the set, which is nil until the policies are synced, and a channel that is closed when it changes.
	Set() (*policy.Set, uint64, <-chan struct{})
	Close()
}

// group holds the pods that have the same namespace, account and labels, and therefore the same policies.
type group struct {
	id           string
	subscription Subscription
	stop         context.CancelFunc
	pods         map[registry.Key]bool
	set          *policy.Set // the last one compiled
	offered      *policy.Set // the last one seen, even if it failed to compile
	keys         []string    // of its resources
	references   []string    // the names of the policies that its pods' workloads must list
	// ambient marks pods that ztunnel serves. unchecked is set if their policies for open connections (see open.go)
	// lack some rules.
	ambient, unchecked bool
}

// policies compiles the policies of a view's pods. Only changed is used by other goroutines.
type policies struct {
	ctx     context.Context
	follow  func(policy.Workload) Subscription // nil without policies
	cluster string
	perPod  bool
	logger  *slog.Logger
	wake    func() // makes the builder run an update
	batch   *batch

	groups  map[string]*group
	ofPod   map[registry.Key]*group
	users   map[string]int // how many groups use each resource, by key
	unknown int            // how many groups have not received their first set
	changed atomic.Bool    // some group's set has changed since the last update
}

// join puts a pod into the group for its account and labels. It returns the names of the policies that the pod must
// refer to, and false if they are not known yet.
func (p *policies) join(o *registry.Object) (references []string, known bool) {
	if p.follow == nil {
		return nil, true
	}
	w := policy.Workload{
		Cluster: p.cluster, Namespace: o.Namespace, ServiceAccount: o.Value.(*registry.Pod).Account, Labels: o.Labels,
	}
	if w.IsWaypoint() { // it enforces the policies of its services itself
		w.Gateway = &policy.Gateway{}
	}
	if p.perPod {
		w.Name = o.Name.Name
	}
	encoded, _ := json.Marshal(w) // strings always encode
	ambient := dataplane.OfPod(nil, o.Annotations) == dataplane.Ztunnel
	id := fmt.Sprint(string(encoded), ambient)
	g := p.groups[id]
	if g == nil {
		g = p.open(id, w, ambient)
	}
	if g.set == nil {
		g.pods[o.Key] = true
		// Until the new group's set arrives, a relabeled pod is in both groups, and keeps its former policies.
		if before := p.ofPod[o.Key]; before != nil && before.set != nil {
			return before.references, true
		}
	}
	if p.ofPod[o.Key] != g {
		p.leave(o.Key)
		g.pods[o.Key] = true
		p.ofPod[o.Key] = g
	}
	return g.references, g.set != nil
}

// open creates a group, and starts a goroutine that wakes the builder whenever the group's set changes.
func (p *policies) open(id string, w policy.Workload, ambient bool) *group {
	ctx, stop := context.WithCancel(p.ctx)
	g := &group{id: id, subscription: p.follow(w), stop: stop, pods: map[registry.Key]bool{}, ambient: ambient}
	p.groups[id] = g
	p.unknown++
	set, _, changed := g.subscription.Set()
	p.compile(g, set)
	go func() {
		defer g.subscription.Close()
		for clock.Await(ctx, changed) {
			_, _, changed = g.subscription.Set()
			p.changed.Store(true)
			p.wake()
		}
	}()
	return g
}

func (p *policies) leave(pod registry.Key) {
	if g := p.ofPod[pod]; g != nil {
		delete(p.ofPod, pod)
		delete(g.pods, pod)
		p.closeIfEmpty(g)
	}
}

// closeIfEmpty ends the subscription of a group without pods, and releases its resources. It does nothing if the group
// is closed already.
func (p *policies) closeIfEmpty(g *group) {
	if len(g.pods) > 0 || p.groups[g.id] != g {
		return
	}
	if g.set == nil {
		p.unknown--
	}
	g.stop()
	p.release(g.keys)
	delete(p.groups, g.id)
}

// release drops one use of each resource, and removes those that no group uses any more.
func (p *policies) release(keys []string) {
	for _, key := range keys {
		if collect.AddCount(p.users, key, -1) == 0 {
			p.batch.remove(key)
		}
	}
}

// update compiles the sets that have changed, and adds their pods to dirty. It returns a function to call once those
// have been rebuilt.
func (p *policies) update(dirty map[registry.Key]bool) (done func()) {
	var groups []*group
	// Groups share the policies without a selector, so all must change in one update. Otherwise ztunnel would briefly
	// see a namespace's new ALLOW without a pod's own, and close that pod's connections.
	if !p.changed.Swap(false) {
		return func() {}
	}
	for _, g := range p.groups {
		if set, _, _ := g.subscription.Set(); set != g.offered {
			p.compile(g, set)
			groups = append(groups, g)
			for pod := range g.pods {
				dirty[pod] = true
			}
		}
	}
	return func() { // pods that waited for a group's first set may have gone
		for _, g := range groups {
			for pod := range g.pods {
				if g.set != nil && p.ofPod[pod] != g {
					delete(g.pods, pod)
				}
			}
			p.closeIfEmpty(g)
		}
	}
}

// compile replaces a group's resources with those for a set. If the set does not compile, the group keeps its previous
// resources, or denies everything if it has none.
func (p *policies) compile(g *group, set *policy.Set) {
	g.offered = set
	if set == nil || set == g.set {
		return
	}
	var all []*istiosecurity.Authorization
	if effective, err := policy.NewEffective(set); err == nil {
		config := ztunnel.Compile(effective)
		all = append(config.Authorizations, config.DryRuns...) // see withoutDryRun
	} else {
		p.logger.Error("cannot compile a workload's policies for ztunnel; it keeps the previous ones, or denies all",
			"workload", set.Workload.String(), "reason", err)
		if g.set != nil {
			return
		}
		all = []*istiosecurity.Authorization{{
			Namespace: set.Workload.Namespace, Name: "invalid_policies", Scope: istiosecurity.Scope_WORKLOAD_SELECTOR,
			Action: istiosecurity.Action_DENY, Groups: []*istiosecurity.Group{{}},
		}}
	}
	if g.set == nil {
		p.unknown--
	}
	before := g.keys
	g.set = set
	g.keys = nil
	g.references = nil
	for _, a := range all {
		if strings.HasSuffix(a.Name, percluster.OtherCluster) { // an ALLOW must not reach the pods that have their own
			a.Scope = istiosecurity.Scope_WORKLOAD_SELECTOR
		}
		if a.Scope == istiosecurity.Scope_WORKLOAD_SELECTOR { // it must count towards a namespace's quota
			a.Namespace = cmp.Or(a.Namespace, set.Workload.Namespace)
		}
		a.Name = uniqueName(a) + selectorSuffix(set, a)
	}
	if g.ambient {
		stable, whole := stablePolicies(set.Workload.Namespace, g.id, all)
		all = append(all, stable...)
		g.unchecked = !whole
	}
	for _, a := range all {
		r := newResource(AuthorizationType, a.Namespace+"/"+a.Name, a, "")
		g.keys = append(g.keys, keyOf(r))
		p.users[keyOf(r)]++
		p.batch.put(r)
		if a.Scope == istiosecurity.Scope_WORKLOAD_SELECTOR {
			g.references = append(g.references, r.Name)
		}
	}
	p.release(before)
}

// uniqueName returns a name that means the same policy for every workload.
//
// An AuthorizationPolicy keeps its name when it is edited, because ztunnel checks open connections against the names
// that their workload had at the start. The scope is part of the name, so that a policy that gains a selector stays in
// effect until the workloads refer to it. Derived policies, whose names have an underscore, may differ between
// workloads, so they are named after their content.
func uniqueName(a *istiosecurity.Authorization) string {
	switch {
	case strings.Contains(a.Name, "_"):
		sum := sha256.Sum256(encode(a))
		return fmt.Sprintf("%s_%x", a.Name, sum[:8])
	case a.Scope != istiosecurity.Scope_WORKLOAD_SELECTOR:
		return a.Name + "_" + strings.ToLower(a.Scope.String())
	}
	return a.Name
}
