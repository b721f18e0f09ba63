package ecds

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
)

// Limits of one stream.
const (
	maxNames   = 200
	maxNameLen = 256
	maxNode    = 100 // bytes of a node ID
)

const typeURL = "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig"

// filterType has no wildcard: a listener requests each of its filters by name.
var filterType = &xds.Type{
	URL: typeURL, Version: versionOf,
	MaxNames: maxNames, MaxNameLen: maxNameLen, MaxNodeID: maxNode,
	LimitDeltaRequests: true,
}

func versionOf(resources []*resource) string {
	h := sha256.New()
	for _, r := range resources {
		io.WriteString(h, r.Version)
	}
	return hex.EncodeToString(h.Sum(nil)[:12])
}

// subscription is one stream or Fetch call. It implements xds.Owner and is guarded by the workload's lock.
type subscription struct {
	server   *Server
	workload *Workload
	process  *process // nil for a Fetch call
	peer     socket.Peer

	*xds.Subscription[*entry, item]
	sends    uint64     // resources sent on this stream
	closures xds.Waiter // for a change of the closures; without Wake in a Fetch call
}

// entry is the state of one subscribed name.
type entry struct {
	xds.Entry
	unknown     bool   // the name is not that of a policy filter
	number      uint64 // the latest policy set in which Sent is current
	sentSeq     uint64 // the sequence number of the last send; the same version can be sent twice
	answeredSeq uint64 // the sequence number of the last send that was answered
	acked       string // the last version acknowledged; empty if unknown
	everAcked   bool   // any version has been acknowledged
	taken       uint64 // the latest policy set in which acked is current; 0 before the first ACK
	awaited     string // the version whose answer the process's transition waits for; empty if none
	rejected    string // the client's error message, if it rejected the last version sent
	substitutes substitutes
}

// has reports whether the client has a version: it acknowledged it, and has answered everything sent since.
func (e *entry) has(version string) bool { return e.acked == version && e.answeredSeq == e.sentSeq }

// item records one resource of a response. number and sentSeq are those of its entry when it was sent.
type item struct {
	name, version   string
	number, sentSeq uint64
	substitute      bool
}

func (sub *subscription) itemOf(r *resource) item {
	e := sub.Names[r.Name] // still there: names are removed only by this stream's own requests
	return item{r.Name, r.Version, e.number, e.sentSeq, r.Version != e.Sent.Version}
}

func (s *Server) newSubscription(w *Workload, p socket.Peer) *subscription {
	sub := &subscription{server: s, workload: w, peer: p}
	sub.Subscription = xds.NewSubscription(filterType, sub)
	return sub
}

// who describes the consumer for status output.
func (sub *subscription) who() string {
	return strings.TrimSpace(fmt.Sprintf("%s pid %d uid %d", sub.Node, sub.peer.PID, sub.peer.UID))
}

// OnSubscribe returns the state of a newly subscribed name.
func (sub *subscription) OnSubscribe(name string) *entry {
	_, _, ours := parse(name)
	return &entry{unknown: !ours}
}

// OnResubscribe forgets what was sent, but not what the client acknowledged.
func (sub *subscription) OnResubscribe(e *entry) {
	sub.answered(e, e.awaited)
	e.Sent = nil
	e.number = 0
	e.rejected = ""
}

// OnUnsubscribe ends a transition's wait for an answer about the name.
func (sub *subscription) OnUnsubscribe(_ string, e *entry) { sub.answered(e, e.awaited) }

// OnRestore treats the version of a policy filter that a reconnecting client lists as acknowledged. Other names are
// sent again.
func (sub *subscription) OnRestore(e *entry) {
	if e.unknown {
		e.Sent = nil
		return
	}
	e.acked = text.Clip(e.Sent.Version, maxNameLen)
	e.everAcked = true
	e.Sent = &resource{Name: e.Sent.Name, Version: e.acked}
}

// OnUpdate advances the process's transition if it can, and schedules an update of the workload's State. A transition
// also waits for newly subscribed names, because the client may still have an earlier version of them.
func (sub *subscription) OnUpdate(subscribed bool) {
	if sub.process == nil {
		return
	}
	if subscribed && sub.process.transition != nil {
		sub.workload.await(sub.process)
	}
	sub.workload.advance(sub.process)
	sub.workload.scheduleStateUpdate()
}

