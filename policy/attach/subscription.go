package attach

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Subscription tracks one workload's policy set.
type Subscription struct {
	a    *Attacher
	node *node
	name string // of its workload

	// Guarded by the Attacher's lock.
	onChange func()
	index    int // in node.users; negative once it is closed
}

// Subscribe keeps a workload's set up to date until Close.
func (a *Attacher) Subscribe(w policy.Workload) *Subscription { return a.subscribe(w, w.Name) }

// Share is like Subscribe, but workloads that differ only in their name share one set, which has no name. They still
// count singly in statuses and in Workloads.
func (a *Attacher) Share(w policy.Workload) *Subscription {
	name := w.Name
	w.Name = ""
	return a.subscribe(w, name)
}

// subscribe adds a subscription under a name to the node of w, and creates that node if necessary.
func (a *Attacher) subscribe(w policy.Workload, name string) *Subscription {
	w.Cluster = ""
	key := keyOf(w)
	a.mu.Lock()
	defer a.mu.Unlock()
	n := a.followed[key]
	if n == nil {
		n = &node{key: key, workload: w}
		a.followed[key] = n
		a.index.add(n)
		if len(a.waiting) == 0 {
			a.gather(n)
		}
	}
	s := &Subscription{a: a, node: n, name: name, index: len(n.users)}
	n.users = append(n.users, s)
	return s
}

// Set returns the current set, its generation, and a channel that is closed when it changes. The set is nil and the
// generation 0 until all sources are ready.
func (s *Subscription) Set() (*policy.Set, uint64, <-chan struct{}) {
	s.a.mu.Lock()
	defer s.a.mu.Unlock()
	if s.node.set == nil {
		return nil, 0, s.node.changed.Next()
	}
	return s.node.set, s.node.set.Generation, s.node.changed.Next()
}

// OnChange sets a function that is called after each change of the set, so that no goroutine need wait for it. It runs
// under the Attacher's lock, and must neither block nor call the Attacher.
func (s *Subscription) OnChange(f func()) {
	s.a.mu.Lock()
	defer s.a.mu.Unlock()
	s.onChange = f
}

// Close ends the subscription.
func (s *Subscription) Close() {
	a := s.a
	n := s.node
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.index < 0 {
		return
	}
	// Remove s in constant time, by moving the last subscription into its place.
	last := len(n.users) - 1
	moved := n.users[last]
	n.users[s.index] = moved
	moved.index = s.index
	n.users = slices.Delete(n.users, last, last+1)
	s.index = -1
	if last == 0 {
		delete(a.followed, n.key)
		a.index.remove(n)
		if a.limits != nil {
			a.limits.forget(n)
			a.reopen(n.workload.Namespace)
		}
	}
}

// announce reports a new set to the node's subscribers.
func (n *node) announce() {
	n.changed.Notify()
	for _, s := range n.users {
		if s.onChange != nil {
			s.onChange()
		}
	}
}

// names returns the distinct names of the workloads that a node stands for, sorted.
func (n *node) names() []string {
	if len(n.users) == 0 {
		return []string{n.workload.Name}
	}
	return collect.Distinct(collect.Map(n.users, func(s *Subscription) string { return s.name }))
}

// named returns the node's workload under one of its names.
func (n *node) named(name string) *policy.Workload {
	w := n.workload
	w.Name = name
	return &w
}

// Subscribed returns the length of Workloads.
func (a *Attacher) Subscribed() (count int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, n := range a.followed {
		count += len(n.names())
	}
	return count
}

// Workloads returns the subscribed workloads, sorted by namespace, service account and name.
func (a *Attacher) Workloads() []policy.Workload {
	all := a.subscribed()
	slices.SortFunc(all, namedNode.compare)
	out := make([]policy.Workload, len(all))
	for i, w := range all {
		out[i] = *w.node.named(w.name)
	}
	return out
}

// AllWorkloads iterates over the subscribed workloads in no particular order, which is cheaper than Workloads.
func (a *Attacher) AllWorkloads() iter.Seq[policy.Workload] {
	return func(yield func(policy.Workload) bool) {
		for _, w := range a.subscribed() {
			if !yield(*w.node.named(w.name)) {
				return
			}
		}
	}
}

// namedNode is a subscribed workload. The key and the workload of a node never change, so reading them needs no lock.
type namedNode struct {
	node *node
	name string
}

func (x namedNode) compare(y namedNode) int {
	if c := strings.Compare(x.node.workload.Namespace, y.node.workload.Namespace); c != 0 {
		return c
	}
	if c := strings.Compare(x.node.workload.ServiceAccount, y.node.workload.ServiceAccount); c != 0 {
		return c
	}
	return cmp.Or(strings.Compare(x.name, y.name), strings.Compare(x.node.key, y.node.key))
}

// subscribed returns each subscribed workload once, in no order.
func (a *Attacher) subscribed() []namedNode {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := make([]namedNode, 0, len(a.followed))
	for _, n := range a.followed {
		if len(n.users) == 1 { // saves an allocation
			all = append(all, namedNode{n, n.users[0].name})
			continue
		}
		for _, name := range n.names() {
			all = append(all, namedNode{n, name})
		}
	}
	return all
}
