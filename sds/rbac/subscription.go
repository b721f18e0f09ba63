package rbac

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/xds"
	"github.com/chancery-project/chancery/sds/socket"
)

// Bounds of what one stream may ask for.
const (
	maxNames   = 200
	maxNameLen = 256
	maxNode    = 100 // bytes of what a consumer calls itself
)

// subscription is one stream: which filters it has asked for, what it was sent and has taken. Its fields are guarded by the workload's lock.
type subscription struct {
	workload *Workload
	process  *process // nil of a single answer
	peer     socket.Peer
	delta    bool

	node    string
	started bool
	names   map[string]*entry
	flights xds.Flights[item]
	sends   uint64 // of all entries
}

// entry is one name of a subscription.
type entry struct {
	sent     *resource // last; nil before
	number   uint64    // of the newest policies of which sent is what the name holds
	nth      uint64    // which of the stream's sends sent was; a version may be sent again
	heard    uint64    // the send that was answered last
	acked    string    // the version that was acknowledged last; empty: it is not known which
	some     bool      // a version was acknowledged
	taken    uint64    // the number of the newest policies of which that is what the name holds; 0 before
	awaited  string    // the version whose answer the process's passage waits for; empty: none
	rejected string    // the client's words on what it was sent last, if it has not taken that
	unknown  bool      // it is none of ours,
	told     bool      // and that was said
}

// item is one resource of a response.
type item struct {
	name, version string
	number, nth   uint64
}

// has says whether the client holds a version: it took it, and nothing that was sent since is without an answer.
func (e *entry) has(version string) bool { return e.acked == version && e.heard == e.nth }

// difference is what a stream should be told.
type difference struct {
	full    []*resource // what its names hold
	changed []*resource // of these, what it does not have
	absent  []string    // names that hold nothing, told for the first time
}

// version stands for all that the names hold.
func (d *difference) version() string {
	h := sha256.New()
	for _, r := range d.full {
		io.WriteString(h, r.version)
	}
	return hex.EncodeToString(h.Sum(nil)[:12])
}

// who says which consumer it is. The lock is held.
func (sub *subscription) who() string {
	return strings.TrimSpace(fmt.Sprintf("%s pid %d uid %d", sub.node, sub.peer.PID, sub.peer.UID))
}

// greet notes what the client calls itself, with its first request. The lock is held.
func (sub *subscription) greet(n *corev3.Node) {
	if sub.node == "" {
		sub.node = clip(n.GetId(), maxNode)
	}
}

// replace takes over the names of a state-of-the-world request and reports whether they differ from before.
func (sub *subscription) replace(n *corev3.Node, names []string) (asked bool, err error) {
	if err := checkNames(names); err != nil {
		return false, err
	}
	sub.workload.mu.Lock()
	defer sub.workload.mu.Unlock()
	sub.greet(n)
	added := false
	asked, sub.started = !sub.started, true
	wanted := make(map[string]bool, len(names))
	for _, name := range names {
		wanted[name] = true
	}
	for name := range sub.names {
		if !wanted[name] {
			sub.drop(name)
			asked = true
		}
	}
	for name := range wanted {
		if sub.names[name] == nil {
			sub.add(name)
			asked, added = true, true
		}
	}
	sub.proceed(added)
	return asked, nil
}

// update takes over a delta request's changes. A first request without names asks for nothing: filters are asked for by name.
func (sub *subscription) update(r *discoveryv3.DeltaDiscoveryRequest) error {
	if err := checkNames(r.GetResourceNamesSubscribe()); err != nil {
		return err
	}
	sub.workload.mu.Lock()
	defer sub.workload.mu.Unlock()
	sub.greet(r.GetNode())
	first := !sub.started
	sub.started = true
	for _, name := range r.GetResourceNamesUnsubscribe() {
		sub.drop(name)
	}
	for _, name := range r.GetResourceNamesSubscribe() {
		sub.add(name) // subscribed to again: sent again, for the client may have forgotten it
	}
	if len(sub.names) > maxNames {
		return status.Errorf(codes.InvalidArgument, "stream subscribes to more than %d names", maxNames)
	}
	for name, version := range r.GetInitialResourceVersions() {
		if e := sub.names[name]; first && e != nil && !e.unknown {
			e.sent, e.acked, e.some = &resource{name: name, version: clip(version, maxNameLen)}, clip(version, maxNameLen), true
		}
	}
	sub.proceed(len(r.GetResourceNamesSubscribe()) > 0)
	return nil
}

