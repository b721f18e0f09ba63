package sds

import (
	"crypto/x509"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust"
)

// This file has the state of an SDS stream, and computes what to send it. Two kinds of generation appear here. A view's
// generation grows with every change of the view. A bundle's generation identifies the CA's roots and CRLs, and is what
// rotations wait for.

// Limits of one stream.
const (
	maxNames      = 1000
	maxNameLen    = 4096 // longer than a SPIFFE ID (2,048 bytes), and enough for two paths
	maxNodeID     = 256
	maxNACKBytes  = 1024
	maxLoggedName = 256 // bytes of a resource name in a log line
)

const typeURL = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"

var secretType = &xds.Type{
	URL: typeURL, Version: SecretVersionOf,
	MaxNames: maxNames, MaxNameLen: maxNameLen, MaxNodeID: maxNodeID,
	Wildcard: true,
}

// The APIs on the socket, as named in metrics and StreamStatus.
const (
	APIStateOfTheWorld = "sds_sotw"
	APIDelta           = "sds_delta"
	APIX509SVID        = "workload_x509_svid"
	APIX509Bundles     = "workload_x509_bundles"
)

// subscription is one stream or Fetch call. It implements xds.Owner. A Workload API stream has a single entry, named
// after its API.
type subscription struct {
	server *Server
	api    string
	peer   socket.Peer
	pod    *Pod // nil outside node mode
	since  time.Time
	pump   *xds.Pump[*View] // nil for a Fetch call

	consumer *consumers.Stream // nil if there is no consumer table
	acks     *acknowledgments  // nil unless a Workload API client acknowledges responses

	shortCRLs atomic.Value // a string; see StreamStatus.ShortCRLs

	mu sync.Mutex // guards the rest, so that Streams never sees a half-applied request
	*xds.Subscription[*entry, item]
	nack          *NACK
	withheld      map[string]bool  // names whose new SVID must not be sent yet
	retry         *time.Timer      // wakes the stream to retry them; may be nil
	retryAt       <-chan time.Time // the same for a Workload API stream
	ackedContexts string           // acknowledged validation contexts when the process's other streams were last woken
}

// entry is the state of one subscribed name.
type entry struct {
	xds.Entry
	held    bool   // its files or its service are being watched
	current uint64 // the latest view generation in which Sent was current
	acked   Confirmed
	unknown bool // the name does not exist for this caller

	rejected string              // the client's error message, if it rejected the last version sent
	own      *trust.Bundle       // the local bundle in generation current
	trusts   *trust.Bundle       // the local bundle for the acknowledged version; nil before the first ACK
	chain    []*x509.Certificate // of the SVID sent on this stream; nil if there is none
	wait     rootWait            // set while a new SVID waits for the ACK of its root
}

// item records one resource of a response and the view that it came from.
type item struct {
	name, version string
	generation    uint64
	own           *trust.Bundle
}

// itemsFrom returns the function that records each secret of a response built from v.
func itemsFrom(v *View) func(*Secret) item {
	return func(r *Secret) item { return item{r.Name, r.Version, v.Generation, v.Own()} }
}

func (s *Server) newSubscription(api string, p socket.Peer, pod *Pod) *subscription {
	sub := &subscription{server: s, api: api, peer: p, pod: pod, since: time.Now()}
	sub.Subscription = xds.NewSubscription(secretType, sub)
	return sub
}

// OnSubscribe starts watching the files or the service that a name refers to, if there are any.
func (sub *subscription) OnSubscribe(name string) *entry {
	return &entry{held: sub.pod.Allows(name) && sub.server.subscribe(sub.peer, name)}
}

// OnUnsubscribe stops that watch.
func (sub *subscription) OnUnsubscribe(name string, e *entry) {
	if e.held {
		sub.server.drop(sub.peer, name)
	}
}

// OnRestore counts a version that the client kept from an earlier stream as acknowledged.
func (sub *subscription) OnRestore(e *entry)   { e.acked.Version = e.Sent.Version }
func (sub *subscription) OnResubscribe(*entry) {}
func (sub *subscription) OnUpdate(bool)        {}

// OnAnswer takes Envoy's ACK of a response's secrets, or its NACK. Server.observe then reports it.
func (sub *subscription) OnAnswer(items []item, nack *rpcstatus.Status) {
	if nack != nil {
		sub.reject(items, text.Clip(nack.GetMessage(), maxNACKBytes))
		return
	}
	sub.server.cfg.Metrics.acks.WithLabelValues(sub.api).Inc()
	for _, it := range items {
		e := sub.Names[it.name]
		if e == nil || e.Sent == nil { // unsubscribed or removed since
			continue
		}
		e.acked = Confirmed{it.version, it.generation}
		e.trusts = it.own
		e.rejected = ""
		// The version is still current, so the ACK also covers the views since it was sent.
		if e.Sent.Version == it.version {
			e.acked.Generation = e.current
			e.trusts = e.own
		}
	}
}

