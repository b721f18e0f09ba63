package agents

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"weak"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// This file owns which workloads the agents of the Sync streams ask policies for, what each was sent, and what became of it there.
//
// It refuses to tell an agent of workloads that are not of its own identity or node, and more than it has room for, of one stream, of one place and in all. What agents report is their word: nothing is decided by it. It
// says nothing while its source knows nothing, so that what an agent was told before stands (decision D26).

// Bounds.
const (
	maxAllWorkloads     = 100_000  // workloads of all streams,
	maxPolicyBytes      = 64 << 20 // and what they and what is said of them take
	maxPlacePolicyBytes = maxPolicyBytes / 8
)

// PolicySubscription is what counts for one workload, change by change.
type PolicySubscription interface {
	// Set returns what counts now, with its generation, and a channel that is closed once that is something else. The set is nil while the source
	// does not know yet. It does not block, and is asked again after each change.
	Set() (set *policy.Set, generation uint64, changed <-chan struct{})
	// Close is called once, when nobody asks for the workload any more.
	Close()
}

// PolicyConfig is what a Desk is made of.
type PolicyConfig struct {
	// Follow has a workload followed. It may be asked for two of the same content. Nil: nobody is told anything, so that what another server told
	// stands.
	Follow func(policy.Workload) PolicySubscription
	// At calls look while nothing changes that sets are made of, and returns how far that had been read then; nil where that is not known. May be nil.
	At     func(look func()) []Reading
	Logger *slog.Logger // nil: nothing is logged
}

// PolicySource is a Config without what is the desk's own.
type PolicySource struct {
	Follow func(policy.Workload) PolicySubscription
	At     func(look func()) []Reading
}

// PolicyReport is what is known of one workload of one agent that is connected.
type PolicyReport struct {
	Agent, Remote string // as it authenticated, and from where
	Workload      policy.Workload
	// Set is what the agent was sent last; nil if nothing.
	Set *policy.Set
	// Acknowledged is the generation that all consumers there have; 0: none of this server, or there is no consumer.
	Acknowledged uint64
	Consumers    int
	Rejections   []*chanceryv1.PolicyRejection // must not be changed
	Trouble      string                        // why the agent is not sent what counts; empty where it is
	// Newer is how far the policies were read that the agent keeps, where it refused Set as older, and Read how far Set was. Neither must be changed.
	Newer []*chanceryv1.PolicyReading
	Read  []Reading
}

// PolicyRegistry knows the workloads of all streams. Its methods are safe for concurrent use.
type PolicyRegistry struct {
	config   PolicyConfig
	warnings rate.Sometimes // of warnings

	mu      sync.Mutex // guards all below, and what is said to belong to it
	entries map[string]*workloadEntry
	streams map[*PolicyStream]struct{} // with at least one workload
	all     int                        // workloads of all streams,
	bytes   quota                      // of workloads and their reports
	waiting bool                       // somebody looks for more to have been read
	cache   map[uint64]weak.Pointer[encodedSet]
}

// PolicyStream is one agent that is connected.
type PolicyStream struct {
	registry             *PolicyRegistry
	agent, remote, place string
	wake                 func()

	items []*policyItem // this and the next belong to the desk's lock
	left  bool
	pods  []*chanceryv1.NodePod // of a node agent's node, sorted by UID
}

// item is one workload of one stream. Its fields belong to the desk's lock.
type policyItem struct {
	key          string
	stream       *PolicyStream
	entry        *workloadEntry
	sent         *policy.Set // last; nil before
	read         []Reading   // then
	newer        []*chanceryv1.PolicyReading
	pending      bool   // there is something else
	failure      string // why it is not sent
	bytes        int
	acknowledged uint64
	consumers    uint32
	rejections   []*chanceryv1.PolicyRejection
}

// entry is one workload that somebody asks for. Its fields belong to the desk's lock.
type workloadEntry struct {
	name         string // all of the workload
	gateway      string // as it was asked for
	workload     policy.Workload
	subscription PolicySubscription // nil before it is
	set          *policy.Set        // nil while nothing is known
	items        []*policyItem
	gone         chan struct{} // closed when nobody asks any more
}

// NewPolicyRegistry returns a desk that nobody has asked yet.
func NewPolicyRegistry(c PolicyConfig) *PolicyRegistry {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return &PolicyRegistry{
		config: c, warnings: rate.Sometimes{Interval: time.Minute}, bytes: newQuota(maxPolicyBytes, maxPlacePolicyBytes),
		entries: map[string]*workloadEntry{}, streams: map[*PolicyStream]struct{}{},
		cache: map[uint64]weak.Pointer[encodedSet]{},
	}
}

