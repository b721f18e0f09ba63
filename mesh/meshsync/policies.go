package meshsync

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// This file sends agents the policies of their workloads. A PolicyStream belongs to one agent and has one policyItem
// for each workload that the agent subscribes to. Items of equal workloads share a workloadEntry. A set is all the
// policies that apply to one workload. With each set go the Kubernetes resource versions that it was built from, so
// that the agent can reject a set that is older than the one it has.

// PolicySubscription tracks the policies that apply to one workload.
type PolicySubscription interface {
	// Set returns the current set, its generation, and a channel that is closed when it changes. The set is nil until
	// the source is synced. Set must not block.
	Set() (set *policy.Set, generation uint64, changed <-chan struct{})
	// OnChange sets a function to call after each change of the set. That function must not block or call the source.
	OnChange(func())
	// Close is called once, when the subscription ends.
	Close()
}

// PolicySource supplies the policies of workloads.
type PolicySource struct {
	// Subscribe subscribes to a workload's policies, and must not block. It may be called twice for equal workloads. If it
	// is nil, agents are sent nothing and keep what another server sent.
	Subscribe func(policy.Workload) PolicySubscription
	// At calls read while the inputs of the sets cannot change, and returns the resource versions observed at that
	// moment, or nil if they are unknown. Optional.
	At func(read func()) []ResourceVersion
}

// PolicyReport is the state of one workload of one connected agent.
type PolicyReport struct {
	Agent, Remote string // authenticated identity and address
	Workload      policy.Workload
	// Set is what the agent was sent last; nil if nothing.
	Set *policy.Set
	// Acknowledged is the generation that all of the agent's consumers have. It is 0 if that is not from this server,
	// or if there are no consumers.
	Acknowledged uint64
	Consumers    int
	Rejections   []*chanceryv1.PolicyRejection // must not be changed
	Failure      string                        // why the current set cannot be sent, or empty
	// Newer holds the resource versions of the agent's policies if it rejected Set as older, and Read those of Set.
	// Neither may be modified.
	Newer []*chanceryv1.PolicyReading
	Read  []ResourceVersion
}

// PolicyRegistry tracks the workloads that each stream subscribes to, the set it was sent, and
// the agent's report on it. Its methods are safe for concurrent use.
//
// Sets are sent in the neutral policy model, which each agent compiles itself. An agent may subscribe only to workloads
// of its own identity, node or machine.
// Nothing is sent until the source is synced, so that agents keep the policies they have.
type PolicyRegistry struct {
	source   PolicySource
	logger   *slog.Logger
	warnings rate.Sometimes // limits how often warnings are logged

	mu      sync.Mutex // guards the fields below, and those of streams, items and entries
	entries map[workloadKey]*workloadEntry
	streams map[*PolicyStream]struct{}          // with at least one workload
	all     int                                 // number of workloads of all streams
	bytes   quota.Keyed                         // of workloads and their reports
	waiting bool                                // pollRevisions is running
	cache   map[uint64]weak.Pointer[encodedSet] // by hashOf, so that equal sets are encoded once

	problems map[*policyItem]struct{} // the items that Problems reports

	namespaces namespaceQuota // what the subscriptions of each namespace use

	machineEntries MachineEntries // may be nil
}

// PolicyStream holds the policy subscriptions of one agent.
type PolicyStream struct {
	registry                *PolicyRegistry
	agent, remote, quotaKey string
	cluster                 string // of the agent; empty if unknown
	wake                    func()
	machine                 *machinePolicies // nil for other agents

	items  []*policyItem // the registry's lock guards this and the fields below
	closed bool
	pods   []*chanceryv1.NodePod // of a node agent's node, sorted by UID

	unnumbered bool // the agent sends no protocol number; see enforceable
}

// policyItem is one workload of one stream. The registry's lock guards it, except for changed.
type policyItem struct {
	key, name    string // the agent's key for the subscription, and the workload's name
	stream       *PolicyStream
	entry        *workloadEntry
	subscription PolicySubscription
	sent         *policy.Set       // the last set sent, or nil
	read         []ResourceVersion // resource versions of sent
	problem      *policyProblem    // nil if it has none
	acknowledged uint64            // the generation that the agent's consumers have, or 0
	consumers    uint32            // how many consumers the agent reports
	changed      atomic.Bool       // the set may differ from sent
	resend       bool              // the set is due even if it was sent before
}