// OnAnswer records the ACK of a response's items or, if nack is not nil, their rejection. A rejected filter gets its
// substitutes. The process's transition then advances if it can.
func (sub *subscription) OnAnswer(items []item, nack *rpcstatus.Status) {
	message := ""
	if nack == nil {
		sub.server.acks.Inc()
	} else {
		message = cmp.Or(text.Clip(nack.GetMessage(), maxNACKBytes),
			fmt.Sprintf("rejected with code %d", nack.GetCode()))
		sub.reportNACK(items, message)
	}
	for _, it := range items {
		e := sub.Names[it.name]
		if e == nil || e.Sent == nil || e.unknown {
			continue
		}
		if it.substitute {
			e.substituteAnswered(it, nack == nil)
			continue
		}
		latest := e.sentSeq == it.sentSeq // nothing newer was sent for this name
		had := e.has(it.version)
		if latest {
			e.answeredSeq = it.sentSeq
			sub.answered(e, it.version)
		}
		switch {
		case nack == nil:
			e.acked = it.version
			e.everAcked = true
			e.taken = it.number
			if latest {
				e.taken = e.number
				e.rejected = ""
				e.substitutes = substitutes{}
			}
		case !latest || had: // a NACK of several resources does not affect one that the client already had
		default:
			if e.rejected == "" {
				e.substitutes = substitutesFor(e.Sent)
			}
			e.rejected = message
			if e.acked == it.version {
				e.acked = "" // it may have accepted another version in between, whose ACK was stale
			}
		}
	}
	sub.OnUpdate(false)
}

func (sub *subscription) reportNACK(items []item, message string) {
	names := make([]string, len(items))
	for i, it := range items {
		names[i] = it.name
		filter, _, _ := parse(it.name) // a bounded label: only known filters are sent
		sub.server.nacks.WithLabelValues(filter).Inc()
	}
	sub.server.logger(sub.peer).Warn("proxy rejected policies",
		"node", sub.Node, "uid", sub.peer.UID, "pid", sub.peer.PID, "resources", names, "reason", message)
}

// compare returns what a subscription must be sent for each of its names. latest is nil until there are policies. The
// result counts as sent.
func (s *Server) compare(sub *subscription, latest *policies) xds.Diff {
	w := sub.workload
	w.mu.Lock()
	defer w.mu.Unlock()
	d := xds.Diff{Resolved: latest != nil}
	for _, name := range slices.Sorted(maps.Keys(sub.Names)) {
		switch e := sub.Names[name]; {
		case name == closer.CheckFilter:
			list, changed := s.cfg.Closures.Current()
			if sub.closures.Wake != nil {
				s.wakes.Wait(&sub.closures, changed)
			}
			d.Offer(&e.Entry, s.checks.of(list))
		case e.unknown && name != closer.Filter && name != closer.MarkFilter:
			d.Withdraw(&e.Entry, name)
		case latest == nil: // nothing is sent before there are policies
		case name == closer.Filter:
			d.Offer(&e.Entry, w.closing.resource())
		case name == closer.MarkFilter:
			d.Offer(&e.Entry, w.marking.resource())
		default:
			sub.offer(&d, name, latest)
		}
	}
	for _, name := range d.Absent {
		s.unknown.Inc()
		s.logger(sub.peer).Info("unknown filter requested", "node", sub.Node, "uid", sub.peer.UID, "resource", name)
	}
	w.scheduleStateUpdate()
	return d
}

// offer adds the filter that the client should have now to d.
func (sub *subscription) offer(d *xds.Diff, name string, latest *policies) {
	e := sub.Names[name]
	r, set, err := sub.resolve(name, latest)
	if err != nil {
		sub.server.logger(sub.peer).Error(
			"cannot compile policies; proxies keep their current filter, or deny all traffic if they have none",
			"resource", name, "reason", err.Error())
		if e.Sent != nil && e.Sent.Packed != nil {
			sub.send(d, e, e.Sent)
			return
		}
	}
	if r == nil {
		return
	}
	sub.send(d, e, r)
	// An intermediate form belongs to no policy set.
	if set == nil {
		return
	}
	e.number = set.number
	if e.has(r.Version) {
		e.taken = set.number
	}
}
