package evidence

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file has the ledger's data, and records the certificates that are issued. The ledger has an entry for each agent
// with a consumer table, and for each client, which is any other caller. A bearer is a client without a known pod. It
// is identified by the serial of its certificate, so each renewal makes a new entry.

const (
	shards = 32
	// maxConsumers bounds the consumers that are tracked individually. Each takes about 1 kB.
	maxConsumers = 300_000
	// maxIssued and maxReports bound the certificates and the streams that are kept for one consumer.
	maxIssued  = 8
	maxReports = 8
	// deliveryTime is how long a response may take to reach an agent. A report within that time may not include it.
	deliveryTime = 10 * time.Second
)

// OwnCertificate provides the server's own certificate.
type OwnCertificate interface {
	Leaf() *x509.Certificate // nil if there is none
}

// Config configures a Ledger.
type Config struct {
	// Clock returns the earliest time that it can be if the clock is ahead. Optional.
	Clock         interface{ Earliest(now time.Time) time.Time }
	StatusRecords *statusrecord.Store // publishes the evidence; may be nil
	// Lifetime is the default certificate lifetime, and MaxLifetime the maximum.
	Lifetime, MaxLifetime time.Duration
	// Served is set if an earlier process of this replica may have signed certificates without leaving a status record.
	Served bool
	// Recovered is when the CA was last recovered from a theft, which discards all status records; zero if never.
	Recovered time.Time
	// Lineage names the CA's trust domain lineage. An identity is the same consumer in each of its domains. It is zero for
	// a single domain.
	Lineage trust.Domain
	Own     OwnCertificate // optional
	// AwaitDelivered makes a planned root rotation wait for the consumers that were sent the new root, but have not
	// shown that they use it.
	AwaitDelivered bool
	// HasClusters is set if pods can call the server, so that a consumer of which it has no record may be a proxy.
	HasClusters bool
	// File keeps the consumers across a clean restart, sealed by Sealer. Optional.
	File string
	// Journal keeps them across a crash or a power cut, authenticated by Sealer. Optional.
	Journal string
	Sealer  *keys.Sealer
	Logger  *slog.Logger // nil for none
}

// Ledger tracks the consumers of this replica. Its methods are safe for concurrent use.
type Ledger struct {
	config         Config
	start          time.Time
	shards         [shards]shard
	count          atomic.Int64 // of consumers
	limit          atomic.Int64 // maxConsumers, except in tests
	overflowExpiry atomic.Int64 // last expiry of a certificate that no entry or journal covers, in Unix seconds
	lastExpiry     atomic.Int64 // last expiry of any issued certificate, in Unix seconds
	maxLifetime    atomic.Int64 // longest lifetime requested so far, and at least the default
	dirty          atomic.Bool  // the evidence may have changed since the last scan
	failing        atomic.Bool  // an agent's failures have changed, which is urgent even where scans are slow
	closed         atomic.Bool  // the final status record is being written, so nothing may be signed
	calls          sync.Map     // *Calls by callKey
	// entering counts the calls that have not selected their issuer yet, and so are not in calls.
	entering atomic.Int64
	touched  chan struct{} // wakes Run when dirty becomes true
	dropLog  *rate.Sometimes
	failures failures
	absent   absentHolders
	journal  *journal // nil without one

	mu sync.Mutex // guards the fields below; taken before a shard's lock and the status records'
	phase
	previous       previousProcess
	asInherited    previousProcess // previous, before followClock adjusted its times
	restored       coverage        // of the entries that were loaded at the start
	fromSnapshot   bool            // those entries came from a snapshot, not the journal
	window         window
	terminated     map[uint64]termination // by PodKey
	inherited      bool                   // previous has been set
	peerRecords    []statusrecord.Record  // the other replicas' status records, as last read
	changed        <-chan struct{}        // the status records' change signal at that time
	lastScan       time.Time
	maxNotAfter    time.Time                            // as announced in this replica's status record
	awaited        int                                  // scanResult.awaited of the last scan
	urgentWrites   *rate.Limiter                        // limits status writes that skip the usual delay
	requestReports func()                               // see SetReportRequester
	lastRequest    time.Time                            // when requestReports was last called
	running        func(Client) (running, known bool)   // see WatchPods
	excluded       func(identity string, o Origin) bool // see WatchExclusions
	removed        []uint64                             // see SetRemoved
	skips          []wait.Skip                          // see SetSkips
	siblingCRLs    string                               // see SetSiblingCRLs
	nextBundleKey  string                               // see SetNextBundleKey
	rootsVisible   func(Client) bool                    // see WatchRoots
	latestClock    time.Time                            // the highest reading of the wall clock
	announceFailed time.Time                            // when an announcement last timed out
	peerLagging    map[uint64]time.Time                 // consumers that other replicas list, and since when

	recordedAdmins func() []document.AdminCertificate // see WatchAdmins
	nodes          Nodes                              // see WatchNodes; may be nil
}