// policyProblem is what is wrong with an item's policies.
type policyProblem struct {
	failure    string                        // why the set is not sent
	rejections []*chanceryv1.PolicyRejection // by the agent's consumers
	newer      []*chanceryv1.PolicyReading   // the agent's resource versions, if it rejected the set as older
}

// workload returns the shared description of the workload, completed with this item's name and cluster.
func (it *policyItem) workload() policy.Workload {
	w := it.entry.workload
	w.Name = it.name
	w.Cluster = it.stream.cluster
	return w
}

// failure returns a copy of the item's problem, which is zero if it has none.
func (it *policyItem) failure() policyProblem {
	if it.problem == nil {
		return policyProblem{}
	}
	return *it.problem
}

// size returns what an item takes of the quota, besides its report and its entry.
func (it *policyItem) size() int { return itemOverhead + len(it.key) + len(it.name) }

// size returns what the agent's report takes of the quota: its texts, and an estimated 100 bytes for each element.
func (p policyProblem) size() int {
	size := versionsSize(p.newer)
	for _, r := range p.rejections {
		size += 100 + len(r.GetResource()) + len(r.GetConsumer()) + len(r.GetWhy())
	}
	return size
}

// NewPolicyRegistry returns an empty registry. The logger may be nil.
func NewPolicyRegistry(source PolicySource, logger *slog.Logger) *PolicyRegistry {
	return &PolicyRegistry{
		source: source, logger: cmp.Or(logger, slog.New(slog.DiscardHandler)),
		problems: map[*policyItem]struct{}{}, warnings: rate.Sometimes{Interval: time.Minute},
		bytes:   quota.NewKeyed(maxPolicyBytes, maxKeyPolicyBytes),
		entries: map[workloadKey]*workloadEntry{}, streams: map[*PolicyStream]struct{}{},
		cache: map[uint64]weak.Pointer[encodedSet]{}, namespaces: namespaceQuota{Limit: subscriptionLimit},
	}
}

// Open adds a stream. agent is its authenticated ID, and quotaKey selects its quota. wake is called whenever Parts
// may return something; it must not block or call the registry.
func (d *PolicyRegistry) Open(agent, remote, quotaKey string, wake func()) *PolicyStream {
	return &PolicyStream{registry: d, agent: agent, remote: remote, quotaKey: quotaKey, wake: wake}
}

// openPeer is Open for a Sync stream, with its caller's cluster and machine.
func (d *PolicyRegistry) openPeer(p hub.Peer) *PolicyStream {
	s := d.Open(p.ID, p.Remote, p.QuotaKey, p.Wake)
	s.cluster = p.Origin.Cluster
	if p.Machine != nil {
		s.machine = &machinePolicies{Machine: p.Machine, name: p.Origin.Machine}
	}
	return s
}

// applyRequest records the protocol and the subscriptions of a request.
func (s *PolicyStream) applyRequest(m *chanceryv1.SyncRequest) {
	s.noteProtocol(m)
	s.Subscribe(m.GetWorkloads())
}

// Close releases the stream's subscriptions.
func (s *PolicyStream) Close() {
	d := s.registry
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, it := range s.items {
		d.release(it)
	}
	s.items = nil
	s.closed = true
	delete(d.streams, s)
}

