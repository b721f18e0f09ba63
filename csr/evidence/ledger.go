package evidence

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

const (
	shards = 32
	// maxConsumers bounds those that are known one by one. Each takes about 1 kB.
	maxConsumers = 300_000
	// maxGiven and maxSaid bound what is kept of one consumer: certificates apart, and streams that say they are it.
	maxIssued = 8
	maxReports  = 8
	// delivery is how long an answer may be under way to an agent that says meanwhile what it holds.
	deliveryTime = 10 * time.Second
)

// Config configures a Ledger.
type Config struct {
	Board *board.Board // where the sets go; nil for nowhere
	// Life is the default certificate lifetime, and MaxLife the maximum.
	Life, MaxLife time.Duration
	// Served is set if an earlier process of this replica may have signed certificates without leaving a status record.
	Served bool
	// Line names the CA's trust domain lineage. An identity is the same consumer in each of its domains. It is zero for
	// a single domain.
	Line trust.Domain
	// Own returns the issuer (as in Leaf) and the expiry of the server's own certificate; the issuer is empty if there
	// is none. Optional.
	Own func() (issuer string, notAfter time.Time)
	// Kin reports whether there are migration bundles. An agent that does not support them is then behind. It must not
	// block. Optional.
	Kin func() bool
	// File keeps the consumers across a clean restart, sealed by Sealer. Optional.
	File string
	// Journal keeps them across a crash or a power cut, authenticated by Sealer. Optional.
	Journal string
	Sealer  *keys.Sealer
	Logger  *slog.Logger // nil for none
}

// Ledger keeps the consumers of this replica. Its methods are safe for concurrent use.
type Ledger struct {
	config Config
	start  time.Time
	shards [shards]shard
	count  atomic.Int64 // of consumers
	limit  atomic.Int64 // maxConsumers, except in tests
	overflowExpiry   atomic.Int64 // when the last certificate of those ends that did not fit, in Unix seconds
	lastExpiry atomic.Int64 // and of anybody
	maxLifetime   atomic.Int64 // the longest life of a certificate
	dirty  atomic.Bool  // the sets may have changed
	closed atomic.Bool  // nothing is signed any more
	calls  sync.Map     // of *Calls, by what they go by
	// entering counts those who do not know yet to which of these they belong.
	entering atomic.Int64
	dropLog    *rate.Sometimes
	failures failures
	journal  *journal // nil without one

	mu sync.Mutex // guards all below; taken before a shard's and before the board's
	phase
	previous     previousProcess
	restored   coverage // of the entries that were loaded at the start
	fromSnapshot   bool     // they are from a snapshot
	window     window
	terminated map[uint64]termination               // by podKey
	inherited      bool                                 // former was looked for
	peerRecords       []board.Note                         // of others, as they were last looked at
	changed    <-chan struct{}                      // of the board, then
	lastScan       time.Time                            // when the sets were made last
	maxNotAfter      time.Time                            // as in the own note
	urgentWrites    *rate.Limiter                        // of writes that do not wait
	requestReports        func()                               // see Ask
	lastRequest      time.Time                            // when it was called last
	running    func(Client) (running, known bool)   // see WatchPods
	excluded   func(identity string, o Origin) bool // see WatchExclusions
	removed    []uint64                             // see SetRemoved
	rootsVisible func(Client) bool                    // see WatchRoots
	announceFailed        time.Time                            // when the store last failed to take what was announced in time
	peerLagging    map[uint64]time.Time                 // consumers that others have as behind, and since when we know it
}

// phase is what the sets are about.
type phase struct {
	acknowledged bool // the rest was set
	goal         document.Goal
	since        uint64 // the document's version in which the goal was set
}

// former is what the process before this one left.
type previousProcess struct {
	goal         document.Goal
	acknowledged uint64
	behind       []board.Behind
	lost, ahead  time.Time // as in Evidence
	unlisted     time.Time // when the last certificate expires whose holder has no entry
	listed       bool      // every consumer of that process has an entry, so behind adds none
}

type shard struct {
	mu  sync.Mutex
	all map[uint64]*entry
}

// entry is one consumer. Times are in milliseconds, ends in seconds.
type entry struct {
	name     string // see title
	identity string // of an agent
	origin   Origin // of an agent
	pod      uint64 // podKey of the consumer's pod; 0 if unknown
	agent    bool
	sharedTable    bool        // two processes at least say that they are it
	reports     []report // of agents: of each stream, and the last one of those that are gone
	issued    []leaf      // agents: not covered by what they said; clients: all that may be in use, the last one last

	journaled  leaf   // the journal covers its certificates from this issuer up to this expiry,
	sequence  uint64 // once this record is on disk
	recovered bool   // it was loaded from the journal, so what it had acknowledged is unknown,
	reached   uint64 // except that it had reached the goal of the phase that began with this version

	// Of clients.
	client   *Client // as of its last call, if it renews
	holder   *Client // likewise, whether or not it renews,
	latest   *Leaf   // and the certificate of that call
	minGeneration      uint64  // the lowest generation that it may be at,
	lastGeneration     uint64  // and that of the last answer,
	respondedAt int64   // which was sent then;
	confirmAfter    int64   // a call after that shows that it has arrived,
	serial   uint64  // or one that comes with this certificate
	confirmedAt     int64   // when the last answer was sent that is known to have arrived; 0: none is
	predecessor   uint64  // the consumer whose certificate this one's renews, where each has a name of its own
	keepUntil     uint32  // known until then at least
}

