package hub

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// This file has the hub's state. A stream is one connected agent, and an update is the roots and CRLs that all agents
// get. Each agent reports the SVIDs that it serves. Limits apply to all streams together and to each quota key, which
// is an identity together with the node, pod or address that it calls from.

// Limits on all streams together, and on one agent's report.
const (
	maxAgents      = 20_000
	maxKeyAgents   = 256      // agents may share an identity and an address, but not this many
	maxReported    = 200_000  // SVIDs reported by all agents
	maxReportBytes = 48 << 20 // their size, which fits in an admin API response
	// maxKeyReportBytes is the share of one quota key, so that it cannot crowd out the others.
	maxKeyReportBytes = maxReportBytes / 8
	maxNotEnforcing   = 20     // lines about consumers that do not enforce CRLs
	maxText           = 200    // length of one such line, or of an agent's reason for rejecting an update
	maxHolders        = 10_000 // entries of Hub.issued
)

// History supplies the checkpoints and the high-water mark that agents remember, so that they can detect a rollback.
// The hub reads it anew for each message, because an agent that saw a later checkpoint elsewhere would take an earlier
// one for a rollback.
type History interface {
	// Checkpoints returns the latest checkpoint of each issuance log.
	Checkpoints() []string
	// HighWaterMark returns the high-water mark of the server's document, or nil.
	HighWaterMark() *chanceryv1.DocumentMark
	// CheckHighWaterMark is called when an agent presents a higher mark: the server is behind, its store was rolled
	// back, or the mark is forged. It may block, which delays only that stream. ctx is canceled when the stream closes.
	CheckHighWaterMark(context.Context, *chanceryv1.DocumentMark)
}

// noHistory is the History of a hub without a server.
type noHistory struct{}

func (noHistory) Checkpoints() []string                                        { return nil }
func (noHistory) HighWaterMark() *chanceryv1.DocumentMark                      { return nil }
func (noHistory) CheckHighWaterMark(context.Context, *chanceryv1.DocumentMark) {}

// Config configures a Hub.
type Config struct {
	History History // optional
	// Naming returns the SPIFFE IDs that may serve a service, "NS/NAME", for a cluster's agents. It must not block. See
	// NamingChanged. If it is nil, or returns trust.NamingUnread, agents are sent nothing and keep what another server
	// sent, because replicas get a config change one at a time.
	Naming func(cluster, service string) ([]string, trust.NamingStanding)
	// Extensions supply further resources.
	Extensions []Extension
	// Ledger receives the agents' reports about their consumers. Optional.
	Ledger  *evidence.Ledger
	Logger  *slog.Logger // nil for none
	Metrics prometheus.Registerer
}

// Hub sends updates to agents. Its methods are safe for concurrent use.
type Hub struct {
	config    Config
	start     time.Time          // its Unix time in microseconds is the first update's version
	rejected  prometheus.Counter // counts the updates that agents rejected; nil without Config.Metrics
	closing   chan struct{}      // closed by Close
	closeOnce sync.Once
	naming    *serviceRegistry
	jwt       jwtType
	types     []resourceType // in the order of an update
	// Called for a federated trust domain with an unknown authority.
	onUnknown atomic.Pointer[func(trust.Domain)]
	istioCRLs atomic.Pointer[func(cluster string) (ztunnel, sidecars bool)] // set by SetIstioCRLs

	unsupported unsupportedAgents // the agents whose streams were refused recently
	standing    Standing          // whether this replica lags behind another

	mu          sync.Mutex     // guards all below
	current     *update        // nil before the first Publish
	published   time.Time      // when the roots or CRLs changed last
	changed     notify.Guarded // wakes all streams when there is something to send
	streams     map[*stream]struct{}
	slots       quota.Keyed // one per stream
	kept        int         // how many reported SVIDs are kept, of all streams
	reportBytes quota.Keyed // the size of those SVIDs
	pushed      push        // the latest push of checkpoints
	wantReports bool        // the next push is sent even if nothing has changed; see requestReports
	checking    bool        // checkAccess is scheduled
	former      int         // bytes of the names of former domains, of all streams
	reissuer    reissuer

	issuedMu sync.Mutex            // guards the fields below; separate from mu, because every issuance takes it
	issued   map[holder]lastIssued // lets NotEnforcing find the identities that no agent reports
	forgot   time.Time             // when expired holders were last removed
	volume   volume                // counts certificates for LargeHolders
}

