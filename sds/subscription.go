package sds

import (
	"crypto/x509"
	"log/slog"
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

// This file has the state of an SDS stream. Two kinds of generation appear here. A view's generation grows with every
// change of the view. A bundle's generation identifies the CA's roots and CRLs, and is what rotations wait for.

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
	shared *subscriptionConfig
	api    string
	peer   socket.Peer
	pod    *Pod // nil outside node mode
	since  time.Time
	pump   *xds.Pump[*View] // nil for a Fetch call

	consumer *consumers.Stream // nil if there is no consumer table
	acks     *acknowledgments  // nil unless a Workload API client acknowledges responses

	shortCRLs atomic.Value // a string; see StreamStatus.ShortCRLs

	mu sync.Mutex // guards the rest, so that its status never shows a half-applied request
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
	held    bool // its files or its service are being watched
	unknown bool // the name does not exist for this caller

	sent, acknowledged secretDelivery
	rejected           string // the client's error message, if it rejected the last version sent

	chain []*x509.Certificate // of the SVID sent on this stream; nil if there is none
	wait  rootWait            // set while a new SVID waits for the ACK of its root
}

// secretDelivery is a version of a secret, with the latest view in which that version was current.
type secretDelivery struct {
	version    string
	generation uint64        // of the view
	roots      *trust.Bundle // the view's local bundle; nil until the version has been current in a view
}

// deliveryIn returns the delivery of a version that is current in v.
func deliveryIn(v *View, version string) secretDelivery {
	return secretDelivery{version, v.Generation, v.Own()}
}

// item records one resource of a response and the view that it came from.
type item struct {
	name string
	secretDelivery
}

// itemsFrom returns the function that records each secret of a response built from v.
func itemsFrom(v *View) func(*Secret) item {
	return func(r *Secret) item { return item{r.Name, deliveryIn(v, r.Version)} }
}

// subscriptionConfig holds what the subscriptions of one server share.
type subscriptionConfig struct {
	watches        podWatches
	files          *FileWatcher
	consumers      *consumers.Table // may be nil
	federateROOTCA bool
	metrics        *Metrics
	logger         *slog.Logger
}

func (c *subscriptionConfig) newSubscription(api string, p socket.Peer, pod *Pod) *subscription {
	sub := &subscription{shared: c, api: api, peer: p, pod: pod, since: time.Now()}
	sub.Subscription = xds.NewSubscription(secretType, sub)
	return sub
}

// logger returns the logger for records that the peer can cause at will.
func (sub *subscription) logger() *slog.Logger {
	return limits.Logger(sub.shared.logger, sub.peer.Caller())
}

// OnSubscribe starts watching the files or the service that a name refers to, if there are any.
func (sub *subscription) OnSubscribe(name string) *entry {
	allowed := sub.pod == nil || sub.pod.Allows(name)
	return &entry{held: allowed && sub.shared.watches.subscribe(sub.peer, name)}
}

// OnUnsubscribe stops that watch.
func (sub *subscription) OnUnsubscribe(name string, e *entry) {
	if e.held {
		sub.shared.watches.drop(sub.peer, name)
	}
}

// OnRestore counts a version that the client kept from an earlier stream as acknowledged.
func (sub *subscription) OnRestore(e *entry)   { e.acknowledged.version = e.Sent.Version }
func (sub *subscription) OnResubscribe(*entry) {}
func (sub *subscription) OnUpdate(bool)        {}

// OnAnswer takes Envoy's ACK of a response's secrets, or its NACK. StreamSet.observe then reports it.
func (sub *subscription) OnAnswer(items []item, nack *rpcstatus.Status) {
	if nack != nil {
		sub.reject(items, text.Clip(nack.GetMessage(), maxNACKBytes))
		return
	}
	sub.shared.metrics.acks.WithLabelValues(sub.api).Inc()
	for _, it := range items {
		e := sub.Names[it.name]
		if e == nil || e.Sent == nil { // unsubscribed or removed since
			continue
		}
		e.acknowledged = it.secretDelivery
		e.rejected = ""
		// The version is still current, so the ACK also covers the views since it was sent.
		if e.Sent.Version == it.version {
			e.acknowledged.generation = e.sent.generation
			e.acknowledged.roots = e.sent.roots
		}
	}
}

// reject records a NACK. mu is held.
func (sub *subscription) reject(items []item, message string) {
	sub.nack = &NACK{Time: time.Now(), Message: message}
	for _, it := range items {
		sub.nack.Names = append(sub.nack.Names, it.name)
		sub.shared.metrics.nacks.WithLabelValues(string(KindOf(it.name))).Inc()
		if e := sub.Names[it.name]; e != nil && e.acknowledged.version != it.version {
			e.rejected = message
		}
	}
	sub.logger().Warn("proxy rejected secrets",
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

// meaning returns the name whose answer a client gets for a name. The proxies that Chancery configures ask for NameAll
// where they admit federated peers, and rely on NameRoots to refuse them elsewhere. The caller holds mu.
func (sub *subscription) meaning(name string) string {
	if name == NameRoots && sub.shared.federateROOTCA && sub.Node != xds.MeshProxy {
		return NameAll
	}
	return name
}

// confirm advances an entry to a view's generation if the version sent is still current in that view.
func (e *entry) confirm(v *View, a Answer) {
	if e.Sent.Version != a.Version {
		return
	}
	e.sent = deliveryIn(v, a.Version)
	if a.Identity != nil && e.Sent.Packed != nil {
		e.chain = a.Identity.Chain
	}
	if e.acknowledged.version == a.Version {
		e.acknowledged = e.sent
	}
}