// title names the consumer for people. A client's name is not stored, since there may be very many.
func (e *entry) displayName() string {
	if e.name == "" && e.holder != nil {
		return shorten(e.holder.name(), board.MaxName)
	}
	return e.name
}

// leaf is a certificate that was given.
type leaf struct {
	issuer uint64
	until  uint32
	at     int64
}

// Leaf is a certificate that was issued.
type Leaf struct {
	Issuer     string // hex, as the document names it
	Serial     string // hex
	Generation uint64 // of the bundle in the answer
	NotAfter   time.Time
}

// Client is a caller without an agent's consumer table. Each identity that a node agent requests is a separate client.
type Client struct {
	Cluster  string
	Pod      []byte // hash of its UID, as in certificates; empty if it is none, or not known
	Identity string // that was asked for
	Shown    string // serial of the certificate that the call came with, hex; empty for none
	// Exact is set if the identity was requested by name. Such a client may also hold the same path in another of the
	// CA's trust domains, and a new certificate for one does not replace the other.
	Exact bool
	// Renews is set for a client that calls from Remote, and is expected to renew for as long as it runs.
	Renews bool
	// FixedRoots is set for a Linkerd proxy, which reads its roots only at start.
	FixedRoots bool `json:",omitempty"`

	Caller, Place, Remote string // for people
	PodName               string `json:",omitempty"` // likewise

	// API is the one that it called, and CallerPod the NAMESPACE/NAME of its token's pod. Both may be empty.
	API, CallerPod string `json:",omitempty"`
	// Machine and MachineUID are set if the caller is an enrolled machine.
	Machine, MachineUID string `json:",omitempty"`
}

// name says who a client is.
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
	} else if c.Place != "" {
		name += " on " + c.Place
	}
	return name + " at " + c.Remote
}

// New returns a ledger without consumers.
func New(c Config) *Ledger {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	l := &Ledger{
		config: c, start: time.Now(), dropLog: &rate.Sometimes{First: 10, Interval: time.Second}, urgentWrites: rate.NewLimiter(rate.Every(20*time.Second), 3),
		peerLagging: map[uint64]time.Time{}, terminated: map[uint64]termination{},
	}
	l.failures.byHost, l.failures.byName = map[string]failure{}, map[uint64]failure{}
	l.limit.Store(maxConsumers)
	l.maxLifetime.Store(int64(c.Life))
	for i := range l.shards {
		l.shards[i].all = map[uint64]*entry{}
	}
	if c.Board != nil {
		l.restore()
		l.openJournal()
		c.Board.Last(l.close)
	}
	return l
}

// hash names a consumer by what makes it one.
func hash(parts ...string) uint64 {
	b := make([]byte, 0, 256)
	for _, p := range parts {
		b = append(binary.AppendUvarint(b, uint64(len(p))), p...)
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:8])
}

// same returns an identity as all servers name it, whichever trust domain of the line it is in now.
func (l *Ledger) canonicalID(identity string) string {
	of := l.config.Line
	if path := document.IdentityPath(identity); !of.IsZero() && path != identity && strings.TrimPrefix(identity[:len(identity)-len(path)], "spiffe://") != of.String() {
		return of.URI() + path
	}
	return identity
}

// Agent returns the consumer ID of an agent with a table. It includes the authenticated identity, so that no agent can
// report for another.
func Agent(identity string, id []byte) uint64 { return hash("agent", identity, string(id)) }

func (c *Client) consumer(identity string) uint64 {
	if c.FixedRoots { // another client in its pod is a separate consumer
		return hash("proxy", c.Cluster, string(c.Pod), identity)
	}
	return hash("client", c.Cluster, string(c.Pod), identity)
}

// bearer names who holds a certificate and nothing else that is known.
func bearerID(serial string) uint64 { return hash("serial", serial) }

// issuerOf shortens the ID of an issuer, which is a hash. 0 stands for any.
func issuerKey(id []byte) uint64 {
	var b [8]byte
	copy(b[:], id)
	return max(binary.BigEndian.Uint64(b[:]), 1)
}

// key is issuerOf for an ID in hex; what is none may be any.
func (l Leaf) key() uint64 {
	x, err := strconv.ParseUint((l.Issuer + "0000000000000000")[:16], 16, 64)
	if err != nil {
		return 0
	}
	return max(x, 1)
}

func (l *Ledger) shard(consumer uint64) *shard { return &l.shards[consumer%shards] }

// add makes a consumer that is new; nil if there is no room. Caller holds the shard.
func (l *Ledger) add(s *shard, consumer uint64, name string) *entry {
	if l.count.Load() >= l.limit.Load() {
		return nil
	}
	l.count.Add(1)
	e := &entry{name: shorten(name, board.MaxName)}
	s.all[consumer] = e
	return e
}

