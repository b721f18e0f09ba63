package agent

import (
	"context"
	"errors"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
)

const kindPod = "pod"

// poolMember is one identity of a pool.
type poolMember struct {
	*IdentityManager
	kind, name string // "pod" and NAMESPACE/NAME, or "registration" and its ID
	pool       *pool
	observer   renewalObserver
	views      *views

	ctx     context.Context // canceled on eviction and on shutdown
	cancel  context.CancelFunc
	evicted chan struct{} // not closed on shutdown, which must not tell workloads that their identity was withdrawn

	failure atomic.Pointer[error] // of the last request, unless the server denied this workload in particular
}

// memberConfig describes a new member.
type memberConfig struct {
	subject
	name     string
	cached   cacheEntry      // the SVID to begin with, if any
	observer renewalObserver // the *pod, *registration or *registeredSVID

	// These are only for a pod's own identity.
	pod           *sds.Pod
	registrations *notify.Signal // the pod's registrations have changed
}

// start begins to keep an SVID, until the member is evicted or ctx is canceled. p.mu is held.
func (p *pool) start(ctx context.Context, c memberConfig) *poolMember {
	m := &poolMember{
		IdentityManager: new(IdentityManager), kind: c.kind, name: c.name, pool: p, observer: c.observer,
		evicted: make(chan struct{}),
	}
	m.ctx, m.cancel = context.WithCancel(ctx)

	config := p.config
	config.Logger = config.Logger.With(c.kind, c.name)
	config.observer = m
	config.stopped = ctx.Done()
	m.init(m.ctx, config, &requester{subject: c.subject, client: p.client, lastKeyType: &p.keyType})
	m.views = newViews(m.IdentityManager, viewsConfig{
		naming: p.settings.naming, evicted: m.evicted, pod: c.pod, registrations: c.registrations,
	})

	if p.bundle != nil {
		m.Adopt(p.bundle) // cannot fail: the bundle is verified and there is no SVID yet
		c.cached.restore(m.IdentityManager, p.bundle)
	}
	p.workers.Go(func() { m.Rotator.Run(m.ctx) })
	return m
}

// afterRenewal implements renewalObserver.
func (m *poolMember) afterRenewal(err error) {
	r, refused := errors.AsType[*client.Refused](err)
	denied := refused && r.Code == codes.PermissionDenied
	if err == nil || denied {
		m.failure.Store(nil)
	} else {
		m.failure.Store(&err)
	}
	m.observer.afterRenewal(err)
	if err == nil {
		m.pool.changed.Notify()
	}
}

// evict stops the renewals, and withdraws the identity from its workloads.
func (m *poolMember) evict() {
	m.cancel()
	close(m.evicted)
}

func (m *poolMember) String() string { return m.kind + " " + m.name }