// Open takes a stream in; agent is the ID that it has proved. news is called whenever Parts may have something; it must not block, nor call the desk. Place is what bounds what the
// stream may ask.
func (d *PolicyRegistry) Open(agent, remote, place string, wake func()) *PolicyStream {
	return &PolicyStream{registry: d, agent: agent, remote: remote, place: place, wake: wake}
}

func (d *PolicyRegistry) check(m *chanceryv1.SyncRequest) error {
	return CheckWorkloads(m.GetWorkloads())
}

func (d *PolicyRegistry) open(s *stream, wake func()) subscriber {
	s.policies = d.Open(s.id, s.remote, s.place, wake)
	return s.policies
}

func (s *PolicyStream) subscribe(m *chanceryv1.SyncRequest) { s.Ask(m.GetWorkloads()) }

// Close forgets a stream.
func (s *PolicyStream) Close() {
	d := s.registry
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, it := range s.items {
		d.release(it)
	}
	s.items, s.left = nil, true
	delete(d.streams, s)
}

// Ask takes over what an agent says of its workloads, which Check has found right.
func (s *PolicyStream) Ask(workloads []*chanceryv1.PolicyWorkload) {
	d := s.registry
	if d.config.Follow == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.left || len(workloads) == 0 && len(s.items) == 0 {
		return
	}
	had := make(map[string]*policyItem, len(s.items))
	for _, it := range s.items {
		had[it.key] = it
	}
	var fresh []*chanceryv1.PolicyWorkload
	s.items = make([]*policyItem, 0, len(workloads))
	for _, w := range workloads {
		if w.GetPodUid() != "" && !s.describePod(w) {
			continue
		}
		it := had[w.GetKey()]
		if it == nil || !it.entry.is(w) {
			fresh = append(fresh, w)
			continue
		}
		delete(had, w.GetKey())
		d.report(it, w)
		s.items = append(s.items, it)
	}
	for _, it := range had {
		d.release(it)
	}
	for _, w := range fresh {
		it, err := d.add(s, w)
		if err != nil {
			d.warnings.Do(func() {
				d.config.Logger.Warn("refusing an agent's policy subscription",
					"agent", s.agent, "workload", w.GetNamespace()+"/"+w.GetName(), "reason", err.Error())
			})
			continue
		}
		s.items = append(s.items, it)
	}
	if d.streams[s] = struct{}{}; len(s.items) == 0 {
		delete(d.streams, s)
	}
}

// is reports whether an agent means this workload.
func (e *workloadEntry) is(w *chanceryv1.PolicyWorkload) bool {
	is := &e.workload
	return is.Namespace == w.GetNamespace() && is.ServiceAccount == w.GetServiceAccount() && is.Name == w.GetName() && e.gateway == w.GetGateway() &&
		maps.Equal(is.Labels, w.GetLabels())
}

