package world

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// The times of a pod.
const (
	startTime = time.Second // from its creation until its container starts
	readyTime = 2 * time.Second
	stopTime  = 2 * time.Second
	// hindrance is how much later the pods of a Late owner are created, and those of a Slow one start.
	hindrance = 40 * time.Second
)

// Pods is a model of a cluster's workloads, with their controllers and a kubelet. Each program loads a Secret, or the
// roots in a volume, once at its start. pods_api.go has what the servers see of it.
type Pods struct {
	// Unreachable cuts the servers off from the API server. Lagging makes their watches late.
	Unreachable, Lagging Switch

	mu sync.Mutex
	// Only the callback of Do may use these fields, and what they refer to.
	Namespaces map[string]string // the values of their annotations
	Owners     []*Owner
	Evictions  []*Eviction // oldest first

	now     time.Time // of the last Step, because a server's clock may be wrong
	created int       // counts the pods
	watch   watch
}

// Owner is a workload with its pods.
type Owner struct {
	Namespace, Name string
	Kind            string // empty for pods without an owner
	Replicas        int
	Annotation      string // of its pods
	Secret          string // that they load; empty for a volume
	EmptyDir        bool
	Budget          bool // a disruption budget lets only one pod be down

	Blocked    bool // a budget allows no eviction
	Broken     bool // its new pods do not become ready
	Late, Slow bool // see hindrance

	Pods []*Pod

	short time.Time // since when it lacks a pod
}

// Pod is a pod with one container.
type Pod struct {
	Name, UID        string
	Created, Started time.Time
	Ready, Deleted   time.Time // zero unless it is ready, or being deleted
	Loaded           *Secret   // nil before its first start; it has no Chain if it is from a volume

	mayStart time.Time
	shown    shownPod
}

// Key returns NAMESPACE/NAME.
func (o *Owner) Key() string { return o.Namespace + "/" + o.Name }

// Serves reports whether a pod is ready, and not being deleted.
func (p *Pod) Serves() bool { return !p.Ready.IsZero() && p.Deleted.IsZero() }

// Crash ends a pod's container, which the kubelet starts again.
func (p *Pod) Crash() {
	p.Started, p.Ready = time.Time{}, time.Time{}
	p.mayStart = time.Now().Add(startTime)
}

// Live returns the pods that are not being deleted.
func (o *Owner) Live() []*Pod {
	return slices.DeleteFunc(slices.Clone(o.Pods), func(p *Pod) bool { return !p.Deleted.IsZero() })
}

// Serving counts the pods that serve, apart from one, which may be nil.
func (o *Owner) Serving(except *Pod) (n int) {
	for _, p := range o.Pods {
		if p != except && p.Serves() {
			n++
		}
	}
	return n
}

// Do calls f, which may read and change the model, but must not let time pass.
func (m *Pods) Do(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// Step does one second's work of the controllers and the kubelet. load returns what a container that starts would load,
// or nil if it has to wait.
func (m *Pods) Step(load func(*Owner, *Pod) *Secret) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.now = time.Now()
	for _, o := range m.Owners {
		o.Pods = slices.DeleteFunc(o.Pods, func(p *Pod) bool {
			return !p.Deleted.IsZero() && m.now.Sub(p.Deleted) >= stopTime
		})
		m.scale(o)
		for _, p := range o.Live() {
			switch {
			case p.Started.IsZero() && !m.now.Before(p.mayStart):
				if loaded := load(o, p); loaded != nil {
					p.Loaded, p.Started = loaded, m.now
				}
			case !p.Started.IsZero() && p.Ready.IsZero() && !o.Broken && m.now.Sub(p.Started) >= readyTime:
				p.Ready = m.now
			}
		}
	}
	m.publish()
}

// scale deletes or creates an owner's pods. A StatefulSet reuses the names, so it waits until a pod is gone.
func (m *Pods) scale(o *Owner) {
	live := o.Live()
	for _, p := range live[min(o.Replicas, len(live)):] {
		p.Deleted = m.now
	}
	if len(live) >= o.Replicas {
		o.short = time.Time{}
		return
	} else if o.short.IsZero() {
		o.short = m.now
	}
	if (o.Late && m.now.Sub(o.short) < hindrance) || (o.Kind == "StatefulSet" && len(o.Pods) > len(live)) {
		return
	}
	for range o.Replicas - len(live) {
		m.created++
		p := &Pod{UID: fmt.Sprint("uid-", m.created), Created: m.now, mayStart: m.now.Add(startTime)}
		p.Name = fmt.Sprintf("%s-%s-%x", o.Name, templateHash, 0x1000+m.created*0x9e7%0xf000) // in no order
		for i := 0; o.Kind == "StatefulSet"; i++ {
			p.Name = fmt.Sprint(o.Name, "-", i)
			if !slices.ContainsFunc(o.Pods, func(other *Pod) bool { return other.Name == p.Name }) {
				break
			}
		}
		if o.Slow {
			p.mayStart = m.now.Add(hindrance)
		}
		o.Pods = append(o.Pods, p)
	}
}
