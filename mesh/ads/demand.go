package ads

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
)

// An on-demand proxy gets clusters only for the addresses that its application dials. Each such address and port is a
// dialTarget. This file adds the targets of a stream, keeps their resources current, and drops the unused ones.

// Limits on the dial targets of one proxy.
const (
	// maxUnknownTargets limits the addresses that are not in the mesh. Beyond it, the least recently used are dropped.
	maxUnknownTargets = 256
	// The targets of all ADS streams of one pod share maxTargetBytes. Beyond a stream's share, the least recently used
	// are dropped. The socket allows a pod so few streams that each can have minTargetBytes.
	maxTargetBytes, minTargetBytes = 8 << 20, 512 << 10
	// maxUnbuiltTargets limits the new addresses that wait for the stream's next update.
	maxUnbuiltTargets = 64
	// maxPendingTargets limits the addresses that wait for an answer from a server.
	maxPendingTargets = 256
)

// demand holds the addresses that an on-demand proxy has dialed. The stream's mutex guards it.
type demand struct {
	targets map[key]*dialTarget // by the key of the address's text
	unbuilt []*dialTarget       // targets whose resources the next update must build
	// restored are the addresses for which the proxy already had clusters when it connected. They stay here until the
	// catalog can decide where they lead.
	restored []netip.Addr
	// preloaded are the addresses that are never dropped; see preload.
	preloaded []netip.AddrPort
	// pending counts the targets that wait for an answer from a server.
	pending int
	// Of the targets that have resources, unknown counts those outside the mesh, and bytes is the memory of all.
	unknown, bytes int
	// sweep is set when it is time to look for unused targets.
	sweep bool
	// catalog is closed when the catalog changes after the last refresh.
	catalog <-chan struct{}
	// refreshed is notified after each refresh, which may have made room for a blocked call of request.
	refreshed notify.Signal
	// streams counts the on-demand streams of the same caller.
	streams *atomic.Int32
}

// maxBytes returns this stream's share of maxTargetBytes.
func (d *demand) maxBytes() int {
	return max(maxTargetBytes/int(max(d.streams.Load(), 1)), minTargetBytes)
}

func (d *demand) overLimit() bool { return d.unknown > maxUnknownTargets || d.bytes > d.maxBytes() }

// touch marks an address as used, and adds its target if there is none. It reports whether the resources of the target
// must be built. inner says that an internal listener needs a cluster for the address too.
func (d *demand) touch(a netip.AddrPort, inner bool) bool {
	k := keyOf(a.String())
	t := d.targets[k]
	build := t == nil || (inner && !t.inner)
	if t == nil {
		t = &dialTarget{address: a}
		d.targets[k] = t
	}
	t.used = time.Now()
	t.inner = t.inner || inner
	if build {
		t.from.style = nil // so that the source differs from any current one, and refresh rebuilds the target
		d.unbuilt = append(d.unbuilt, t)
	}
	return build
}

// setPending sets whether a target waits for a server, and keeps the total in step.
func (d *demand) setPending(t *dialTarget, pending bool) {
	if pending && !t.pending {
		d.pending++
	} else if !pending && t.pending {
		d.pending--
	}
	t.pending = pending
}

// count adds a target to the totals if n is 1, and subtracts it if n is -1.
func (d *demand) count(t *dialTarget, n int) {
	if t.resources != nil {
		d.bytes += n * t.bytes
		if !t.from.known() {
			d.unknown += n
		}
	}
}

// startOnDemand prepares the stream for a proxy that gets its destinations on demand.
func (s *stream) startOnDemand(streams *atomic.Int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.demand = &demand{targets: map[key]*dialTarget{}, streams: streams}
	s.clusters.held = map[string]string{}
	// The interval is shorter than lookupTimeout. So if the CDS request and the first report of a connection are lost,
	// its cluster still arrives in time.
	s.own.usageInterval = min(reportEvery, s.server.cfg.KeepUnused/4)
}

// targets returns the proxy's dial targets, or nil if the proxy is not on demand.
func (s *stream) targets() map[key]*dialTarget {
	if s.demand == nil {
		return nil
	}
	return s.demand.targets
}

// request makes sure that the proxy gets the clusters of an address. If the address is new and the stream is at one of
// its limits, request blocks until there is room, ctx is canceled or the stream closes.
func (s *stream) request(ctx context.Context, a netip.AddrPort, inner bool) error {
	for d := s.demand; d != nil; {
		s.mu.Lock()
		refreshed := d.refreshed.Next()
		full := d.targets[keyOf(a.String())] == nil && !s.hasRoomFor(a)
		if !full && d.touch(a, inner) {
			notify.Wake(s.wake)
		}
		s.mu.Unlock()
		if !full {
			return nil
		}
		select {
		case <-refreshed:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.ctx.Done():
			return s.ctx.Err()
		}
	}
	return nil
}

// hasRoomFor reports whether the stream can take a new address now.
func (s *stream) hasRoomFor(a netip.AddrPort) bool {
	d := s.demand
	farOverLimit := d.unknown > 2*maxUnknownTargets || d.bytes > d.maxBytes()*5/4
	if farOverLimit || len(d.unbuilt) >= maxUnbuiltTargets {
		return false
	}
	return d.pending < maxPendingTargets || !s.server.catalog.find("", a).pending
}