// phase is the goal for which the evidence is computed.
type phase struct {
	acknowledged bool // Acknowledge has set the other fields
	goal         document.Goal
	since        uint64 // the document version that set the goal
}

// previousProcess is the evidence that this replica's previous process left in its status record.
type previousProcess struct {
	goal              document.Goal
	acknowledged      uint64
	behind            []statusrecord.Behind
	lost, maxNotAfter time.Time // see statusrecord.Evidence
	unlisted          time.Time // when the last certificate expires whose holder has no entry
	listed            bool      // every consumer of that process has an entry, so behind adds none
	hadFiles          bool      // see wait.FilesPresent
	hadConfirmedFiles bool      // see wait.FilesConfirmed
	onlyAgents        bool      // see statusrecord.NoClients
}

// shard holds the entries whose consumer IDs have the same remainder modulo shards.
type shard struct {
	mu  sync.Mutex
	all map[uint64]*entry
}

// entry is one consumer. Times are Unix milliseconds in an int64, and expiries Unix seconds in a uint32.
type entry struct {
	name        string // see displayName
	identity    string // of an agent
	origin      Origin // of an agent
	pod         uint64 // PodKey of the consumer's pod; 0 if unknown
	agent       bool
	isStandIn   bool     // it is an agent's second entry; see stand_in.go
	skipped     bool     // only in a result of withoutSkipped
	sharedTable bool     // at least two processes report under this agent ID
	reports     []report // of an agent: one for each open stream, and the last of a closed one
	// issued holds, oldest first, an agent's certificates that no report covers, or all that a client may still use.
	issued []leaf
	// minGeneration is the lowest bundle generation that a client may have. For an agent, it is the one that came with
	// its first SVID, and applies until it has reported an SVID.
	minGeneration uint64

	journaled leaf   // the journal covers its certificates from this issuer up to this expiry
	sequence  uint64 // of the journal record that covers them
	recovered bool   // it was loaded from the journal, so its acknowledgments are unknown
	reached   uint64 // if recovered, the start version of a phase whose goal it had reached

	// The remaining fields are for clients without an agent.
	client         *Client // as of its last call, if it renews
	holder         *Client // as of its last call, whether or not it renews
	latest         *Leaf   // the certificate of that call
	lastGeneration uint64  // the generation in the last response
	respondedAt    int64   // when the last response was sent
	confirmAfter   int64   // a call from this time on shows that the last response arrived
	serial         uint64  // of the last certificate; a call that presents it shows the same
	confirmedAt    int64   // when the last response that is known to have arrived was sent, or 0
	predecessor    uint64  // for a bearer, the consumer whose certificate it renewed
	keepUntil      uint32  // the entry is kept at least until then
}

// displayName names the consumer in messages. A client's name is not stored, since there may be very many clients.
func (e *entry) displayName() string {
	if e.name == "" && e.holder != nil {
		return shorten(e.holder.name(), statusrecord.MaxName)
	}
	return e.name
}

// leaf is the compact form of an issued certificate: its delivered.IssuerKey, its expiry, and when it was issued or
// reported.
type leaf struct {
	issuer uint64
	until  uint32
	at     int64
}

// Leaf is an issued certificate.
type Leaf struct {
	Issuer     string // ID in hex, as in the document
	Serial     string // hex
	Generation uint64 // of the bundle in the response
	NotAfter   time.Time
}

