package hub

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// Limits on the number of streams. A quota key is an identity together with the node, pod or address that it calls
// from.
const (
	maxAgents    = 20_000
	maxKeyAgents = 256 // agents may share an identity and an address, but not this many
)

// Config configures a Hub.
type Config struct {
	History History // optional
	// Naming returns the SPIFFE IDs that may serve a service, "NS/NAME", for a cluster's agents. It must not block. See
	// Naming.Changed. If it is nil, or returns trust.NamingUnread, agents are sent nothing and keep what another server
	// sent, because replicas get a config change one at a time.
	Naming func(cluster, service string) ([]string, trust.NamingStanding)
	// Extensions supply further resources.
	Extensions []Extension
	// Ledger receives the agents' reports about their consumers. Optional.
	Ledger  *evidence.Ledger
	Logger  *slog.Logger // nil for none
	Metrics prometheus.Registerer
}

// Hub serves the Sync streams of agents. Its methods are safe for concurrent use.
type Hub struct {
	Naming    *Naming
	JWT       *JWTBundles
	Reissuer  *Reissuer
	Refusals  *Refusals
	Issuances *Issuances

	config    Config
	types     []resourceType // in the order of an update
	access    accessChecker
	standing  Standing           // whether this replica lags behind another
	rejected  prometheus.Counter // counts the updates that agents rejected; nil without Config.Metrics
	closing   chan struct{}      // closed by Close
	closeOnce sync.Once

	onUnknown atomic.Pointer[func(trust.Domain)]                            // set by OnUnknown
	istioCRLs atomic.Pointer[func(cluster string) (ztunnel, sidecars bool)] // set by SetIstioCRLs

	// mu guards the rest, the Reissuer, and each stream's delivery and report. It is one lock, so that an
	// acknowledgement counts together with its report, and an update together with its reissue request.
	mu      sync.Mutex
	streams streamSet
	slots   quota.Keyed // one per stream
	updates broadcast
	reports reportQuota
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
		Naming: newNaming(c), JWT: new(JWTBundles), Refusals: &Refusals{logger: c.Logger}, Issuances: newIssuances(),
		config: c, closing: make(chan struct{}), streams: streamSet{}, slots: quota.NewKeyed(maxAgents, maxKeyAgents),
		updates: broadcast{firstVersion: uint64(time.Now().UnixMicro())}, reports: newReportQuota(),
	}
	h.Reissuer = &Reissuer{lock: &h.mu}
	h.access.wake = h.wake
	h.types = h.resourceTypes()
	if c.Metrics != nil {
		h.register(c.Metrics)
	}
	c.Ledger.SetReportRequester(h.requestReports)
	return h
}

// resourceTypes lists the types in the order in which they appear in an update.
func (h *Hub) resourceTypes() []resourceType {
	types := []resourceType{podsType{}, h.Naming}
	for _, x := range h.config.Extensions {
		types = append(types, extensionType{x})
	}
	return append(types, registrationsType{h.config.Logger, h.wakeNow}, h.JWT, podNamesType{}, queriesType{})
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

// Ledger returns the ledger that receives the agents' reports about their consumers.
func (h *Hub) Ledger() *evidence.Ledger { return h.config.Ledger }

// Standing returns the standing of the hub's replica.
func (h *Hub) Standing() *Standing { return &h.standing }

// OnUnknown sets the function to call when an agent reports an unknown authority in a federated trust domain. It must
// not block.
func (h *Hub) OnUnknown(tell func(trust.Domain)) { h.onUnknown.Store(&tell) }

// forwardUnknown passes the reported trust domains to the function that OnUnknown has set, except those in before,
// which were passed for the agent's previous request. It returns the value of before for the next call.
func (h *Hub) forwardUnknown(reported, before []string) []string {
	tell := h.onUnknown.Load()
	if tell == nil {
		return nil
	}
	for _, name := range reported {
		if slices.Contains(before, name) {
			continue
		}
		if d, err := trust.ParseDomain(name); err == nil {
			(*tell)(d)
		}
	}
	return reported
}

// ObserveHighWaterMark checks a high-water mark that arrived outside of a Sync stream, if it is ahead of this server
// and its sender is authenticated. It calls authenticated only for such a mark.
func (h *Hub) ObserveHighWaterMark(ctx context.Context, m *chanceryv1.DocumentMark, authenticated func() bool) {
	if h.isAhead(m) && len(m.GetMac()) <= syncwire.MaxMarkMAC && authenticated() {
		h.config.History.CheckHighWaterMark(ctx, m)
	}
}

// isAhead reports whether a mark has a higher document version than this server's own.
func (h *Hub) isAhead(m *chanceryv1.DocumentMark) bool {
	return m.GetVersion() > h.config.History.HighWaterMark().GetVersion()
}