// holder is an identity with certificates from one API. It has no trust domain, because a migration changes that.
type holder struct{ api, path string }

// lastIssued is a holder's last certificate.
type lastIssued struct {
	id       string
	notAfter time.Time
}

// update is one version of the state that all agents are sent.
type update struct {
	version uint64
	content uint64 // the version at which roots or CRLs changed last
	shared  []byte // the encoded update, without the fields that are set per stream
}

// stream is one connected agent.
type stream struct {
	id, remote         string      // the authenticated identity and the address
	quotaKey           string      // Caller.ID and Caller.Location
	sent, acknowledged uint64      // the latest update versions that the agent was sent and has acknowledged
	refused            string      // why the agent rejected the last update, if it did
	served             servedList  // the SVIDs that the agent reports serving
	bytes              int         // size of served
	omitted            uint64      // SVIDs of the report that were not kept
	notEnforcing       []string    // the agent's notices about checks that it or its consumers omit
	schedule           schedule    // when updates that are not urgent are due
	former             []string    // names of former domains that are asked for
	timer              *time.Timer // wakes the stream
	pending            bool        // a subscriber may have resources to send
	paused             time.Time   // no resources are sent before this time

	subscribers []Subscriber // one per resource type; immutable after join
	// The subscribers that other code needs by name.
	extensions []Subscription
	pods       podsStream
	queries    queryStream

	// The sources of the caller's own resources. Each may be nil.
	node     Node
	podNames PodNames
	machine  Machine

	access   Access                  // may be nil
	cancel   context.CancelCauseFunc // set once, by watchAccess
	withheld atomic.Bool             // something was not sent because the caller is revoked

	origin   evidence.Origin // the agent's cluster and node, or its machine
	pod      string          // the bytes of its pod's hash; empty if unknown
	reported bool            // the agent has sent a request
	nodeMode bool            // its last request asked for the pods of its node

	nearLimits  []*chanceryv1.Capacity // the limits that the agent reports being near
	recoveryKey string                 // the pin of the recovery key that it reports; empty if none or invalid

	release  string                     // the release that it reports, or "other" if that is malformed
	findings []*chanceryv1.AgentFinding // its health findings about itself; validated, and immutable

	opened, heard time.Time // when the first and the last request arrived
	// journaled is the number with which the next message confirms the agent's ConsumersState.unrecorded, or 0 if no
	// confirmation is due.
	journaled atomic.Uint64
}

// New returns a hub that has nothing to send yet.
func New(c Config) *Hub {
	if c.History == nil {
		c.History = noHistory{}
	}
	if c.Ledger == nil {
		c.Ledger = evidence.New(evidence.Config{})
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	h := &Hub{
		config: c, start: time.Now(), closing: make(chan struct{}),
		streams: map[*stream]struct{}{}, issued: map[holder]lastIssued{}, volume: volume{},
		slots: quota.NewKeyed(maxAgents, maxKeyAgents), reportBytes: quota.NewKeyed(maxReportBytes, maxKeyReportBytes),
		naming: newServiceRegistry(c),
	}
	h.types = h.resourceTypes()
	if c.Metrics != nil {
		h.register(c.Metrics)
	}
	c.Ledger.SetReportRequester(h.requestReports)
	return h
}

// Close closes all streams, so that a stopping server need not wait for agents.
func (h *Hub) Close() {
	h.closeOnce.Do(func() {
		close(h.closing)
		for _, x := range h.config.Extensions {
			x.Close()
		}
	})
}

// nextVersion returns a version above all earlier ones. The caller holds mu.
func (h *Hub) nextVersion() uint64 {
	if h.current == nil {
		return uint64(h.start.UnixMicro())
	}
	return h.current.version + 1
}

// set installs an update and wakes all streams. The caller holds mu.
func (h *Hub) set(u *update) {
	h.current = u
	h.changed.Notify()
}

// Published returns when bundle or CRLs changed last; zero before the first.
func (h *Hub) Published() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.published
}

