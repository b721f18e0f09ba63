package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/selector"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// refusalNotEnrolled is csr.ReasonMachineUnknown. The agent does not import the server's package.
const refusalNotEnrolled = "MACHINE_NOT_ENROLLED"

// machine serves the registrations of an enrolled machine over one Sync stream.
type machine struct {
	*pool
	attestor    selector.Attestor
	extensions  extensionParts
	viewChanged notify.Signal // the view of some caller may have changed

	list *registrationList // guarded by mu
}

var _ client.MachineHandler = (*machine)(nil)

// registrationList is an immutable snapshot of the machine's registrations.
type registrationList struct {
	all      []*registration // in order of preference
	version  uint64
	known    bool          // it came from a server or the cache
	evicted  error         // why the machine is no longer enrolled; only a list with a higher version clears it
	replaced chan struct{} // closed when there is a newer list
}

func newMachine(s *Settings) *machine {
	m := &machine{list: &registrationList{replaced: make(chan struct{})}}
	m.attestor.ContainerSockets = s.Machine.ContainerSockets
	if m.attestor.ContainerSockets == nil {
		m.attestor.ContainerSockets = selector.DefaultContainerSockets()
	}
	return m
}

func (m *machine) offer(h *Host) { h.Machine = m }

func (m *machine) open(c modeConfig) (err error) {
	c.identities.Client.Token = c.settings.enrolled.Token
	c.identities.Client.RootsAt = "the enrollment, " + c.settings.ServerRoots
	m.extensions = c.extensions
	m.pool, err = newPool(c, m, errors.New("no server has listed the registrations of this machine yet"))
	if err != nil {
		return err
	}
	c.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_registrations",
		Help: "Registrations that the agent serves, including the machine's own identity (machine mode).",
	}, func() float64 { return float64(len(m.current().all)) }))
	return nil
}

// Name implements Machine.
func (m *machine) Name() string { return m.settings.enrolled.Name }

// Registered implements Machine.
func (m *machine) Registered(path string) bool {
	return slices.ContainsFunc(m.current().all, func(r *registration) bool { return r.id.Path() == path })
}

// run restores the cached registrations of the current enrollment, and then keeps them up to date until ctx is
// canceled.
func (m *machine) run(ctx context.Context) error {
	defer m.wait()
	m.restore(func(e cacheEntry) {
		if e.Registration == nil || e.Registration.Enrollment != m.settings.enrolled.UID() {
			return
		}
		if r := m.newRegistration(ctx, e); r != nil {
			m.replaceList(&registrationList{all: append(m.list.all, r), known: true})
		}
	})
	return runAll(ctx, m.sync, m.cache.run)
}

// Refused withdraws all identities if the machine is not enrolled. The agent keeps asking with the same key, because a
// restore or a recovery may admit it again.
func (m *machine) Refused(r *client.Refused) {
	if r.Reason == refusalNotEnrolled {
		m.evict(r.Error(), 0)
	}
}

// Overruled forgets the list's version, because the bundle key was replaced and the versions of earlier servers no
// longer apply.
func (m *machine) Overruled() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.list.version = 0
}

func (m *machine) current() *registrationList {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.list
}

// replaceList publishes a list. m.mu is held.
func (m *machine) replaceList(next *registrationList) {
	next.replaced = make(chan struct{})
	close(m.list.replaced)
	m.list = next
	m.changed.Notify()
}

// members returns the registrations for which an SVID is kept.
func (m *machine) members() (all []*poolMember) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.list.all {
		if r.poolMember != nil {
			all = append(all, r.poolMember)
		}
	}
	return all
}

func (m *machine) cacheEntries() (entries []cacheEntry, changed <-chan struct{}) {
	changed = m.changed.Next()
	for _, r := range m.current().all {
		entries = append(entries, cacheEntry{Registration: r.spec, id: m.svidOf(r)})
	}
	return entries, changed
}

// memberOf returns a registration's member, or nil if no process has needed it.
func (m *machine) memberOf(r *registration) *poolMember {
	m.mu.Lock()
	defer m.mu.Unlock()
	return r.poolMember
}

// svidOf returns a registration's SVID, or nil if it has none.
func (m *machine) svidOf(r *registration) *trust.Identity {
	if member := m.memberOf(r); member != nil {
		return member.identity()
	}
	return nil
}