// proceed has a passage of the process go on, if that is all that it waited for, and the state be brought up to date. A passage waits for names that
// were added, too: the client may still hold what it was sent before. The lock is held.
func (sub *subscription) proceed(added bool) {
	if sub.process != nil {
		if added && sub.process.passage != nil {
			sub.workload.await(sub.process)
		}
		sub.workload.follow(sub.process)
		sub.workload.look()
	}
}

// add begins a name anew. The lock is held.
func (sub *subscription) add(name string) {
	_, _, ours := parse(name)
	e := &entry{unknown: !ours}
	if old := sub.names[name]; old != nil {
		e.acked, e.some, e.taken, e.nth, e.heard = old.acked, old.some, old.taken, old.nth, old.heard
		sub.drop(name)
	}
	sub.names[name] = e
}

func checkNames(names []string) error {
	if n := len(names); n > maxNames {
		return status.Errorf(codes.InvalidArgument, "request has %d names; at most %d are allowed", n, maxNames)
	}
	for _, n := range names {
		if len(n) > maxNameLen {
			return status.Errorf(codes.InvalidArgument, "name %.80q... is %d bytes long; at most %d are allowed", n, len(n), maxNameLen)
		}
	}
	return nil
}

// compare returns what a stream lacks of what there is now. What it returns counts as sent.
func (s *Server) compare(sub *subscription, now *policies) (d difference) {
	w := sub.workload
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(sub.names)) {
		e := sub.names[name]
		if e.unknown {
			if !e.told {
				e.told = true
				d.absent = append(d.absent, name)
				s.unknown.Inc()
				s.cfg.Logger.Info("unknown filter requested", "node", sub.node, "uid", sub.peer.UID, "resource", name)
			}
			continue
		}
		if now == nil {
			continue
		}
		r, of, err := sub.holds(name, now)
		if err != nil {
			s.cfg.Logger.Error(
				"cannot compile policies; proxies keep their current filter, or deny all traffic if they have none",
				"resource", name, "reason", err.Error())
			if e.sent != nil && e.sent.packed != nil {
				d.full = append(d.full, e.sent)
				continue
			}
		}
		if r == nil {
			continue
		}
		d.full = append(d.full, r)
		if e.sent == nil || e.sent.version != r.version {
			d.changed = append(d.changed, r)
			e.rejected = ""
			sub.sends++
			e.nth = sub.sends
		}
		e.sent = r
		if of == nil {
			continue
		}
		if e.number = of.number; e.has(r.version) {
			e.taken = of.number
		}
	}
	w.look()
	return d
}

// resourceOf returns what a name of ours holds. With an error it is what denies everything.
func (p *policies) resourceOf(name string) (*resource, error) {
	filter, port, _ := parse(name)
	r, err := p.get(filter, port)
	if err == nil {
		return r, nil
	}
	r, _ = deny(filter, port)
	return r, err
}

// launch gives a response its nonce and remembers what is in it.
func (sub *subscription) launch(sent []*resource) (nonce string) {
	sub.workload.mu.Lock()
	defer sub.workload.mu.Unlock()
	items := make([]item, 0, len(sent))
	for _, r := range sent {
		e := sub.names[r.name] // only the stream's own turn takes names away
		items = append(items, item{r.name, r.version, e.number, e.nth})
	}
	return sub.flights.Launch(items)
}

// settle takes the answer to the response with this nonce: an ACK, or a NACK with the client's words. It returns what was in the response (nil if
// that has been answered before), and false if the answer is stale.
func (sub *subscription) settle(nonce, words string) ([]item, bool) {
	w := sub.workload
	w.mu.Lock()
	defer w.mu.Unlock()
	items, ok := sub.flights.Land(nonce, !sub.delta)
	for _, it := range items {
		e := sub.names[it.name]
		if e == nil || e.sent == nil {
			continue
		}
		latest, had := e.nth == it.nth, e.has(it.version)
		if latest {
			e.heard = it.nth
			sub.answered(e, it.version)
		}
		switch {
		case words == "":
			if e.acked, e.some, e.taken = it.version, true, it.number; latest {
				e.taken, e.rejected = e.number, ""
			}
		case !latest || had: // of a response with several, it has what it had
		default:
			if e.rejected = words; e.acked == it.version {
				e.acked = "" // it may have taken another in between, and have said so too late
			}
		}
	}
	sub.proceed(false)
	return items, ok
}

// clip bounds a text from a client and drops what is not UTF-8.
func clip(s string, n int) string {
	return strings.ToValidUTF8(s[:min(len(s), n)], "")
}