// Client is a caller without an agent's consumer table. Each identity that a node agent requests is a separate client.
type Client struct {
	Cluster  string
	Pod      []byte // hash of its UID, as in certificates; empty if it has no known pod
	Identity string // the requested SPIFFE ID
	Shown    string // serial of the certificate that the caller presented, in hex; may be empty
	// Exact is set if the identity was requested by name. Such a client may also hold the same path in another of the
	// CA's trust domains, and a new certificate for one does not replace the other.
	Exact bool
	// Renews is set for a client that calls from Remote, and is expected to renew for as long as it runs.
	Renews bool
	// FixedRoots is set for a Linkerd proxy, which reads its roots only at start.
	FixedRoots bool `json:",omitempty"`

	// These are for display.
	Caller   string
	Location string `json:"Place"` // CLUSTER/NODE
	Remote   string
	PodName  string `json:",omitempty"`

	// API is the one that it called, and CallerPod the NAMESPACE/NAME of its token's pod. Both may be empty.
	API, CallerPod string `json:",omitempty"`
	// Machine and MachineUID are set if the caller is an enrolled machine.
	Machine, MachineUID string `json:",omitempty"`
	// NodeKey is as in Origin; 0 if it is unknown.
	NodeKey uint32 `json:",omitempty"`
	// Certificate is the document.AdminCertificate.Hash of an admin's certificate.
	Certificate string `json:",omitempty"`
}

// name describes a client in messages.
func (c *Client) name() string {
	name := c.Identity
	if c.Caller != c.Identity {
		name += " for " + c.Caller
	}
	if pod := cmp.Or(c.CallerPod, c.PodName); pod != "" {
		name += " in pod " + pod
	}
	if c.Machine != "" {
		name += " on machine " + c.Machine
	} else if c.Location != "" {
		name += " on " + c.Location
	}
	return name + " at " + c.Remote
}

// New returns a ledger without consumers.
func New(c Config) *Ledger {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	l := &Ledger{
		config: c, start: time.Now(), dropLog: &rate.Sometimes{First: 10, Interval: time.Second},
		urgentWrites: rate.NewLimiter(rate.Every(urgentInterval), urgentBurst), touched: make(chan struct{}, 1),
		peerLagging: map[uint64]time.Time{}, terminated: map[uint64]termination{},
	}
	l.failures.byHost = map[string]failure{}
	l.failures.byName = map[uint64]failure{}
	l.limit.Store(maxConsumers)
	l.maxLifetime.Store(int64(c.Lifetime))
	for i := range l.shards {
		l.shards[i].all = map[uint64]*entry{}
	}
	if c.StatusRecords != nil {
		l.restore()
		l.openJournal()
		c.StatusRecords.Last(l.close)
	}
	return l
}

// hash derives a consumer ID from the fields that identify the consumer. Replicas compare these IDs, so the inputs must
// not change.
func hash(parts ...string) uint64 {
	b := make([]byte, 0, 256)
	for _, p := range parts {
		b = append(binary.AppendUvarint(b, uint64(len(p))), p...)
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:8])
}

// canonicalID maps an identity to the lineage's trust domain, so that all replicas give a consumer the same ID
// throughout a migration.
func (l *Ledger) canonicalID(identity string) string {
	of := l.config.Lineage
	if path := document.IdentityPath(identity); !of.IsZero() && path != identity &&
		strings.TrimPrefix(identity[:len(identity)-len(path)], "spiffe://") != of.String() {
		return of.URI() + path
	}
	return identity
}

// Agent returns the consumer ID of an agent with a table. It includes the authenticated identity, so that no agent can
// report for another.
func Agent(identity string, id []byte) uint64 { return hash("agent", identity, string(id)) }

// consumer returns the consumer ID of a client in a pod.
func (c *Client) consumer(identity string) uint64 {
	if c.FixedRoots { // another client in its pod is a separate consumer
		return hash("proxy", c.Cluster, string(c.Pod), identity)
	}
	return hash("client", c.Cluster, string(c.Pod), identity)
}

// bearerID returns the consumer ID of a client without a pod, which is known only by its certificate.
func bearerID(serial string) uint64 { return hash("serial", serial) }

