package agent

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/machine/selector"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

const (
	kindRegistration = "registration"
	// ownRegistration is the ID of the registration for the machine's own identity.
	ownRegistration = "machine"

	reasonChangedBinary = "process_changed_binary"
)

// registrationSpec is a registration as the server first described it. It is immutable.
type registrationSpec struct {
	Enrollment string   `json:"enrollment"` // the machine's UID, so that a new enrollment inherits no cached SVID
	ID         string   `json:"id"`
	SPIFFEID   string   `json:"spiffeId"`
	Selectors  []string `json:"selectors,omitempty"`
	Hint       string   `json:"hint,omitempty"`

	Probes       []string `json:"probes,omitempty"`
	KeysInMemory bool     `json:"keysInMemory,omitempty"`
}

// registration is the identity of the processes that match its selectors. They share one key.
type registration struct {
	spec      *registrationSpec
	id        trust.ID
	selectors selector.Set
	running   context.Context // canceled when the agent stops
	tried     chan struct{}   // closed once there is an SVID, or the first request has failed
	triedOnce sync.Once

	// The machine's mu guards these. A caller may use poolMember once need has succeeded.
	*poolMember // nil until a process needs the SVID
	removed     bool
}

func (r *registration) String() string { return kindRegistration + " " + r.spec.ID }

// newRegistration returns the registration e.Registration, or nil if it is invalid. Its SVID is kept from now on if it
// is the machine's own or is in e, and otherwise once a process needs it. m.mu is held.
func (m *machine) newRegistration(ctx context.Context, e cacheEntry) *registration {
	r := &registration{spec: e.Registration, running: ctx, tried: make(chan struct{})}
	var err error
	r.id, err = trust.ParseID(r.spec.SPIFFEID)
	if err == nil {
		r.selectors, err = selector.ParseAll(r.spec.Selectors)
	}
	if err != nil {
		m.config.Logger.Error("ignoring an invalid registration; the agent may be older than the server",
			"registration", r.spec.ID, "reason", err.Error())
		m.ignored = "it ignores " + r.String() + ", and may need an upgrade: " + err.Error()
		return nil
	}
	if r.spec.ID == ownRegistration || len(e.Chain) > 0 {
		m.keep(r, e)
	}
	return r
}

// need starts keeping the SVID of a registration that a process matches. It fails only when the agent stops.
func (m *machine) need(r *registration) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.poolMember != nil {
		return nil
	}
	if err := r.running.Err(); err != nil {
		return err
	}
	m.keep(r, cacheEntry{})
	if r.removed {
		r.evict()
	}
	m.changed.Notify()
	return nil
}

// needPath is need for the first registration of an identity, if there is one.
func (m *machine) needPath(path string) {
	if r := collect.Find(m.current().all, func(r *registration) bool { return r.id.Path() == path }); r != nil {
		_ = m.need(r) // the agent is stopping
	}
}

// remove withdraws the identity, and reports whether it was in use. The machine's mu is held.
func (r *registration) remove() bool {
	r.removed = true
	if r.poolMember != nil {
		r.evict()
	}
	return r.poolMember != nil
}

// keep starts keeping a registration's SVID, beginning with the cached one if e has one. m.mu is held.
func (m *machine) keep(r *registration, e cacheEntry) {
	r.poolMember = m.start(r.running, memberConfig{
		subject: subject{kind: kindRegistration, id: r.id, registration: r.spec.ID},
		name:    r.spec.ID, cached: e, observer: r,
	})
	if r.identity() != nil {
		r.afterRenewal(nil)
	}
	m.workers.Go(func() {
		for r.ctx.Err() == nil {
			_, changed := r.views.current()
			m.viewChanged.Notify()
			clock.Await(r.ctx, changed)
		}
	})
}

// afterRenewal implements renewalObserver. Any result ends the wait of the first callers.
func (r *registration) afterRenewal(error) { r.triedOnce.Do(func() { close(r.tried) }) }

// is reports whether spec describes this registration. A migration changes only the trust domain, which a running
// manager follows by itself. The machine's mu is held.
func (r *registration) is(spec *registrationSpec) bool {
	if r.poolMember == nil && spec.SPIFFEID != r.spec.SPIFFEID {
		return false
	}
	id, err := trust.ParseID(spec.SPIFFEID)
	return err == nil && id.WithDomain(r.id.Domain()) == r.id && spec.Hint == r.spec.Hint &&
		slices.Equal(spec.Selectors, r.spec.Selectors) && slices.Equal(spec.Probes, r.spec.Probes) &&
		spec.KeysInMemory == r.spec.KeysInMemory
}

// matches reports whether a process gets this identity. An error means that this could not be decided.
func (r *registration) matches(peer socket.Peer, p *selector.Process) (bool, error) {
	// Without selectors, the machine's own identity goes to root and to the agent's user.
	if r.spec.ID == ownRegistration && len(r.selectors) == 0 {
		return peer.UID == 0 || int(peer.UID) == os.Getuid(), nil
	}
	ok, err := p.Matches(r.selectors)
	byBinary := func(s selector.Selector) bool { return s.Type == selector.Path || s.Type == selector.SHA256 }
	if ok && slices.ContainsFunc(r.selectors, byBinary) && !peer.SameExecutable() {
		return false, &selector.Error{Reason: reasonChangedBinary,
			Err: fmt.Errorf("process %d has executed another binary since it connected", peer.PID)}
	}
	return ok, err
}
