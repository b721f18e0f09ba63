package agent

import (
	"cmp"
	"context"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
)

// podSpec is a pod as the server described it. It is immutable.
type podSpec struct {
	UID            string            `json:"uid"`
	Namespace      string            `json:"namespace"`
	Name           string            `json:"name"`
	ServiceAccount string            `json:"serviceAccount"`
	Labels         map[string]string `json:"labels,omitempty"`

	// These are set only if the pod has the annotations.
	Probe        string `json:"probe,omitempty"`
	IP           string `json:"ip,omitempty"`
	KeysInMemory bool   `json:"keysInMemory,omitempty"`

	Registrations []podRegistrationSpec `json:"registrations,omitempty"`
}

func (s *podSpec) isNamed(namespace, name string) bool {
	return s.Namespace == namespace && s.Name == name
}

func (s *podSpec) workload() policy.Workload {
	return policy.Workload{
		Namespace: s.Namespace, Name: s.Name, ServiceAccount: s.ServiceAccount, Labels: s.Labels,
		Gateway: policy.GatewayOf(s.Labels),
	}
}

// pod is the identity of one pod. Pods of the same service account have separate keys.
type pod struct {
	*poolMember
	uid  string
	spec atomic.Pointer[podSpec]

	registered podRegistrations

	// Only afterRenewal uses these.
	latency      prometheus.Observer
	waitingSince time.Time // zero once the pod has had an SVID
}

// addPod starts keeping an SVID for e.Pod, beginning with the cached one if e has one. n.mu is held.
func (n *node) addPod(ctx context.Context, e cacheEntry) {
	spec := e.Pod
	name := spec.Namespace + "/" + spec.Name
	id, err := trust.WorkloadID(n.settings.domain, spec.Namespace, spec.ServiceAccount)
	if err != nil {
		n.config.Logger.Error("pod has no valid SPIFFE ID", "pod", name, "reason", err.Error())
		return
	}
	p := &pod{uid: spec.UID, latency: n.latency}
	p.spec.Store(spec)
	if len(e.Chain) == 0 {
		p.waitingSince = time.Now()
	}
	served := &sds.Pod{Name: name}
	for _, dir := range n.settings.Files {
		served.Dirs = append(served.Dirs, filepath.Join(dir, spec.Namespace, spec.ServiceAccount))
	}
	p.poolMember = n.start(ctx, memberConfig{
		subject: subject{kind: kindPod, id: id, podUID: p.uid},
		name:    name, cached: e, observer: p, pod: served, registrations: &p.registered.changed,
	})
	n.setRegistrations(p, e.Registered)
	n.pods[p.uid] = p
	n.named = nil
}

// afterRenewal implements renewalObserver. It measures the wait for the pod's first SVID.
func (p *pod) afterRenewal(err error) {
	if err == nil && !p.waitingSince.IsZero() {
		p.latency.Observe(time.Since(p.waitingSince).Seconds())
		p.waitingSince = time.Time{}
	}
}

// source is the pod's sds.Source.
func (p *pod) source() (*sds.View, <-chan struct{}) {
	view, changed := p.current()
	if p.spec.Load().KeysInMemory {
		inMemory := *cmp.Or(view.Workload, view)
		inMemory.KeysInMemory = true
		view = new(*view)
		view.Workload = &inMemory
	}
	return view, changed
}