// key is delivered.IssuerKey for the leaf's issuer. An invalid ID gives 0, which matches any issuer.
func (l Leaf) key() uint64 {
	x, err := strconv.ParseUint((l.Issuer + "0000000000000000")[:16], 16, 64)
	if err != nil {
		return 0
	}
	return max(x, 1)
}

func (l *Ledger) shard(consumer uint64) *shard { return &l.shards[consumer%shards] }

// add creates an entry, or returns nil if the ledger is full. The caller holds the shard.
func (l *Ledger) add(s *shard, consumer uint64, name string) *entry {
	if l.count.Load() >= l.limit.Load() {
		return nil
	}
	l.count.Add(1)
	e := &entry{name: shorten(name, statusrecord.MaxName)}
	s.all[consumer] = e
	return e
}

// raiseExpiry raises at to notAfter, if that is later.
func (l *Ledger) raiseExpiry(at *atomic.Int64, notAfter time.Time) {
	for end := notAfter.Unix(); ; {
		if have := at.Load(); have >= end || at.CompareAndSwap(have, end) {
			return
		}
	}
}

// ToAgent records a certificate issued to an agent with a table.
func (l *Ledger) ToAgent(identity string, id []byte, x Leaf) {
	l.ToAgentFrom(identity, id, nil, Origin{}, x)
}

// ToAgentFrom records a certificate issued to an agent with a table, and where that agent runs. pod is given as in
// Client.Pod. It returns once the agent is in the journal.
func (l *Ledger) ToAgentFrom(identity string, id, pod []byte, o Origin, x Leaf) {
	l.record(Agent(l.canonicalID(identity), id), x, func() string { return o.AgentName(identity) }, func(e *entry) {
		o.NodeAgent = o.NodeAgent || e.origin.NodeAgent
		e.agent = true
		e.identity = identity
		e.origin = o
		e.setPod(pod)
		if e.lastExpiry() == 0 || x.Generation < e.minGeneration {
			e.minGeneration = x.Generation
		}
		issued := leaf{x.key(), uint32(x.NotAfter.Unix()), time.Now().UnixMilli()}
		e.addIssued(issued)
		if !e.connected() {
			l.absent.renewed(agentHolder(identity, new(o), pod), issued)
		}
	})
}

// record applies an issued certificate to its consumer's entry, and returns once the journal has it.
func (l *Ledger) record(consumer uint64, x Leaf, name func() string, apply func(*entry)) {
	l.raiseExpiry(&l.lastExpiry, x.NotAfter)
	s := l.shard(consumer)
	s.mu.Lock()
	e := s.all[consumer]
	if e == nil {
		e = l.add(s, consumer, name())
	}
	var sequence uint64
	if e == nil {
		l.raiseExpiry(&l.overflowExpiry, x.NotAfter)
		sequence = l.journal.addUnlisted(x.NotAfter)
	} else {
		apply(e)
		sequence = l.journal.addCertificate(consumer, e, x)
	}
	s.mu.Unlock()
	l.touch()
	if !l.journal.sync(sequence) { // only the status record can now warn the next process
		l.raiseExpiry(&l.overflowExpiry, x.NotAfter)
	}
}

// addIssued adds a certificate, keeping the last expiry for each issuer. At the limit, the two oldest are merged into
// one that matches any issuer.
func (e *entry) addIssued(x leaf) {
	if i := slices.IndexFunc(e.issued, func(o leaf) bool { return o.issuer == x.issuer }); i >= 0 {
		x.until = max(x.until, e.issued[i].until)
		e.issued = slices.Delete(e.issued, i, i+1)
	}
	if len(e.issued) >= maxIssued {
		e.issued[1].until = max(e.issued[0].until, e.issued[1].until)
		e.issued[1].issuer = 0
		e.issued = slices.Delete(e.issued, 0, 1)
	}
	e.issued = append(e.issued, x)
}

