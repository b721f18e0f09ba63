package percluster

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

func (v *Attachers) subscribed() []*subscription {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(maps.Keys(v.subscriptions))
}

// AllWorkloads iterates over the subscribed workloads in no particular order. With several clusters, equal workloads of
// different clusters are listed separately.
func (v *Attachers) AllWorkloads() iter.Seq[policy.Workload] {
	if len(v.own) == 0 {
		return v.all.AllWorkloads()
	}
	return func(yield func(policy.Workload) bool) {
		seen := map[string]bool{}
		for _, s := range v.subscribed() {
			w := s.workload
			if key := fmt.Sprint(w.Cluster, " ", &w, " ", w.ServiceAccount, w.Labels); !seen[key] {
				if seen[key] = true; !yield(w) {
					return
				}
			}
		}
	}
}

// Workloads returns the subscribed workloads, sorted by namespace, service account and name.
func (v *Attachers) Workloads() []policy.Workload {
	if len(v.own) == 0 {
		return v.all.Workloads()
	}
	return slices.SortedFunc(v.AllWorkloads(), func(x, y policy.Workload) int {
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.ServiceAccount, y.ServiceAccount),
			cmp.Compare(x.Name, y.Name), cmp.Compare(x.Cluster, y.Cluster))
	})
}

// Subscribed returns the number of subscribed workloads.
func (v *Attachers) Subscribed() int {
	if !v.isolated {
		return v.all.Subscribed()
	}
	return collect.Sum(v.feeds[""], (*attach.Attacher).Subscribed)
}

// Unassigned returns the subscribed workloads that belong to none of several watched clusters, and so get the objects
// of all.
func (v *Attachers) Unassigned() (all []policy.Workload) {
	for _, s := range v.subscribed() {
		if s.own == nil {
			all = append(all, s.workload)
		}
	}
	return all
}

// Generation grows with each change of any object.
func (v *Attachers) Generation() uint64 {
	return collect.Sum(v.feeds[""], (*attach.Attacher).Generation)
}

// Touched returns how many sets have been recomputed.
func (v *Attachers) Touched() uint64 { return collect.Sum(v.feeds[""], (*attach.Attacher).Touched) }

// HeldUsage returns the memory that the sets of the fullest namespace in any attacher take, and its limit.
func (v *Attachers) HeldUsage() (used, limit int64) {
	for _, a := range v.feeds[""] {
		held, most := a.HeldUsage()
		used = max(used, held)
		limit = most
	}
	return used, limit
}

// Closed describes each namespace that has traffic denied because of a limit.
func (v *Attachers) Closed() (all []string) {
	var own []string
	for _, cluster := range v.Clusters() {
		for _, why := range v.own[cluster].Closed() {
			own = append(own, why)
			all = append(all, "cluster "+cluster+": "+why)
		}
	}
	return append(all, slices.DeleteFunc(v.all.Closed(), func(why string) bool { return slices.Contains(own, why) })...)
}

// Effect is what an object does to the workloads of another cluster.
type Effect struct {
	Ref       policy.Ref
	Cluster   string // of the workloads
	Inherited bool   // else it is ignored
}

// Effects counts the subscribed workloads that each object of another cluster selects.
func (v *Attachers) Effects() map[Effect]int {
	if !v.Inherits() {
		return nil
	}
	all := map[Effect]int{}
	for _, s := range v.subscribed() {
		if s.own == nil {
			continue
		}
		_, outcome := s.inherit()
		for _, ref := range outcome.Inherited {
			all[Effect{ref, s.workload.Cluster, true}]++
		}
		for _, ref := range outcome.Ignored {
			all[Effect{ref, s.workload.Cluster, false}]++
		}
	}
	return all
}

// Statuses returns each object's status, sorted by name, counting the subscribed workloads and the given ones. Objects
// of one name in several clusters have a status each.
func (v *Attachers) Statuses(known []policy.Workload) (all []policy.Status) {
	if len(v.own) == 0 {
		return v.all.Statuses(known)
	}
	for _, cluster := range v.Clusters() {
		all = append(all, v.StatusesOf(cluster, known)...)
	}
	if v.isolated {
		known = slices.AppendSeq(slices.Clip(known), v.AllWorkloads())
	}
	// Add the objects that belong to no cluster, such as those from files.
	for _, s := range v.all.Statuses(known) {
		if v.sources[s.Source].Cluster == "" {
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(x, y policy.Status) int {
		return cmp.Or(cmp.Compare(x.Ref.Namespace, y.Ref.Namespace), cmp.Compare(x.Ref.Name, y.Ref.Name),
			cmp.Compare(x.Ref.Kind, y.Ref.Kind))
	})
	return all
}

// StatusesOf returns the statuses of one cluster's objects. For a cluster without an attacher of its own, it returns
// those of all objects.
func (v *Attachers) StatusesOf(cluster string, known []policy.Workload) (all []policy.Status) {
	own := v.own[cluster]
	if own == nil {
		return v.all.Statuses(known)
	}
	workloads := v.Unassigned()
	for _, w := range known {
		if w.Cluster == cluster || v.own[w.Cluster] == nil {
			workloads = append(workloads, w)
		}
	}
	heirs := map[policy.Ref]int{} // how many workloads of other clusters inherit each object
	for e, n := range v.Effects() {
		if e.Inherited && e.Cluster != cluster {
			heirs[e.Ref] += n
		}
	}
	for _, s := range own.Statuses(workloads) {
		if v.sources[s.Source].Cluster != cluster {
			continue
		}
		if n := heirs[s.Ref]; n > 0 {
			s.Warnings = slices.DeleteFunc(s.Warnings, func(p policy.Problem) bool {
				return strings.HasPrefix(p.Message, "attached to nothing")
			})
			s.Warnings = append(s.Warnings, policy.Problem{
				Message: "an object of this name also restricts " + text.Count(n, "workload") + " of other clusters",
			})
		}
		all = append(all, s)
	}
	return all
}
