package meshsync

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// MachineEntry is what the WorkloadEntries say about one workload of a machine.
type MachineEntry struct {
	Labels map[string]string
	// Cluster has the entry, and so the workload's policies. It is empty for an entry in a file.
	Cluster string
	// Problem says why the workload has no usable entry.
	Problem string
}

// MachineEntries looks up the workload of a machine that has a service account's identity. The entry is nil until the
// source is synced. The channel is closed when it may have changed. The function must not block.
type MachineEntries func(machine, namespace, account string) (*MachineEntry, <-chan struct{})

// SetMachineEntries lets machines join the mesh. Without a source they get neither policies nor destinations.
func (d *PolicyRegistry) SetMachineEntries(source MachineEntries) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.machineEntries = source
}

// machinePolicies is the part of a PolicyStream that only a machine has.
type machinePolicies struct {
	hub.Machine
	name    string
	members atomic.Int32           // how many subscriptions have both a registration and a WorkloadEntry
	cluster atomic.Pointer[string] // the cluster of the first such entry; it selects the mesh table
}

// inMesh reports whether the stream is that of a machine which may read the mesh's destinations.
func (s *PolicyStream) inMesh() bool { return s.machine != nil && s.machine.members.Load() > 0 }

// registers reports whether a list gives its machine the identity of a service account.
func registers(list *chanceryv1.MachineRegistrations, namespace, account string) bool {
	return slices.ContainsFunc(list.GetRegistrations(), func(r *chanceryv1.Registration) bool {
		id, err := trust.ParseID(r.GetSpiffeId())
		ns, sa, ok := id.Workload()
		return err == nil && ok && ns == namespace && sa == account
	})
}

// ofMachine filters a machine's requested workloads. It keeps one for each identity that the machine has a registration
// or a subscription for. It clears the labels and all else that the agent says about the workload, since those come
// from the WorkloadEntry. The caller holds the registry's lock.
func (s *PolicyStream) ofMachine(
	list *chanceryv1.MachineRegistrations, asked []*chanceryv1.PolicyWorkload,
) (kept []*chanceryv1.PolicyWorkload) {
	if s.registry.machineEntries == nil {
		return nil
	}
	allowed := map[[2]string]bool{}
	for _, r := range list.GetRegistrations() {
		if id, err := trust.ParseID(r.GetSpiffeId()); err == nil {
			namespace, account, ok := id.Workload()
			allowed[[2]string{namespace, account}] = ok
		}
	}
	for _, it := range s.items { // a workload that lost its registration stays, so that it is sent a denial
		allowed[[2]string{it.entry.workload.Namespace, it.entry.workload.ServiceAccount}] = true
	}
	for _, w := range asked {
		if key := [2]string{w.GetNamespace(), w.GetServiceAccount()}; allowed[key] {
			delete(allowed, key)
			// No pod has this name, so the workload never gets a pod's annotations or ports.
			w.Name = "machine:" + s.machine.name
			w.Labels = nil
			w.Gateway = ""
			w.PodUid = ""
			kept = append(kept, w)
		}
	}
	return kept
}

// machineSubscription follows the policies of a machine's workload, with the labels of its WorkloadEntry. While the
// workload lacks the entry or its registration, its policies deny everything.
type machineSubscription struct {
	machine  *machinePolicies
	entries  MachineEntries
	follow   func(policy.Workload) PolicySubscription
	workload policy.Workload // without labels
	ctx      context.Context
	cancel   func()
	state    atomic.Pointer[machineState]
}

// machineState has policies or a denial, or neither while the entry is unknown.
type machineState struct {
	entry    *MachineEntry
	policies PolicySubscription
	denial   *policy.Set
}

// followMachine returns a subscription that starts with OnChange. The caller holds mu.
func (d *PolicyRegistry) followMachine(it *policyItem) *machineSubscription {
	m := &machineSubscription{
		machine: it.stream.machine, entries: d.machineEntries, follow: d.source.Subscribe, workload: it.workload(),
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.state.Store(new(machineState))
	return m
}

// Set returns the workload's policies, or the set that denies everything. It returns nil while the entry is unknown.
func (m *machineSubscription) Set() (*policy.Set, uint64, <-chan struct{}) {
	s := m.state.Load()
	if s.policies != nil {
		return s.policies.Set()
	}
	return s.denial, 0, nil
}

// Close stops the goroutine that OnChange has started.
func (m *machineSubscription) Close() { m.cancel() }

// OnChange starts the subscription, which calls announce after each change of the set.
func (m *machineSubscription) OnChange(announce func()) { go m.run(announce) }

// run watches the machine's registrations, the WorkloadEntry and the policies until Close, and calls announce whenever
// they result in another set.
func (m *machineSubscription) run(announce func()) {
	defer m.switchTo(nil)
	namespace := m.workload.Namespace
	account := m.workload.ServiceAccount
	list, relisted := m.machine.Registrations()
	var last *policy.Set
	for registered := registers(list, namespace, account); ; {
		entry, edited := m.entries(m.machine.name, namespace, account)
		if !registered {
			entry = &MachineEntry{Problem: fmt.Sprintf("machine %s has no registration for /ns/%s/sa/%s",
				m.machine.name, namespace, account)}
		}
		m.switchTo(entry)
		set, _, changed := m.Set()
		if set != last {
			last = set
			announce()
		}
		select {
		case <-m.ctx.Done():
			return
		case <-changed:
		case <-edited:
		case <-relisted:
			list, relisted = m.machine.Registrations()
			registered = registers(list, namespace, account)
		}
	}
}

// switchTo switches to the policies of an entry, or to none.
func (m *machineSubscription) switchTo(e *MachineEntry) {
	old := m.state.Load()
	next := &machineState{entry: e}
	switch w := m.workload; {
	case e == nil: // the entry is unknown, or the subscription is closed: there is no set
	case old.entry != nil && old.entry.Problem == e.Problem && old.entry.Cluster == e.Cluster &&
		maps.Equal(old.entry.Labels, e.Labels):
		return // the entry is unchanged
	case e.Problem != "":
		next.denial = policy.NotInMesh(w.Namespace, w.ServiceAccount, e.Problem)
	default:
		w.Cluster = e.Cluster
		w.Labels = e.Labels
		w.Gateway = policy.GatewayOf(e.Labels)
		next.policies = m.follow(w)
		m.machine.cluster.CompareAndSwap(nil, &e.Cluster)
		m.machine.members.Add(1)
	}
	m.state.Store(next)
	if old.policies != nil {
		m.machine.members.Add(-1)
		old.policies.Close()
	}
}