// SVIDs estimates how many SVIDs the connected agents hold.
func (h *Hub) SVIDs() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(len(h.streams), h.kept)
}

// Ledger returns the ledger that receives the agents' reports about their consumers.
func (h *Hub) Ledger() *evidence.Ledger { return h.config.Ledger }

// Counts returns how many agents are connected, and how many of them have acknowledged the last bundle and CRLs.
func (h *Hub) Counts() (agents, acknowledged int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if h.current != nil && s.acknowledged >= h.current.content {
			acknowledged++
		}
	}
	return len(h.streams), acknowledged
}

// Wait blocks until every connected agent has acknowledged or rejected the latest bundle and CRLs, or ctx is canceled.
// It then returns Counts.
func (h *Hub) Wait(ctx context.Context) (agents, acknowledged int) {
	ticker := time.Tick(20 * time.Millisecond)
	for ctx.Err() == nil && !h.answered() {
		clock.Await(ctx, ticker)
	}
	return h.Counts() // after the wait, to include the last acknowledgements
}

// answered reports whether each agent has acknowledged or rejected the latest roots and CRLs.
func (h *Hub) answered() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current == nil {
		return true
	}
	for s := range h.streams {
		refusedLast := s.refused != "" && s.sent >= h.current.content
		if s.acknowledged < h.current.content && !refusedLast {
			return false
		}
	}
	return true
}

// Served returns the SVIDs that agents report serving, and how many were dropped because of the limits.
func (h *Hub) Served() (all []*chanceryv1.ServedByAgent, omitted uint64) {
	var lists []servedList
	h.mu.Lock()
	for s := range h.streams {
		all = append(all, &chanceryv1.ServedByAgent{SpiffeId: s.id, Remote: s.remote})
		lists = append(lists, s.served)
		omitted += s.omitted
	}
	h.mu.Unlock()
	for i, list := range lists {
		all[i].Served = list.decode()
	}
	return all, omitted
}

// Issued records that an identity has a certificate from an API, and when it expires.
func (h *Hub) Issued(api, id string, notAfter time.Time) {
	h.issuedMu.Lock()
	defer h.issuedMu.Unlock()
	h.volume.add(id, notAfter)
	_, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	key := holder{api, cmp.Or(path, id)}
	if _, known := h.issued[key]; !known && len(h.issued) >= maxHolders && !h.forgetExpired(time.Now()) {
		return
	}
	h.issued[key] = lastIssued{id, notAfter}
}

// forgetExpired removes the holders whose certificates have expired, and reports whether that made room for another. It
// scans them at most once a minute, and returns false in between. The caller holds issuedMu.
func (h *Hub) forgetExpired(now time.Time) (room bool) {
	if now.Sub(h.forgot) < time.Minute {
		return false
	}
	h.forgot = now
	maps.DeleteFunc(h.issued, func(_ holder, last lastIssued) bool { return now.After(last.notAfter) })
	return len(h.issued) < maxHolders
}

// register adds the metrics.
func (h *Hub) register(r prometheus.Registerer) {
	gauge := func(name, help string, read func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read))
	}
	gauge("chancery_csr_agents", "Agents with a Sync stream.", func() float64 { n, _ := h.Counts(); return float64(n) })
	gauge("chancery_csr_agents_behind",
		"Agents with a Sync stream that have not acknowledged the last bundle and CRLs.", func() float64 {
			n, acknowledged := h.Counts()
			return float64(n - acknowledged)
		})
	gauge("chancery_csr_sync_version", "Version of the last update for agents; 0 before the first.", func() float64 {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.current == nil {
			return 0
		}
		return float64(h.current.version)
	})
	h.rejected = prometheus.NewCounter(prometheus.CounterOpts{Name: "chancery_csr_sync_refused_total",
		Help: "Updates that an agent rejected."})
	r.MustRegister(h.rejected)
	h.declareLimits(r)
}
