package ads

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/notify"
)

// Limits on the loads of one proxy. Beyond them, the least recently used are dropped.
const (
	maxUnknownLoads = 256 // addresses that are not in the mesh
	// The ADS streams of one pod share maxLoadBytes. The socket allows it so few that each can have minLoadBytes.
	maxLoadBytes, minLoadBytes = 8 << 20, 512 << 10
	// maxFreshLoads is the number of addresses that are taken in before they are answered.
	maxFreshLoads = 64
	// maxPendingLoads is the number of addresses that may wait for a server.
	maxPendingLoads = 256
)

// demand holds the addresses that an on-demand proxy has dialed. The stream's mutex guards it.
type demand struct {
	loads map[key]*load // by the key of the address's text
	fresh []*load       // those that must be built
	// restored are the addresses that the proxy had when it connected, until the catalog knows them.
	restored []netip.Addr
	// preloaded are the addresses that are never dropped; see preload.
	preloaded []netip.AddrPort
	// pending counts the loads that wait for a server.
	pending int
	// The totals of the loads that are built.
	unknown, bytes int
	// sweep is set when it is time to look for unused loads.
	sweep bool
	// catalog is closed once the catalog has changed after the last refresh.
	catalog <-chan struct{}
	room    notify.Signal
	// streams counts the on-demand streams of the same caller.
	streams *atomic.Int32
}

func (d *demand) maxBytes() int { return max(maxLoadBytes/int(max(d.streams.Load(), 1)), minLoadBytes) }

func (d *demand) crowded() bool { return d.unknown > maxUnknownLoads || d.bytes > d.maxBytes() }

// touch marks an address as used, and reports whether it has to be built.
func (d *demand) touch(a netip.AddrPort, inner bool) bool {
	k := keyOf(a.String())
	l := d.loads[k]
	build := l == nil || inner && !l.inner
	if l == nil {
		l = &load{address: a}
		d.loads[k] = l
	}
	if l.used, l.inner = time.Now(), l.inner || inner; build {
		l.from.style, d.fresh = nil, append(d.fresh, l)
	}
	return build
}

func (d *demand) setPending(l *load, pending bool) {
	if pending && !l.pending {
		d.pending++
	} else if !pending && l.pending {
		d.pending--
	}
	l.pending = pending
}

func (d *demand) count(l *load, n int) {
	if l.resources != nil {
		if d.bytes += n * l.bytes; !l.from.known() {
			d.unknown += n
		}
	}
}

// startOnDemand prepares the stream for a proxy that gets its destinations on demand.
func (s *stream) startOnDemand(node *corev3.Node, streams *atomic.Int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.demand, s.clusters.held = &demand{loads: map[key]*load{}, streams: streams}, map[string]string{}
	version := node.GetUserAgentBuildVersion().GetVersion()
	s.own.asksOnce = version.GetMajorNumber() > 1 || version.GetMinorNumber() > 36
	s.own.useEvery = min(longestUseInterval, s.server.cfg.KeepUnused/4)
}

// loads returns the proxy's loads, if it has any.
func (s *stream) loads() map[key]*load {
	if s.demand == nil {
		return nil
	}
	return s.demand.loads
}

// want makes sure that the proxy gets the clusters of an address. While the proxy is behind with earlier ones, it
// blocks until ctx is canceled.
func (s *stream) want(ctx context.Context, a netip.AddrPort, inner bool) error {
	for d := s.demand; ; {
		s.mu.Lock()
		room := d.room.Next()
		full := d.loads[keyOf(a.String())] == nil &&
			(len(d.fresh) >= maxFreshLoads || d.unknown > 2*maxUnknownLoads || d.bytes > d.maxBytes()*5/4 ||
				d.pending >= maxPendingLoads && s.server.catalog.find("", a).pending)
		if !full && d.touch(a, inner) {
			s.wakeUp()
		}
		s.mu.Unlock()
		if !full {
			return nil
		}
		select {
		case <-room:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.ctx.Done():
			return s.ctx.Err()
		}
	}
}

// restoreLoads takes in the clusters that a proxy had when it connected.
func (s *stream) restoreLoads(versions map[string]string) {
	for name, version := range versions {
		if a, inner, ok := parseClusterName(name); ok && len(s.demand.loads) < s.demand.maxBytes()/loadBytes {
			s.demand.touch(a, inner)
			s.demand.restored = append(s.demand.restored, a.Addr())
			s.clusters.held[name] = version
		}
	}
}