// restoreTargets adds a target for each on-demand cluster that the proxy already had when it connected.
func (s *stream) restoreTargets(versions map[string]string) {
	for name, version := range versions {
		if a, inner, ok := parseClusterName(name); ok && len(s.demand.targets) < s.demand.maxBytes()/targetBytes {
			s.demand.touch(a, inner)
			s.demand.restored = append(s.demand.restored, a.Addr())
			s.clusters.held[name] = version
		}
	}
}

// refresh drops unused targets, and builds the resources of new and outdated ones. It calls differ with the old and
// the new resources of each target that has changed.
func (s *stream) refresh(differ func(old, next *resources)) {
	d := s.demand
	o := &s.own
	defer d.refreshed.Notify()
	s.drop(differ)
	// A target without a subscription was dropped while it waited for a server.
	due := slices.DeleteFunc(d.unbuilt, func(t *dialTarget) bool { return !t.subscribed })
	d.unbuilt = nil
	// If the proxy's own inputs or the catalog have changed, any target may be outdated.
	stale := s.ownStale || d.catalog == nil
	select {
	case <-d.catalog:
		stale = true
	default:
	}
	if stale {
		d.catalog = s.server.catalog.changed()
		due = slices.Collect(maps.Values(d.targets))
		if public := s.server.catalog.publicRanges(o.client.Namespace); !slices.Equal(public, o.publicRanges) {
			o.publicRanges = public
			s.ownStale = true
		}
	}
	rebuild := func(t *dialTarget, from source, rejection string) {
		old := t.current()
		d.count(t, -1)
		t.from = from
		t.rejection = rejection
		t.pin.client = o.name
		t.build(o.client)
		d.count(t, 1)
		differ(old, t.resources)
	}
	// When Envoy rejects a cluster, it keeps the previous version. That is right only if the previous version leads to
	// the same destination. If there is none, connections would wait until they time out. If it leads elsewhere, or
	// passes traffic through, it must not be used. In both cases the proxy gets a cluster that refuses connections.
	for name, message := range s.clusters.rejected {
		a, _, _ := parseClusterName(name)
		t := d.targets[keyOf(a.String())]
		// Skip a target that is gone, already refuses connections, or is about to be built anyway.
		if t == nil || t.rejection != "" || t.from.style == nil {
			continue
		}
		leadsElsewhere := slices.ContainsFunc(t.resources.clusters, func(r *resource) bool {
			return r.Name == name && !sameDestination(r.Version, s.clusters.held[name])
		})
		if leadsElsewhere && s.sourceOf(a) == t.from {
			rebuild(t, t.from, message)
		}
	}
	for _, t := range due {
		// Until a server has answered, connections wait, or use the clusters that the proxy already has.
		from := s.sourceOf(t.address)
		d.setPending(t, from.pending)
		if !from.pending && from != t.from {
			rebuild(t, from, "")
		}
	}
}

// sourceOf returns the current inputs for the resources of an address.
func (s *stream) sourceOf(a netip.AddrPort) source {
	o := &s.own
	from := source{match: s.server.catalog.find(o.client.Namespace, a), style: s.style, cluster: o.client.Cluster}
	switch {
	case from.known():
		from.closable = o.settings.Egress
	case from.blocked:
		from.unknown = blockedCluster
	default:
		from.unknown = o.unknownCluster()
		from.outside = o.ports[a.Port()]
		if from.outside != nil {
			from.unknown = from.outside.others
		}
	}
	return from
}

// drop removes the unused targets, and the least recently used ones if the stream is over a limit. Envoy lets the
// connections and requests of a removed cluster finish.
func (s *stream) drop(differ func(old, next *resources)) {
	d := s.demand
	overLimit := d.overLimit()
	if !overLimit && !d.sweep {
		return
	}
	d.sweep = false
	// A cluster that Envoy has not acknowledged must stay, because connections may still be waiting for it.
	unanswered := map[string]bool{}
	for _, sent := range s.clusters.unanswered {
		for _, r := range sent.Resources {
			unanswered[r.Name] = true
		}
	}
	byLastUse := func(a, b *dialTarget) int { return a.used.Compare(b.used) }
	for _, t := range slices.SortedFunc(maps.Values(d.targets), byLastUse) {
		if slices.Contains(d.preloaded, t.address) {
			continue
		}
		idle := time.Since(t.used)
		awaited := idle < lookupTimeout &&
			slices.ContainsFunc(t.current().clusters, func(r *resource) bool { return unanswered[r.Name] })
		// Dropping to 7/8 of a limit avoids another sort for each new address.
		excess := overLimit && (d.bytes > d.maxBytes()*7/8 || (!t.from.known() && d.unknown > maxUnknownTargets*7/8))
		// Such a target counts only against maxPendingTargets. After lookupTimeout, no connection waits for it.
		if t.pending && t.resources == nil {
			excess = d.pending > maxPendingTargets/2 && idle > lookupTimeout
		}
		// A target with neither a source nor a pending lookup still waits to be built.
		if (t.from.style != nil || t.pending) && !awaited && (excess || idle > s.server.cfg.KeepUnused) {
			d.count(t, -1)
			d.setPending(t, false)
			s.release(t)
			delete(d.targets, keyOf(t.address.String()))
			differ(t.current(), none)
		}
	}
}