// ToClient records a call from a client without a table, and its response. It returns once the client is in the journal.
func (l *Ledger) ToClient(c Client, x Leaf) {
	now := time.Now().UnixMilli()
	identity := c.Identity
	if !c.Exact {
		identity = l.canonicalID(identity)
	}
	consumer := c.consumer(identity)
	predecessor := uint64(0)
	if len(c.Pod) == 0 {
		consumer = bearerID(x.Serial)
		if c.Shown != "" {
			predecessor = bearerID(c.Shown)
			l.confirmDelivery(predecessor, now)
		}
	}
	if c.Caller == c.Identity {
		c.Caller = c.Identity // share the bytes
	}
	l.record(consumer, x, func() string { return "" }, func(e *entry) {
		e.recordResponse(c.Shown, x, now)
		e.predecessor = predecessor
		e.holder = &c
		e.latest = &x
		if c.Renews {
			e.client = &c
			l.failures.recovered(&c)
		}
		e.setPod(c.Pod)
	})
	// The client is no longer absent. But a full ledger may have given it no entry, so then its holder is updated
	// instead.
	l.absent.update(c.nameKey(), func(old *delivered.Holder) *delivered.Holder {
		if old != nil && l.count.Load() >= l.limit.Load() { // it may have got no entry
			return clientHolder(new(delivered.Holder), &c, leaf{x.key(), uint32(x.NotAfter.Unix()), now})
		}
		return nil
	})
}

// recordResponse records a client's call and its response. The call confirms the previous response if it presents that
// certificate, or comes too late to be a retry (decision D3).
func (e *entry) recordResponse(shown string, x Leaf, now int64) {
	setBack := now < e.respondedAt-clock.Tolerance.Milliseconds()
	noRetry := now >= e.confirmAfter || setBack
	presentsLast := func() bool { return shown != "" && serialKey(shown) == e.serial }
	if e.respondedAt > 0 && (noRetry || presentsLast()) {
		e.minGeneration = e.lastGeneration
		e.confirmedAt = e.respondedAt
		e.issued = e.issued[max(0, len(e.issued)-1):]
	}
	if e.respondedAt == 0 || x.Generation < e.minGeneration { // if its first response is lost, it has no certificate
		e.minGeneration = x.Generation
	}
	e.lastGeneration = x.Generation
	e.respondedAt = now
	e.serial = serialKey(x.Serial)
	// A call in the first quarter of the certificate's lifetime may be a retry after a lost response.
	e.confirmAfter = now + max(x.NotAfter.UnixMilli()-now, 0)/4
	e.addIssued(leaf{x.key(), uint32(x.NotAfter.Unix()), now})
}

// serialKey shortens a serial to its last 64 bits, which are unpredictable.
func serialKey(hex string) uint64 {
	x, _ := strconv.ParseUint(hex[max(0, len(hex)-16):], 16, 64) // 0 if it is invalid
	return x
}

// confirmDelivery records that a bearer has presented its certificate, so the certificate that it renewed is no longer
// in use.
func (l *Ledger) confirmDelivery(consumer uint64, now int64) {
	s := l.shard(consumer)
	s.mu.Lock()
	e := s.all[consumer]
	if e == nil { // another replica issued it
		s.mu.Unlock()
		return
	}
	e.minGeneration = e.lastGeneration
	e.confirmedAt = e.respondedAt
	predecessor := e.predecessor
	last := e.lastGeneration
	sent := e.respondedAt
	keep := e.lastExpiry()
	s.mu.Unlock()
	if predecessor == 0 {
		return
	}
	s = l.shard(predecessor)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e = s.all[predecessor]; e == nil { // another replica issued it, and may list it as lagging
		e = l.add(s, predecessor, "")
	}
	if e != nil {
		e.minGeneration = last
		e.lastGeneration = last
		e.confirmedAt = sent
		e.issued = nil
		e.keepUntil = max(e.keepUntil, keep)
	}
}

// lastExpiry returns when the last certificate that the consumer may hold expires.
func (e *entry) lastExpiry() uint32 {
	end := e.keepUntil
	for _, x := range e.issued {
		end = max(end, x.until)
	}
	for i := range e.reports {
		end = max(end, e.reports[i].lastExpiry())
	}
	return end
}

// shorten bounds text from the network to limit bytes, including the ellipsis.
func shorten(s string, limit int) string { return text.Shorten(s, limit-len("...")) }
