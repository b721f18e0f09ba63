package podauth

import (
	"bytes"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// Unserved is a live pod that Chancery may be failing to serve. It may be waiting for Chancery (Wait), it mounts its
// SVID by a subPath and so never sees a renewal (Frozen), or it runs without the proxy that it asks for.
type Unserved struct {
	*podwatch.Pod
	// LacksProxy is set if the pod or its Namespace has opted in to injection, but the pod has no proxy.
	LacksProxy bool
	// OptedInLater is when its Namespace opted in, if the pod had been created by then.
	OptedInLater time.Time
}

// UnservedPods returns the Unserved pods by node, except on nodes that Kubernetes has given up. Pods must be watched.
func (in *Inspector) UnservedPods() map[string][]Unserved {
	var optedIn map[string]time.Time
	if in.optedIn != nil {
		optedIn = in.optedIn.all()
	}
	all := map[string][]Unserved{}
	for p := range in.pods.all {
		u := Unserved{Pod: (*podwatch.Pod)(p)}
		if in.optedIn != nil && p.Injectable && !p.Pending {
			since, byNamespace := optedIn[p.Namespace]
			u.LacksProxy = p.OptedIn || byNamespace
			if !p.OptedIn && !since.Before(u.Created()) {
				u.OptedInLater = since
			}
		}
		if (p.Wait != nil || p.Frozen || u.LacksProxy) && p.stays() {
			all[p.Node] = append(all[p.Node], u)
		}
	}
	maps.DeleteFunc(all, func(node string, _ []Unserved) bool { return in.pods.NodeGivenUp(node) })
	return all
}

// optedInNamespaces has the time at which each Namespace was labeled for injection.
type optedInNamespaces struct {
	watch *kube.Watch

	mu    sync.Mutex
	since map[string]time.Time
}

// all returns a copy.
func (n *optedInNamespaces) all() map[string]time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.since)
}

// WatchInjection makes UnservedPods expect a proxy in each pod that has opted in. Call it before Cluster.Run.
func (in *Inspector) WatchInjection() {
	if in.pods == nil {
		return
	}
	type namespace struct {
		name    string
		optedIn bool
		since   time.Time
	}
	n := &optedInNamespaces{since: map[string]time.Time{}}
	update := func(reset bool, all ...namespace) {
		n.mu.Lock()
		defer n.mu.Unlock()
		if reset {
			clear(n.since)
		}
		for _, x := range all {
			delete(n.since, x.name)
			if x.optedIn {
				n.since[x.name] = x.since
			}
		}
	}
	watch := kube.Reader[namespace]{
		Parse: func(o runtime.Object) namespace {
			m := &o.(*corev1.Namespace).ObjectMeta
			return namespace{m.Name, m.Labels[dataplane.InjectLabel] == "enabled", lastWritten(m, dataplane.InjectLabel)}
		},
		Put:     func(x namespace) { update(false, x) },
		Drop:    func(x namespace) { update(false, namespace{name: x.name}) },
		Replace: func(all []namespace) { update(true, all...) },
	}.Attach(&kube.Watch{Logger: in.log})
	in.optedIn = n
	n.watch = in.pods.shared.API().Watch(kube.Namespaces, watch)
}

// lastWritten returns a time by which a label or a data key of an object had its current value, or the zero time. It
// reads the object's managed fields: changing a key makes the writer its manager, with a new time.
func lastWritten(m *metav1.ObjectMeta, key string) (written time.Time) {
	for _, e := range m.ManagedFields {
		if e.Time != nil && e.Time.After(written) && e.FieldsV1 != nil &&
			bytes.Contains(e.FieldsV1.GetRawBytes(), []byte(`"f:`+key+`"`)) {
			written = e.Time.Time
		}
	}
	return written
}