// reject records a NACK. mu is held.
func (sub *subscription) reject(items []item, message string) {
	cfg := &sub.server.cfg
	sub.nack = &NACK{Time: time.Now(), Message: message}
	for _, it := range items {
		sub.nack.Names = append(sub.nack.Names, it.name)
		cfg.Metrics.nacks.WithLabelValues(string(KindOf(it.name))).Inc()
		if e := sub.Names[it.name]; e != nil && e.acked.Version != it.version {
			e.rejected = message
		}
	}
	sub.server.logger(sub.peer).Warn("proxy rejected secrets",
		"node", sub.Node, "uid", sub.peer.UID, "resources", sub.nack.Names, "reason", message)
}

func (sub *subscription) isWorkload() bool {
	return sub.api == APIX509SVID || sub.api == APIX509Bundles
}

// forget unsubscribes from all names.
func (sub *subscription) forget() {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	sub.Clear()
}

func (sub *subscription) nodeID() string {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return sub.Node
}

// takeChanges resolves a subscription's names in a view. The result counts as sent.
func (s *Server) takeChanges(sub *subscription, v *View) (d xds.Diff) {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	if sub.Wildcard() {
		sub.Add(NameDefault)
		sub.Add(NameRoots)
		for _, id := range v.Identities {
			sub.Add(id.ID.String())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(sub.Names)) {
		e := sub.Names[name]
		a := v.Answer(s.files, sub.meaning(name))
		if sub.withheld[name] {
			a.Standing = AnswerPending
		}
		d.Resolved = d.Resolved || a.Standing != AnswerPending
		// The client may have a context that an earlier agent sent. Until a server has confirmed this agent's bundles,
		// the agent cannot tell whether that context is obsolete.
		inherited := v.Synced && (sub.Resumed || e.Sent != nil)
		e.unknown = a.Standing == AnswerUnknown
		if r := s.currentOf(sub.api, e, name, a, inherited); r != nil {
			d.Offer(&e.Entry, r)
			e.confirm(v, a)
		} else if a.Standing == AnswerUnknown && d.Withdraw(&e.Entry, name) {
			e.acked = Confirmed{}
		}
		if !e.Explicit && e.Sent == nil { // the wildcard no longer covers this identity
			sub.Remove(name)
		}
	}
	for _, name := range d.Absent {
		s.cfg.Metrics.unknown.WithLabelValues(string(KindOf(name))).Inc()
		s.logger(sub.peer).Info("unknown resource requested",
			"node", sub.Node, "uid", sub.peer.UID, "resource", text.Clip(name, maxLoggedName))
	}
	return d
}

// meaning returns the name whose answer a client gets for a name. The proxies that Chancery configures ask for NameAll
// where they admit federated peers, and rely on NameRoots to refuse them elsewhere. The caller holds mu.
func (sub *subscription) meaning(name string) string {
	if name == NameRoots && sub.server.cfg.FederateROOTCA && sub.Node != xds.MeshProxy {
		return NameAll
	}
	return name
}

// confirm advances an entry to a view's generation if the version sent is still current in that view.
func (e *entry) confirm(v *View, a Answer) {
	if e.Sent.Version != a.Version {
		return
	}
	e.current = v.Generation
	e.own = v.Own()
	if a.Identity != nil && e.Sent.Packed != nil {
		e.chain = a.Identity.Chain
	}
	if e.acked.Version == a.Version {
		e.acked.Generation = v.Generation
		e.trusts = v.Own()
	}
}

// currentOf returns the secret that the client should have for a name, or nil for none. An unknown validation context
// is replaced with one that accepts nobody, if it was sent on this stream or may be inherited from an earlier one.
func (s *Server) currentOf(api string, e *entry, name string, a Answer, inherited bool) *Secret {
	var sent *Secret // sent on this stream, not just reported by the client from an earlier one
	if e.Sent != nil && e.Sent.Packed != nil {
		sent = e.Sent
	}
	switch {
	case a.Standing == AnswerPending:
		return sent
	case a.Standing == AnswerUnknown:
		alreadyClosed := sent != nil && sent.Version == NobodyVersion && api == APIDelta
		if (sent == nil && !inherited) || !KindOf(name).Validates() || alreadyClosed {
			return nil
		}
		a = NobodyAnswer
	}
	if sent != nil && sent.Version == a.Version {
		return sent
	}
	r, err := s.cache.Get(name, a.Version, a.Build)
	if err != nil {
		limits.Logger(s.cfg.Logger, "").Error("secret not served; the proxy keeps its current one",
			"resource", name, "reason", err.Error())
		return sent
	}
	return r
}