// SetRegistrations adds new registrations, and drops the SVIDs of removed ones. An evicted machine accepts only a list
// with a higher version than the eviction's, because any other may come from a replica that has missed the eviction.
func (m *machine) SetRegistrations(ctx context.Context, list *chanceryv1.MachineRegistrations) {
	if list.GetEvicted() {
		m.evict("the server removed it", list.GetVersion())
		return
	}
	defer m.extensions.listed()
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.list.evicted != nil && list.GetVersion() <= m.list.version:
		return
	case list.GetError() != "":
		m.listErr = fmt.Errorf("the server does not list the registrations of this machine: %.500s", list.GetError())
		m.config.Logger.Warn("keeping the last registrations", "reason", m.listErr.Error())
		return
	case list.GetVersion() < m.list.version:
		m.config.Logger.Info("this server has older registrations than a previous one; keeping the newer ones",
			"version", list.GetVersion(), "newest", m.list.version)
		return
	}
	// Unchanged registrations are kept with their SVIDs, and deleted from gone. A changed one is replaced.
	gone := collect.Index(m.list.all, func(r *registration) string { return r.spec.ID })
	next := &registrationList{version: list.GetVersion(), known: true}
	seen := map[string]bool{}
	m.ignored = ""
	for _, x := range list.GetRegistrations() {
		spec := &registrationSpec{
			m.settings.enrolled.UID(), x.GetId(), x.GetSpiffeId(), x.GetSelectors(), x.GetHint(), x.GetProbes(),
			x.GetKeysInMemory(),
		}
		if seen[spec.ID] {
			continue
		}
		seen[spec.ID] = true
		if r := gone[spec.ID]; r != nil && r.is(spec) {
			next.all = append(next.all, r)
			delete(gone, spec.ID)
		} else if r = m.newRegistration(ctx, cacheEntry{Registration: spec}); r != nil {
			next.all = append(next.all, r)
		}
	}
	if m.list.evicted != nil {
		m.config.Logger.Info("the CA admits this machine again")
	}
	m.listErr = nil
	m.replaceList(next)
	for _, r := range gone {
		if r.remove() {
			r.logger.Info("registration was removed; withdrew its identity", "spiffe_id", r.spec.SPIFFEID)
		}
	}
}

// evict withdraws all identities, from callers and from the cache. version is that of the server's state, or 0 if it is
// unknown.
func (m *machine) evict(why string, version uint64) {
	err := fmt.Errorf("machine %s was evicted, or its enrollment expired or was replaced (%s). It returns by itself "+
		"if a restore or a recovery admits it; otherwise enroll again with `chancery join TOKEN --force` and restart "+
		"the agent", m.settings.enrolled.Name, why)
	m.mu.Lock()
	old := m.list
	old.version = max(old.version, version)
	if old.evicted == nil {
		m.listErr = err
		m.replaceList(&registrationList{version: old.version, known: true, evicted: err})
		for _, r := range old.all {
			r.remove()
		}
	}
	m.mu.Unlock()
	if old.evicted != nil {
		return
	}
	m.extensions.listed()
	durable.RemoveBounded(m.cache.file.Path) // in case the agent could not load it, and so would not replace it
	m.cache.save()
	m.config.Logger.Error("withdrew all identities", "reason", err.Error())
}

func (m *machine) configure(c *sds.Config) {
	c.Withdraws = true
	c.Executables = true
}

func (m *machine) ready() error { return m.readyFor(kindRegistration) }

// pages offers the page about registrations only on a loopback address.
func (m *machine) pages() map[string]func() string {
	pages := map[string]func() string{"/checkpoints": m.checkpoints}
	if addr, err := netip.ParseAddrPort(m.settings.Metrics); err == nil && addr.Addr().IsLoopback() {
		pages["/registrations"] = m.String
	}
	return pages
}

// String describes the registrations and their SVIDs, for the /registrations page.
func (m *machine) String() string {
	lines := []string{"machine " + m.settings.enrolled.Name}
	if err := m.ready(); err != nil {
		lines = append(lines, "not ready: "+err.Error())
	}
	for _, r := range m.current().all {
		svid := r.spec.SPIFFEID + ", no SVID yet"
		if id := m.svidOf(r); id != nil {
			svid = id.ID.String() + ", expires " + text.Time(id.NotAfter())
		} else if m.memberOf(r) == nil {
			svid = r.spec.SPIFFEID + ", not needed by any process yet"
		}
		lines = append(lines, fmt.Sprintf("%s %q: %s", r, r.spec.Selectors, svid))
	}
	return strings.Join(lines, "\n")
}

func (m *machine) describe(_ string, out *adminv1.AgentReport) {
	out.ListError = m.listError()
	all := m.members()
	for _, r := range all[:min(len(all), maxReportedIdentities)] {
		out.Identities = append(out.Identities, r.describe(r.name))
	}
	out.Omitted = uint32(len(all) - len(out.Identities))
}

func (m *machine) workloads() (all []workload) {
	for _, r := range m.current().all {
		if member := m.memberOf(r); member != nil {
			all = append(all, workload{IdentityManager: member.IdentityManager, probes: strings.Join(r.spec.Probes, ",")})
		}
	}
	return all
}