// Subscribe replaces the stream's subscriptions and reports. They must have passed CheckWorkloads.
func (s *PolicyStream) Subscribe(workloads []*chanceryv1.PolicyWorkload) {
	d := s.registry
	if d.source.Subscribe == nil {
		return
	}
	var registrations *chanceryv1.MachineRegistrations
	if s.machine != nil && len(workloads) > 0 {
		registrations, _ = s.machine.Registrations()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.machine != nil {
		workloads = s.ofMachine(registrations, workloads)
	}
	if s.closed || (len(workloads) == 0 && len(s.items) == 0) {
		return
	}
	// Keep the items whose workload is unchanged. Release the others before adding new ones, to free their quota.
	unclaimed := collect.Index(s.items, func(it *policyItem) string { return it.key })
	var added []*chanceryv1.PolicyWorkload
	s.items = make([]*policyItem, 0, len(workloads))
	for _, w := range workloads {
		if w.GetPodUid() != "" && !s.describePod(w) {
			continue
		}
		it := unclaimed[w.GetKey()]
		if it == nil || it.name != w.GetName() || !it.entry.is(w) {
			added = append(added, w)
			continue
		}
		delete(unclaimed, w.GetKey())
		d.report(it, w)
		s.items = append(s.items, it)
	}
	for _, it := range unclaimed {
		d.release(it)
	}
	for _, w := range added {
		it, err := d.add(s, w)
		if err != nil {
			d.warnings.Do(func() {
				d.logger.Warn("refusing an agent's policy subscription",
					"agent", s.agent, "workload", w.GetNamespace()+"/"+w.GetName(), "reason", err.Error())
			})
			continue
		}
		s.items = append(s.items, it)
	}
	d.streams[s] = struct{}{}
	if len(s.items) == 0 {
		delete(d.streams, s)
	}
}

// checkOwn checks that a workload has the agent's authenticated identity, because the policies of other workloads are
// confidential. Labels are self-reported, since the agent enforces the policies itself.
func (s *PolicyStream) checkOwn(w *chanceryv1.PolicyWorkload) error {
	if w.GetPodUid() != "" || s.machine != nil {
		return nil // describePod found it on the agent's node, or ofMachine among its registrations
	}
	id, err := trust.ParseID(s.agent)
	if err != nil {
		return err
	}
	namespace, account, _ := id.Workload()
	if w.GetNamespace() != namespace || w.GetServiceAccount() != account {
		return fmt.Errorf(
			"requested the policies of service account %.100q in namespace %.100q, which is not the agent's "+
				"identity", w.GetServiceAccount(), w.GetNamespace())
	}
	return nil
}

// add subscribes a stream to a workload. The caller holds mu.
func (d *PolicyRegistry) add(s *PolicyStream, w *chanceryv1.PolicyWorkload) (*policyItem, error) {
	if err := s.checkOwn(w); err != nil {
		return nil, err
	}
	it := &policyItem{key: w.GetKey(), name: w.GetName(), stream: s}
	var err error
	it.entry, err = d.join(s.quotaKey, w, it.size())
	if err != nil {
		return nil, err
	}
	d.report(it, w)
	d.follow(it)
	return it, nil
}

// release removes one subscription. The caller holds mu.
func (d *PolicyRegistry) release(it *policyItem) {
	it.subscription.Close()
	delete(d.problems, it)
	d.leave(it.stream.quotaKey, it.entry, it.size()+it.failure().size())
}

// report records an agent's report on a set. The caller holds mu.
func (d *PolicyRegistry) report(it *policyItem, w *chanceryv1.PolicyWorkload) {
	it.acknowledged = 0
	it.consumers = w.GetConsumers()
	// A generation above the one that was sent here comes from another server, and is not comparable.
	if g := w.GetAcknowledged(); it.sent != nil && g <= it.sent.Generation {
		it.acknowledged = g
	}
	p := it.failure()
	namespace := it.entry.workload.Namespace
	p.rejections = w.GetRejections()
	p.newer = w.GetNewer()
	size := p.size() - it.failure().size()
	// Rejections and resource versions that exceed a quota are dropped, and the previous ones stay.
	if size > d.bytes.Available(it.stream.quotaKey) || !d.withinShare(namespace, 0, size) {
		return
	}
	d.setProblem(it, p)
	d.resendWhenCaughtUp(it)
	if size != 0 {
		d.charge(it.stream.quotaKey, namespace, 0, size)
	}
}

// Parts returns the pending sets as parts of an update. Those that do not fit in one message stay pending.
func (s *PolicyStream) Parts() mem.BufferSlice { return s.pendingParts(false) }

// pendingParts is Parts. If the agent is revoked, the sets of its node's pods stay pending too.
func (s *PolicyStream) pendingParts(revoked bool) mem.BufferSlice {
	d := s.registry
	d.mu.Lock()
	defer d.mu.Unlock()
	var due []*policyItem
	for _, it := range s.items {
		if !it.resend && !it.changed.Load() {
			continue
		}
		if withheld := revoked && it.entry.ofPod; !withheld {
			due = append(due, it)
		}
	}
	var b syncwire.Batch
	sets, read := d.current(due)
	read = ofCluster(read, s.cluster)
	readings := encodeVersions(read)
	for i, it := range due {
		if sets[i] == nil || (sets[i] == it.sent && !it.resend) {
			continue
		}
		p := it.failure()
		set, err := d.encode(s.enforceable(sets[i]))
		if err != nil { // the agent keeps its current set; a partial one could drop a DENY
			it.resend = false
			p.failure = err.Error()
			d.setProblem(it, p)
			d.warnings.Do(func() {
				d.logger.Warn("cannot send a workload's policies to an agent",
					"agent", s.agent, "workload", new(it.workload()).String(), "reason", err.Error())
			})
			continue
		}
		if !b.Add(mem.SliceBuffer(encodeHeader(it.key, set, readings)), mem.SliceBuffer(set.data)) {
			// The batch is full. d.current has cleared the flags of the remaining items, so set them again.
			for _, later := range due[i:] {
				later.changed.Store(true)
			}
			s.wake()
			break
		}
		it.resend = false
		it.sent = sets[i]
		it.read = read
		p.failure = ""
		d.setProblem(it, p)
	}
	return b.Parts
}

// Numbers of the protobuf fields that are encoded by hand, so that streams can share the bytes of a set.
const (
	fieldPolicies   = 11 // SyncUpdate.policies
	fieldKey        = 1  // PolicySet.key
	fieldGeneration = 2
	fieldSet        = 3
)

// encodeHeader returns the bytes that precede set.data in an update. Together they are one PolicySet in
// SyncUpdate.policies. The set is the last field, so the header ends with that field's tag and length.
func encodeHeader(key string, set *encodedSet, readings []byte) []byte {
	inner := protowire.AppendString(protowire.AppendTag(nil, fieldKey, protowire.BytesType), key)
	inner = protowire.AppendVarint(protowire.AppendTag(inner, fieldGeneration, protowire.VarintType),
		set.set.Generation)
	inner = append(inner, readings...)
	inner = protowire.AppendVarint(protowire.AppendTag(inner, fieldSet, protowire.BytesType), uint64(len(set.data)))
	out := protowire.AppendVarint(protowire.AppendTag(nil, fieldPolicies, protowire.BytesType),
		uint64(len(inner)+len(set.data)))
	return append(out, inner...)
}

// Reports returns the state of each workload of each agent.
func (d *PolicyRegistry) Reports() []PolicyReport {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := make([]PolicyReport, 0, d.all)
	for s := range d.streams {
		for _, it := range s.items {
			out = append(out, it.describe())
		}
	}
	return out
}

// Problems returns only the reports that have Failure, Rejections or Newer. Health checks run often, and would
// otherwise visit every workload.
func (d *PolicyRegistry) Problems() (out []PolicyReport) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for it := range d.problems {
		out = append(out, it.describe())
	}
	return out
}

