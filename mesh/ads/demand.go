package ads

import (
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
	catalog    *catalog
	keepUnused time.Duration       // see Config.KeepUnused
	clusters   *subscription       // which clusters the proxy has, and which it has rejected
	topics     *topicSubscriptions // has a subscription for each target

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
	// catalogChanged is closed when the catalog changes after the last refresh.
	catalogChanged <-chan struct{}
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

// hasRoomFor reports whether the stream can take a new address now.
func (d *demand) hasRoomFor(a netip.AddrPort) bool {
	farOverLimit := d.unknown > 2*maxUnknownTargets || d.bytes > d.maxBytes()*5/4
	if farOverLimit || len(d.unbuilt) >= maxUnbuiltTargets {
		return false
	}
	return d.pending < maxPendingTargets || !d.catalog.find("", a).pending
}

// restoreTargets adds a target for each on-demand cluster that the proxy already had when it connected.
func (d *demand) restoreTargets(versions map[string]string) {
	for name, version := range versions {
		if a, inner, ok := parseClusterName(name); ok && len(d.targets) < d.maxBytes()/targetBytes {
			d.touch(a, inner)
			d.restored = append(d.restored, a.Addr())
			d.clusters.held[name] = version
		}
	}
}

// restoredAreDecided reports whether the catalog decides each address for which the proxy had a cluster when it
// connected. The first response must wait for that, because it removes every cluster that it does not confirm. The
// caller holds the catalog's lock.
func (d *demand) restoredAreDecided() bool {
	decided := func(ip netip.Addr) bool { return d.catalog.coverage.decides(d.topics.namespace, ip) }
	d.restored = slices.DeleteFunc(d.restored, decided)
	if len(d.restored) > 0 {
		return false
	}
	d.restored = nil
	return true
}

// refresh drops unused targets, and builds the resources of new and outdated ones. It calls differ with the old and
// the new resources of each target that has changed.
func (d *demand) refresh(in *proxyInputs, config *proxyConfig, style *style, differ func(old, next *resources)) {
	defer d.refreshed.Notify()
	d.drop(differ)
	// A target without a subscription was dropped while it waited for a server.
	due := slices.DeleteFunc(d.unbuilt, func(t *dialTarget) bool { return !t.subscribed })
	d.unbuilt = nil
	// If the proxy's own inputs or the catalog have changed, any target may be outdated.
	stale := config.stale || d.catalogChanged == nil
	select {
	case <-d.catalogChanged:
		stale = true
	default:
	}
	if stale {
		d.catalogChanged = d.catalog.changed()
		due = slices.Collect(maps.Values(d.targets))
		if public := d.catalog.publicRanges(in.client.Namespace); !slices.Equal(public, config.publicRanges) {
			config.publicRanges = public
			config.stale = true
		}
	}
	sourceOf := func(a netip.AddrPort) source { return newSource(d.catalog, in, &config.outside, style, a) }
	rebuild := func(t *dialTarget, from source, rejection string) {
		old := t.current()
		d.count(t, -1)
		if t.from.vacates(from.match) {
			t.vacated = time.Now()
		}
		t.from = from
		t.rejection = rejection
		t.pin.client = in.name
		t.build(in.client)
		d.count(t, 1)
		differ(old, t.resources)
	}
	// When Envoy rejects a cluster, it keeps the previous version. That is right only if the previous version leads to
	// the same destination. If there is none, connections would wait until they time out. If it leads elsewhere, or
	// passes traffic through, it must not be used. In both cases the proxy gets a cluster that refuses connections.
	for name, message := range d.clusters.rejected {
		a, _, _ := parseClusterName(name)
		t := d.targets[keyOf(a.String())]
		// Skip a target that is gone, already refuses connections, or is about to be built anyway.
		if t == nil || t.rejection != "" || t.from.style == nil {
			continue
		}
		leadsElsewhere := slices.ContainsFunc(t.resources.clusters, func(r *resource) bool {
			return r.Name == name && !sameDestination(r.Version, d.clusters.held[name])
		})
		if leadsElsewhere && sourceOf(a) == t.from {
			rebuild(t, t.from, message)
		}
	}
	for _, t := range due {
		// Until a server has answered, connections wait, or use the clusters that the proxy already has.
		from := sourceOf(t.address)
		d.setPending(t, from.pending)
		if !from.pending && from != t.from {
			rebuild(t, from, "")
		}
	}
}

// newSource returns the current inputs for the resources of an address.
func newSource(c *catalog, in *proxyInputs, outside *outsidePorts, style *style, a netip.AddrPort) source {
	from := source{match: c.find(in.client.Namespace, a), style: style, cluster: in.client.Cluster}
	switch {
	case from.known():
		from.closable = in.settings.Egress
	case from.blocked:
		from.unknown = blockedCluster
	default:
		from.unknown = outside.unknownCluster()
		from.outside = outside.ports[a.Port()]
		if from.outside != nil {
			from.unknown = from.outside.others
		}
	}
	return from
}

// drop removes the unused targets, and the least recently used ones if the stream is over a limit. Envoy lets the
// connections and requests of a removed cluster finish.
func (d *demand) drop(differ func(old, next *resources)) {
	overLimit := d.overLimit()
	if !overLimit && !d.sweep {
		return
	}
	d.sweep = false
	// A cluster that Envoy has not acknowledged must stay, because connections may still be waiting for it.
	unanswered := map[string]bool{}
	for _, sent := range d.clusters.unanswered {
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
		if (t.from.style != nil || t.pending) && !awaited && (excess || idle > d.keepUnused) {
			d.count(t, -1)
			d.setPending(t, false)
			d.topics.release(t)
			delete(d.targets, keyOf(t.address.String()))
			differ(t.current(), none)
		}
	}
}