// ends notes when a certificate ends that was signed.
func (l *Ledger) raiseExpiry(at *atomic.Int64, notAfter time.Time) {
	for end := notAfter.Unix(); ; {
		if have := at.Load(); have >= end || at.CompareAndSwap(have, end) {
			return
		}
	}
}

// ToAgent records a certificate issued to an agent with a table.
func (l *Ledger) ToAgent(identity string, id []byte, x Leaf) { l.ToAgentInPod(identity, id, nil, x) }

// ToAgentInPod is ToAgent for an agent that runs in a pod, given as in Client.Pod.
func (l *Ledger) ToAgentInPod(identity string, id, pod []byte, x Leaf) {
	l.ToAgentFrom(identity, id, pod, Origin{}, x)
}

// ToAgentFrom is ToAgentInPod for an agent whose origin is known. It returns once the agent is in the journal.
func (l *Ledger) ToAgentFrom(identity string, id, pod []byte, o Origin, x Leaf) {
	l.record(Agent(l.canonicalID(identity), id), x, func() string { return o.agentName(identity) }, func(e *entry) {
		o.NodeAgent = o.NodeAgent || e.origin.NodeAgent
		e.agent, e.identity, e.origin = true, identity, o
		e.setPod(pod)
		e.addIssued(leaf{x.key(), uint32(x.NotAfter.Unix()), time.Now().UnixMilli()})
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
	l.dirty.Store(true)
	if !l.journal.sync(sequence) { // only the status record can tell the next process
		l.raiseExpiry(&l.overflowExpiry, x.NotAfter)
	}
}

// give adds a certificate. Of one issuer's the last end counts; what is too much is put together.
func (e *entry) addIssued(x leaf) {
	if i := slices.IndexFunc(e.issued, func(o leaf) bool { return o.issuer == x.issuer }); i >= 0 {
		x.until = max(x.until, e.issued[i].until)
		e.issued = slices.Delete(e.issued, i, i+1)
	}
	if len(e.issued) >= maxIssued {
		e.issued[1].until, e.issued[1].issuer = max(e.issued[0].until, e.issued[1].until), 0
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
	consumer, predecessor := c.consumer(identity), uint64(0)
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
		e.predecessor, e.holder, e.latest = predecessor, &c, &x
		if c.Renews {
			e.client = &c
			l.failures.recovered(&c)
		}
		e.setPod(c.Pod)
	})
}

// answer notes a call and its answer.
func (e *entry) recordResponse(shown string, x Leaf, now int64) {
	if e.respondedAt > 0 && (now >= e.confirmAfter || shown != "" && serialKey(shown) == e.serial) {
		e.minGeneration, e.confirmedAt = e.lastGeneration, e.respondedAt
		e.issued = e.issued[max(0, len(e.issued)-1):]
	}
	if e.respondedAt == 0 || x.Generation < e.minGeneration { // a first answer that does not arrive leaves it without a certificate
		e.minGeneration = x.Generation
	}
	e.lastGeneration, e.respondedAt, e.serial = x.Generation, now, serialKey(x.Serial)
	e.confirmAfter = now + max(x.NotAfter.UnixMilli()-now, 0)/4 // an earlier call may be a retry after a lost response
	e.addIssued(leaf{x.key(), uint32(x.NotAfter.Unix()), now})
}

// serialOf shortens a serial, which ends with random bits.
func serialKey(hex string) uint64 {
	x, err := strconv.ParseUint(hex[max(0, len(hex)-16):], 16, 64)
	if err != nil {
		return 0
	}
	return x
}

// arrived notes that the certificate of a bearer has arrived: it came with it. What it renewed is not in use any more.
func (l *Ledger) confirmDelivery(consumer uint64, now int64) {
	s := l.shard(consumer)
	s.mu.Lock()
	e := s.all[consumer]
	if e == nil { // of another replica
		s.mu.Unlock()
		return
	}
	e.minGeneration, e.confirmedAt = e.lastGeneration, e.respondedAt
	predecessor, last, sent, keep := e.predecessor, e.lastGeneration, e.respondedAt, e.lastExpiry(now)
	s.mu.Unlock()
	if predecessor == 0 {
		return
	}
	s = l.shard(predecessor)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e = s.all[predecessor]; e == nil { // one of another replica, which may have it as behind
		e = l.add(s, predecessor, "")
	}
	if e != nil {
		e.minGeneration, e.lastGeneration, e.confirmedAt, e.issued, e.keepUntil = last, last, sent, nil, max(e.keepUntil, keep)
	}
}

// until returns when the last certificate ends that the consumer may hold.
func (e *entry) lastExpiry(now int64) uint32 {
	end := e.keepUntil
	for _, x := range e.issued {
		end = max(end, x.until)
	}
	for i := range e.reports {
		end = max(end, e.reports[i].lastExpiry(now))
	}
	return end
}

// shorten bounds text from the network to most bytes, including the ellipsis.
func shorten(s string, limit int) string { return text.Shorten(s, limit-len("...")) }