// setProblem records an item's problem, or that it has none. The caller holds mu.
func (d *PolicyRegistry) setProblem(it *policyItem, p policyProblem) {
	if p.failure != "" || len(it.withDenial(p.rejections))+len(p.newer) > 0 {
		it.problem = new(p)
		d.problems[it] = struct{}{}
	} else if it.problem != nil {
		it.problem = nil
		delete(d.problems, it)
	}
}

// describe returns the item's state. The caller holds the registry's lock.
func (it *policyItem) describe() PolicyReport {
	p := it.failure()
	return PolicyReport{
		Agent: it.stream.agent, Remote: it.stream.remote, Workload: it.workload(), Set: it.sent,
		Failure: p.failure, Acknowledged: it.acknowledged, Consumers: int(it.consumers),
		Rejections: it.withDenial(p.rejections), Newer: p.newer, Read: it.read,
	}
}

// generation is PoliciesOf for one stream. nodeMode says whether namespace and pod select the workload.
func (s *PolicyStream) generation(nodeMode bool, namespace, pod string) (generation uint64, problem string) {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	items := s.items
	if s.machine != nil && len(items) > 0 {
		items = []*policyItem{slices.MinFunc(items, func(x, y *policyItem) int { return cmp.Compare(x.key, y.key) })}
	}
	for _, it := range items {
		if nodeMode && (it.entry.workload.Namespace != namespace || it.name != pod) {
			continue
		}
		if set := it.current(); set != nil {
			return set.Generation, cmp.Or(it.failure().failure, policy.WhyUnsupported(s.enforceable(set)))
		}
	}
	return 0, ""
}
