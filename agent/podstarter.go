package agent

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
)

// podStarter starts the identities of pods in a pool. Its methods are called with the pool's mu held.
type podStarter struct {
	pool    *pool
	domain  trust.Domain
	files   []string            // the config's directories of PEM files
	latency prometheus.Observer // gets each pod's wait for its first SVID
}

// start starts keeping an SVID for e.Pod, beginning with the cached one if e has one. It returns nil for a pod without
// a valid SPIFFE ID.
func (st podStarter) start(ctx context.Context, e cacheEntry) *pod {
	spec := e.Pod
	name := spec.Namespace + "/" + spec.Name
	id, err := trust.WorkloadID(st.domain, spec.Namespace, spec.ServiceAccount)
	if err != nil {
		st.pool.config.Logger.Error("pod has no valid SPIFFE ID", "pod", name, "reason", err.Error())
		return nil
	}
	p := &pod{uid: spec.UID, latency: st.latency}
	p.spec.Store(spec)
	if len(e.Chain) == 0 {
		p.waitingSince = time.Now()
	}
	served := &sds.Pod{Name: name}
	for _, dir := range st.files {
		served.Dirs = append(served.Dirs, filepath.Join(dir, spec.Namespace, spec.ServiceAccount))
	}
	p.poolMember = st.pool.start(ctx, memberConfig{
		subject: subject{kind: kindPod, id: id, podUID: p.uid},
		name:    name, cached: e, observer: p, pod: served, registrations: &p.registered.changed,
	})
	st.setRegistrations(p, e.Registered)
	return p
}

// setRegistrations starts, renews and evicts SVIDs to match the registrations in the pod's spec. cached has SVIDs to
// begin with, by path, and may be nil.
func (st podStarter) setRegistrations(p *pod, cached map[string]*cacheEntry) {
	r := &p.registered
	specs := p.spec.Load().Registrations
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.EqualFunc(r.all, specs, func(a podRegistration, b podRegistrationSpec) bool {
		return a.podRegistrationSpec == b
	}) {
		return
	}
	if r.workload != nil {
		// The present view is served until the new SVIDs arrive. Views are built on request, so it may be outdated.
		p.buildView()
	}
	gone := collect.Index(r.all, func(old podRegistration) string { return old.Path })
	r.all = nil
	r.parts = nil
	for _, spec := range specs {
		old, known := gone[spec.Path]
		delete(gone, spec.Path)
		switch {
		case spec.Path == "": // the pod's own SVID serves
		case !known || old.registeredSVID == nil:
			old.registeredSVID = st.keepRegistered(p, spec.Path, cached[spec.Path])
		case old.Revision != spec.Revision:
			old.Renew(renameSpread)
		}
		r.all = append(r.all, podRegistration{spec, old.registeredSVID})
	}
	for path, old := range gone {
		if old.registeredSVID != nil {
			old.evict()
			old.logger.Info("the pod's registration was removed; withdrew its identity", "path", path)
		}
	}
	r.changed.Notify()
}

// keepRegistered starts keeping an SVID for as long as the pod's own. It returns nil for an invalid path.
func (st podStarter) keepRegistered(p *pod, path string, cached *cacheEntry) *registeredSVID {
	id, err := trust.ParseID(st.domain.URI() + path)
	if err != nil {
		p.logger.Error("ignoring an invalid registration", "reason", err.Error())
		return nil
	}
	if cached == nil {
		cached = new(cacheEntry)
	}
	s := &registeredSVID{since: time.Now(), changed: &p.registered.changed}
	s.poolMember = st.pool.start(p.ctx, memberConfig{
		subject: subject{kind: kindPod, id: id, podUID: p.uid, registration: syncwire.PodRegistration},
		name:    p.name, cached: *cached, observer: s,
	})
	// Signal each change of the SVID, and also the end of firstAnswerWait, when updates stop waiting for it.
	st.pool.workers.Go(func() {
		for waited := time.After(firstAnswerWait); s.ctx.Err() == nil; {
			_, next := s.views.current()
			s.changed.Notify()
			select {
			case <-next:
			case <-waited:
			case <-s.ctx.Done():
			}
		}
	})
	return s
}
