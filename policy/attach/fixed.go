package attach

import (
	"fmt"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// Fixed attaches objects that never change, for commands that have all input at once. It is not safe for concurrent
// use.
type Fixed struct {
	a        *Attacher
	selected map[string]bool // the labels that any object selects
}

// NewFixed indexes the objects. It resolves those that have a Spec with r, which must be nil or unused.
func NewFixed(r Resolver, mesh policy.Mesh, objects []policy.Object) *Fixed {
	f := &Fixed{a: NewResolving(r, mesh), selected: map[string]bool{}}
	f.a.Replace("", objects)
	for _, o := range objects {
		for k, v := range o.Target.Labels {
			f.selected[label(k, v)] = true
		}
	}
	return f
}

// Set computes a workload's set.
func (f *Fixed) Set(w policy.Workload) *policy.Set {
	w.Cluster = ""
	n := &node{workload: w}
	f.a.gather(n)
	return n.set
}

// Class returns a key that is equal for workloads whose sets decide alike, so that one set can serve them all. It
// returns false for a gateway and for a workload with port policies, whose decisions depend on more than selectors.
func (f *Fixed) Class(w policy.Workload) (key string, ok bool) {
	isGateway := w.EffectiveGateway() != nil || gateway.Of(w.Labels, false).Gateway
	if isGateway || len(f.a.ports(&node{workload: w})) > 0 {
		return "", false
	}
	var labels []string
	for k, v := range w.Labels {
		if f.selected[label(k, v)] {
			labels = append(labels, label(k, v))
		}
	}
	return fmt.Sprintf("%q %q", w.Namespace, collect.Distinct(labels)), true
}

// Statuses returns the objects' statuses with respect to the workloads, sorted by name.
func (f *Fixed) Statuses(workloads []policy.Workload) []policy.Status {
	f.a.index = newWorkloadIndex()
	seen := map[string]bool{}
	for _, w := range workloads {
		w.Cluster = ""
		if key := keyOf(w); !seen[key] {
			seen[key] = true
			f.a.index.add(&node{key: key, workload: w})
		}
	}
	return f.a.Statuses(nil)
}