// refresh drops and builds loads, and calls differ for each one that has changed.
func (s *stream) refresh(differ func(old, next *resources)) {
	d, o := s.demand, &s.own
	defer d.room.Notify()
	s.drop(differ)
	due := slices.DeleteFunc(d.fresh, func(l *load) bool { return !l.held }) // a pending one may have been dropped
	d.fresh = nil
	stale := s.ownStale || d.catalog == nil
	select {
	case <-d.catalog:
		stale = true
	default:
	}
	if stale {
		d.catalog, due = s.server.catalog.changed(), slices.Collect(maps.Values(d.loads))
		if public := s.server.catalog.publicRanges(o.client.Namespace); !slices.Equal(public, o.publicRanges) {
			o.publicRanges, s.ownStale = public, true
		}
	}
	rebuild := func(l *load, from source, rejection string) {
		old := l.current()
		d.count(l, -1)
		l.from, l.rejection, l.pin.client = from, rejection, o.name
		l.build(o.client)
		d.count(l, 1)
		differ(old, l.resources)
	}
	// Envoy keeps the previous version of a cluster that it rejects. Without one, connections would wait in vain, and
	// one for another destination, or for passing through, must not be used.
	for name, message := range s.clusters.rejected {
		a, _, _ := parseClusterName(name)
		l := d.loads[keyOf(a.String())]
		if l == nil || l.rejection != "" || l.from.style == nil {
			continue
		}
		if slices.ContainsFunc(l.resources.clusters, func(r *resource) bool {
			return r.Name == name && !sameDestination(r.Version, s.clusters.held[name])
		}) && s.sourceOf(a, o.namedPorts()) == l.from {
			rebuild(l, l.from, message)
		}
	}
	if len(due) == 0 {
		return
	}
	named := o.namedPorts()
	for _, l := range due {
		// Without an answer, connections wait, or use the clusters that the proxy has.
		from := s.sourceOf(l.address, named)
		if d.setPending(l, from.pending); !from.pending && from != l.from {
			rebuild(l, from, "")
		}
	}
}

func (s *stream) sourceOf(a netip.AddrPort, named map[uint16][]*mesh.Destination) source {
	o := &s.own
	from := source{match: s.server.catalog.find(o.client.Namespace, a), style: s.style, cluster: o.client.Cluster}
	switch {
	case from.known():
	case from.blocked:
		from.unknown = blockedCluster
	default:
		from.unknown, from.byName = o.unknownCluster(), named[a.Port()] != nil
	}
	return from
}

// drop removes the loads that are unused, and the least recently used ones beyond the limits. Envoy lets the
// connections and requests of a removed cluster finish.
func (s *stream) drop(differ func(old, next *resources)) {
	d := s.demand
	crowded := d.crowded()
	if !crowded && !d.sweep {
		return
	}
	d.sweep = false
	// Until Envoy has answered, it may not have given a cluster to the connections that wait for it.
	unanswered := map[string]bool{}
	for _, sent := range s.clusters.unanswered {
		for _, r := range sent.Resources {
			unanswered[r.Name] = true
		}
	}
	for _, l := range slices.SortedFunc(maps.Values(d.loads), func(a, b *load) int { return a.used.Compare(b.used) }) {
		if slices.Contains(d.preloaded, l.address) {
			continue
		}
		idle := time.Since(l.used)
		awaited := idle < lookupTimeout &&
			slices.ContainsFunc(l.current().clusters, func(r *resource) bool { return unanswered[r.Name] })
		// Going somewhat below a limit spares the next addresses this work.
		excess := crowded && (d.bytes > d.maxBytes()*7/8 || !l.from.known() && d.unknown > maxUnknownLoads*7/8)
		if l.pending && l.resources == nil {
			excess = d.pending > maxPendingLoads/2 && idle > lookupTimeout
		}
		if (l.from.style != nil || l.pending) && !awaited && (excess || idle > s.server.cfg.KeepUnused) {
			d.count(l, -1)
			d.setPending(l, false)
			s.release(l)
			delete(d.loads, keyOf(l.address.String()))
			differ(l.current(), none)
		}
	}
}
