package agent

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds"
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

	signal *delivery.Signal // may be nil; it is not cached, because it follows the pod's status
}

func (s *podSpec) isNamed(namespace, name string) bool {
	return s.Namespace == namespace && s.Name == name
}

func (s *podSpec) info() PodInfo {
	return PodInfo{UID: s.UID, Namespace: s.Namespace, Name: s.Name, ServiceAccount: s.ServiceAccount, Labels: s.Labels}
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

// Info implements Pod.
func (p *pod) Info() PodInfo { return p.spec.Load().info() }

// Context implements Pod.
func (p *pod) Context() context.Context { return p.ctx }

// Logger implements Pod.
func (p *pod) Logger() *slog.Logger { return p.logger }

// appendWorkloads appends the pod's registered identities, and then its own. Only its own has the pod's probes.
func (p *pod) appendWorkloads(all []workload) []workload {
	spec := p.spec.Load()
	ip, _ := netip.ParseAddr(spec.IP)
	w := workload{pod: p.name, podUID: p.uid, podIP: ip, podSpec: spec}
	var paths []string
	for _, m := range p.registered.members() { // first, because programs.ofExtensions uses a pod's last entry
		w.IdentityManager = m.IdentityManager
		all = append(all, w)
		if id, _ := m.Current(); id != nil {
			paths = append(paths, id.ID.Path())
		}
	}
	slices.Sort(paths)
	w.IdentityManager = p.IdentityManager
	w.probes = spec.Probe
	w.otherPaths = strings.Join(paths, " ")
	return append(all, w)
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

// volumeSource is the sds.Source of the pod's volumes. Only they learn of its signal.
func (p *pod) volumeSource() (*sds.View, <-chan struct{}) {
	view, changed := p.source()
	if signal := p.spec.Load().signal; signal != nil {
		signaled := *cmp.Or(view.Workload, view)
		signaled.Signal = signal
		view = new(*view)
		view.Workload = &signaled
	}
	return view, changed
}

// setSpec replaces the pod's spec, and tells its volumes of a change of the signal.
func (p *pod) setSpec(spec *podSpec) {
	if old := p.spec.Swap(spec); !proto.Equal(old.signal, spec.signal) {
		p.registered.changed.Notify()
	}
}

func signalOf(s *chanceryv1.PodSignal) *delivery.Signal {
	if s == nil {
		return nil
	}
	return &delivery.Signal{
		Name: s.Name, Container: s.Container, ContainerId: s.ContainerId, Volumes: s.Volumes, Ready: s.Ready,
	}
}

func specOf(m *chanceryv1.NodePod) *podSpec {
	inMemory, _ := strconv.ParseBool(m.GetKeysInMemory()) // any other value makes rotations wait, which is safe
	return &podSpec{
		m.GetUid(), m.GetNamespace(), m.GetName(), m.GetServiceAccount(), m.GetLabels(),
		m.GetProbe(), m.GetIp(), inMemory, registrationsOf(m), signalOf(m.GetSignal()),
	}
}
