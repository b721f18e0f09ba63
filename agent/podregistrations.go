package agent

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
)

// This file gives a pod the further identities that registrations grant it. The Workload API serves them first, and
// then the pod's own identity, that of its service account. Proxies get only the pod's own.

// refusalNoRegistration is the reason with which a server refuses a registration that it does not know. It equals
// csr.ReasonRegistration.
const refusalNoRegistration = "REGISTRATION_UNKNOWN"

// podRegistrationSpec is a chanceryv1.PodRegistration as the cache stores it. An empty Path stands for the pod's own
// identity. A new Revision makes the agent renew the SVID.
type podRegistrationSpec struct {
	Path     string `json:"path,omitempty"`
	Hint     string `json:"hint,omitempty"`
	Revision uint32 `json:"revision,omitempty"`
}

func registrationsOf(m *chanceryv1.NodePod) []podRegistrationSpec {
	return collect.Map(m.GetRegistrations(), func(r *chanceryv1.PodRegistration) podRegistrationSpec {
		return podRegistrationSpec{r.GetPath(), r.GetHint(), r.GetRevision()}
	})
}

// podRegistration is one of the identities that come first on a pod's Workload API.
type podRegistration struct {
	podRegistrationSpec
	*registeredSVID // nil if the pod's own SVID serves
}

// registeredSVID keeps the SVID of one registered path. It outlives changes of the registration's hint and revision.
type registeredSVID struct {
	*poolMember
	changed *notify.Signal // the signal in the pod's podRegistrations
	since   time.Time      // when the agent began to request the SVID
	denied  atomic.Bool    // a server has refused it since its last SVID; the manager still retries
}

// podRegistrations holds the registrations of one pod.
type podRegistrations struct {
	changed notify.Signal // the pod's view may have changed

	mu       sync.Mutex // guards the rest
	all      []podRegistration
	parts    []*sds.View // the view of each of all, then the pod's own; nil if workload is out of date
	workload *sds.View   // built from parts; nil until the Workload API had an SVID to serve
	view     *sds.View   // the pod's own view, with Workload set to workload
}

// afterRenewal implements renewalObserver.
func (s *registeredSVID) afterRenewal(err error) {
	// A replica that does not know the registration is behind the one that listed it.
	r, refused := errors.AsType[*client.Refused](err)
	if refused && r.Code == codes.PermissionDenied && r.Reason != refusalNoRegistration {
		s.denied.Store(true)
		s.changed.Notify()
	} else if err == nil {
		s.denied.Store(false)
	}
}

// members returns the registrations that have an SVID of their own.
func (r *podRegistrations) members() (all []*poolMember) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, x := range r.all {
		if x.registeredSVID != nil {
			all = append(all, x.poolMember)
		}
	}
	return all
}

// describe reports the registrations that have an SVID of their own.
func (r *podRegistrations) describe() (all []*adminv1.AgentIdentity) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, x := range r.all {
		if x.registeredSVID != nil {
			all = append(all, x.describe(x.Path))
		}
	}
	return all
}

// cached returns the value of cacheEntry.Registered.
func (r *podRegistrations) cached() map[string]*cacheEntry {
	entries := map[string]*cacheEntry{}
	for _, m := range r.members() {
		if id := m.identity(); id != nil {
			entries[id.ID.Path()] = &cacheEntry{id: id}
		}
	}
	return entries
}

// current returns the pod's view. It has the service account's SVID, and its field Workload has all SVIDs of the pod,
// for the Workload API.
//
// A program takes the first SVID as its identity, so the Workload API serves nothing until the pod has its own SVID,
// and each registration has one or was denied. A later registration delays updates by at most firstAnswerWait.
func (p *pod) current() (*sds.View, <-chan struct{}) {
	p.registered.mu.Lock()
	defer p.registered.mu.Unlock()
	return p.buildView()
}

// buildView is current with p.registered.mu held.
func (p *pod) buildView() (*sds.View, <-chan struct{}) {
	r := &p.registered
	own, changed := p.views.current()
	if len(r.all) == 0 || changed == nil { // changed is nil after an eviction
		r.workload = nil
		if len(own.Identities) > 0 {
			r.workload = own
		}
		return own, changed
	}
	parts := make([]*sds.View, len(r.all), len(r.all)+1)
	// pending is set while the Workload API must keep its previous view, because an SVID is awaited.
	pending := r.workload == nil && len(own.Identities) == 0
	for i, x := range r.all {
		if parts[i] = own; x.registeredSVID == nil {
			continue
		}
		if parts[i], _ = x.views.current(); len(parts[i].Identities) == 0 && !x.denied.Load() {
			pending = pending || r.workload == nil || time.Since(x.since) < firstAnswerWait
		}
	}
	if parts = append(parts, own); !pending && slices.Equal(parts, r.parts) {
		return r.view, changed
	}
	view := new(*own)
	if !pending {
		r.merge(parts)
		r.view = view
	}
	view.Workload = r.workload
	if r.workload == nil {
		view.Workload = new(*own)
		view.Workload.Identities = nil
		view.Workload.JWT = nil
	}
	return view, changed
}

// merge sets r.workload from the views of the registrations and, last, of the pod. r.mu is held.
func (r *podRegistrations) merge(parts []*sds.View) {
	next := mergeViews(parts, func(i int) string {
		if i == len(r.all) {
			return ""
		}
		return r.all[i].Hint
	})
	own := parts[len(parts)-1]
	next.Origins = new(delivery.Origins)
	for _, part := range parts[:len(parts)-1] {
		if len(part.Identities) > 0 {
			next.Origins.Registered = collect.AppendNew(next.Origins.Registered, part.Identities[0].ID.Path())
		}
	}
	next.Pod = own.Pod
	next.JWTKeys = own.JWTKeys
	next.Generation = own.Generation
	r.parts = parts
	r.workload = next
}