// own reports whether a workload is of the identity that an agent has proved: who may talk to others is nobody else's business.
func (s *PolicyStream) own(w *chanceryv1.PolicyWorkload) error {
	if w.GetPodUid() != "" {
		return nil // describePod found it on the agent's node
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

// add has a workload followed for a stream. Caller holds mu.
func (d *PolicyRegistry) add(s *PolicyStream, w *chanceryv1.PolicyWorkload) (*policyItem, error) {
	if err := s.own(w); err != nil {
		return nil, err
	}
	workload, err := read(w)
	if err != nil {
		return nil, err
	}
	name, err := json.Marshal(&workload)
	if err != nil {
		return nil, err
	}
	it := &policyItem{key: strings.Clone(w.GetKey()), stream: s, bytes: 2*len(name) + len(w.GetKey()) + 400}
	if d.all >= maxAllWorkloads || it.bytes > d.bytes.available(s.place) {
		return nil, fmt.Errorf("subscription limit reached: %d workloads in total, and %d bytes per node or address",
			maxAllWorkloads, maxPlacePolicyBytes)
	}
	e := d.entries[string(name)]
	if e == nil {
		e = &workloadEntry{name: string(name), gateway: strings.Clone(w.GetGateway()), workload: workload, gone: make(chan struct{})}
		d.entries[e.name] = e
		go d.watch(e)
	}
	it.entry = e
	e.items = append(e.items, it)
	d.all++
	d.bytes.add(s.place, it.bytes)
	d.report(it, w)
	if e.set != nil {
		it.pending = true
		s.wake()
	}
	return it, nil
}

// release forgets one workload of a stream. Caller holds mu.
func (d *PolicyRegistry) release(it *policyItem) {
	e := it.entry
	if e.items = slices.DeleteFunc(e.items, func(x *policyItem) bool { return x == it }); len(e.items) == 0 {
		delete(d.entries, e.name)
		close(e.gone)
	}
	d.all--
	d.bytes.add(it.stream.place, -it.bytes)
}

// report takes over what became of a set. Caller holds mu.
func (d *PolicyRegistry) report(it *policyItem, w *chanceryv1.PolicyWorkload) {
	it.acknowledged, it.consumers = 0, w.GetConsumers()
	if g := w.GetAcknowledged(); it.sent != nil && g <= it.sent.Generation {
		it.acknowledged = g
	}
	size := 0
	for _, r := range w.GetRejections() {
		size += 100 + len(r.GetResource()) + len(r.GetConsumer()) + len(r.GetWhy())
	}
	for _, r := range it.rejections {
		size -= 100 + len(r.GetResource()) + len(r.GetConsumer()) + len(r.GetWhy())
	}
	size += readingsSize(w.GetNewer()) - readingsSize(it.newer)
	if size > d.bytes.available(it.stream.place) {
		return
	}
	it.rejections, it.newer = w.GetRejections(), w.GetNewer()
	d.await(it)
	it.bytes += size
	d.bytes.add(it.stream.place, size)
}

// watch follows a workload until nobody asks for it any more.
func (d *PolicyRegistry) watch(e *workloadEntry) {
	subscription := d.config.Follow(e.workload)
	defer subscription.Close()
	d.mu.Lock()
	e.subscription = subscription
	d.mu.Unlock()
	for {
		set, _, changed := subscription.Set()
		d.take(e, set)
		select {
		case <-changed:
		case <-e.gone:
			return
		}
	}
}

// take has streams told of a set.
func (d *PolicyRegistry) take(e *workloadEntry, set *policy.Set) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if set == nil {
		return
	}
	e.set = set
	for _, it := range e.items {
		if it.sent != set {
			it.pending = true
			it.stream.wake()
		}
	}
}

// Parts returns what a stream has not been told yet, each a part of an update. What does not fit into one message comes with the next.
func (s *PolicyStream) Parts() mem.BufferSlice {
	d := s.registry
	d.mu.Lock()
	defer d.mu.Unlock()
	var b batch
	read := d.current(s.items)
	readings := encodeReadings(read)
	for _, it := range s.items {
		if !it.pending {
			continue
		}
		set, err := d.encode(it.entry.set)
		if err != nil { // the agent keeps what it has: a set of which a part is missing would be a lie
			it.pending, it.failure = false, err.Error()
			d.warnings.Do(func() {
				d.config.Logger.Warn("cannot send a workload's policies to an agent",
					"agent", s.agent, "workload", it.entry.name, "reason", err.Error())
			})
			continue
		}
		if !b.add(mem.SliceBuffer(encodeHeader(it.key, set, readings)), mem.SliceBuffer(set.data)) {
			s.wake()
			break
		}
		it.pending, it.failure, it.sent, it.read = false, "", it.entry.set, read
	}
	return b.parts
}

// Fields of the messages that are written by hand, so that streams share the bytes of a set.
const (
	fieldPolicies   = 11 // SyncUpdate.policies
	fieldKey        = 1  // PolicySet.key
	fieldGeneration = 2
	fieldSet        = 3
)

// encodeHeader returns what comes before a set in an update.
func encodeHeader(key string, set *encodedSet, readings []byte) []byte {
	inner := protowire.AppendString(protowire.AppendTag(nil, fieldKey, protowire.BytesType), key)
	inner = protowire.AppendVarint(protowire.AppendTag(inner, fieldGeneration, protowire.VarintType), set.set.Generation)
	inner = append(inner, readings...)
	inner = protowire.AppendVarint(protowire.AppendTag(inner, fieldSet, protowire.BytesType), uint64(len(set.data)))
	out := protowire.AppendVarint(protowire.AppendTag(nil, fieldPolicies, protowire.BytesType), uint64(len(inner)+len(set.data)))
	return append(out, inner...)
}

// Reports returns what is known of each workload of each agent.
func (d *PolicyRegistry) Reports() []PolicyReport {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := make([]PolicyReport, 0, d.all)
	for s := range d.streams {
		for _, it := range s.items {
			out = append(out, PolicyReport{
				Agent: s.agent, Remote: s.remote, Workload: it.entry.workload, Set: it.sent, Trouble: it.failure, Acknowledged: it.acknowledged,
				Consumers: int(it.consumers), Rejections: it.rejections, Newer: it.newer, Read: it.read,
			})
		}
	}
	return out
}
