package ads

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// update returns the responses that are due. It adds clusters, endpoints and listeners in that order, and then removes
// listeners and clusters, so that no resource refers to a missing one. It never waits for an ACK, because Envoy
// withholds the ACK of a cluster while any cluster lacks its endpoints.
func (s *stream) update() (out []*response, changed inputChanges) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.account()
	u, changed := s.read()
	if s.waitsFor != "" {
		return nil, changed // Envoy keeps what it has
	}
	var clusters, endpoints, listeners changes
	// differ collects the changes from the old resources of a destination or dial target to the next ones.
	differ := func(old, next *resources) {
		before := len(clusters.put)
		clusters.add(old.clusters, next.clusters)
		for _, r := range next.endpoints {
			// A cluster that returns to an earlier version warms again without a new subscription.
			same := func(o *resource) bool { return o.Name == r.Name && o.Version == r.Version }
			if len(clusters.put) > before || !slices.ContainsFunc(old.endpoints, same) {
				endpoints.put = append(endpoints.put, r)
			}
		}
	}
	s.follow(u, differ)
	if s.config.stale {
		s.config.outside.derive(&s.inputs)
	}
	if s.demand != nil {
		s.demand.refresh(&s.inputs, &s.config, s.style, differ)
		if s.demand.preload(s.inputs.client.Cluster) {
			notify.Wake(s.wake)
		}
		changed.targets = s.demand.catalogChanged
	}
	if !s.config.accepted && s.accepted() {
		s.config.accepted = true
		s.config.stale = true
	}
	if s.config.stale {
		next := s.config.build(&s.inputs)
		clusters.add(s.configSent.clusters, next.clusters)
		listeners.add(s.configSent.listeners, next.listeners)
		s.configSent = next
		s.config.stale = false
	}
	s.complete(&s.clusters, &clusters, func(r *resources) []*resource { return r.clusters })
	s.complete(&s.listeners, &listeners, func(r *resources) []*resource { return r.listeners })
	slices.SortStableFunc(listeners.put, func(a, b *resource) int { return rank(a) - rank(b) })
	out = s.clusters.send(out, clusters.put)
	out = s.endpoints.send(out, s.endpointNames.wanted(endpoints.put, s.resourcesOf))
	out = s.listeners.send(out, listeners.put)
	out = s.listeners.remove(out, listeners.removed)
	hasContents := len(s.configSent.listeners) > 0 && s.configSent.listeners[0].Resource != nil
	if hasContents && s.clusters.started && s.listeners.started {
		s.configSent = s.configSent.versions() // only first responses need the contents, which take 250 kB
	}
	return s.clusters.remove(out, clusters.removed), changed
}

// rank orders listeners. Envoy starts once those of the first response are warm, so the inbound ones come first. The
// capture listener comes after the internal ones that it hands over to.
func rank(listener *resource) int {
	switch {
	case strings.HasPrefix(listener.Name, "inbound|") || listener.Name == precheckName:
		return 0
	case listener.Name == captureListener:
		return 2
	}
	return 1
}

// workloadState is a workload's current state.
type workloadState struct {
	client   mesh.Client
	policies *policy.Effective
	trust    *Trust
	closures *closures.List
}

// poll returns the workload's state, and sets waitsFor if data is missing.
func (s *stream) poll() (current workloadState, changed inputChanges) {
	current.client, changed.client = s.workload.Client()
	current.policies, changed.policies = s.workload.Policies()
	current.trust, changed.trust = s.workload.Trust()
	current.closures, changed.closures = s.server.cfg.Closures.Current()
	changed.catalog = s.server.catalog.entries.Changed()
	if s.style == nil {
		s.inputs.client = current.client // so that name works before the first update
	}
	switch {
	case current.trust == nil:
		s.waitsFor = "a certificate"
	case current.policies == nil:
		s.waitsFor = "policies"
	case !s.server.catalog.known():
		s.waitsFor = waitsForMesh
	default:
		s.waitsFor = ""
	}
	return current, changed
}

// awaitData returns once the proxy can be configured.
func (s *stream) awaitData(ctx context.Context) error {
	for {
		s.mu.Lock()
		_, changed := s.poll()
		waits := s.waitsFor != ""
		s.mu.Unlock()
		if !waits {
			return nil
		}
		select {
		case <-changed.policies:
		case <-changed.trust:
		case <-changed.catalog:
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

// read gets the workload's state, and returns the changes of the catalog. If data is missing, it sets waitsFor instead.
func (s *stream) read() (u notify.Update[*entry], changed inputChanges) {
	current, changed := s.poll()
	if s.waitsFor != "" {
		return u, changed
	}
	s.topics.follow(s.inputs.proxy, current.client, current.policies)
	if s.demand != nil {
		for _, target := range s.demand.unbuilt {
			s.topics.subscribe(target)
		}
	}
	c := &s.server.catalog
	c.mu.RLock() // so that the changes are those of the state that is checked
	defer c.mu.RUnlock()
	if !s.topics.answeredIn(c.coverage) || (s.demand != nil && !s.demand.restoredAreDecided()) {
		s.waitsFor = waitsForMesh
		changed.catalog = c.changed()
		return u, changed
	}
	in := &s.inputs
	client := current.client
	policies := current.policies
	client.Cluster = in.client.Cluster
	client.Waypoint = in.proxy.waypointName(policies)
	next := &style{trust: *current.trust, explicit: !in.proxy.captured()}
	next.trust.mldsa = in.mldsa
	next.trust.revoked = current.closures.Paths
	next.trust.settled = current.closures.Settled
	next.trust.family = familyOf(in.proxy.IPs...)
	if e, known := c.entries.Get(mesh.SettingsKey); known && e.settings != nil {
		next.trust.onlyTLS13 = e.settings.OnlyTLS13
		next.trust.cipherSuites = e.settings.CipherSuites
	}
	// Any resource may depend on these inputs. Version 0 makes the catalog return all its entries.
	if s.style == nil || !s.style.equal(next) || !reflect.DeepEqual(client, in.client) || !in.sameProviders(policies) {
		s.style = next
		s.version = 0
		in.client = client
		in.trust = next.trust
	}
	if in.policies != policies {
		in.policies = policies
		s.config.stale = true
		s.config.modes.set(&policies.Set().Peer)
	}
	u, changed.catalog = c.entries.Since(s.version)
	// The catalog may learn the cluster's name late, and the view of each destination depends on it.
	if cluster := c.clusterName(); cluster != in.client.Cluster {
		in.client.Cluster = cluster
		if !u.Full {
			u, changed.catalog = c.entries.Since(0)
		}
	}
	s.version = u.Version
	return u, changed
}

// follow applies changes of the catalog, and calls differ for each destination whose resources may have changed.
func (s *stream) follow(u notify.Update[*entry], differ func(old, next *resources)) {
	in := &s.inputs
	previous := s.sent
	if u.Full {
		s.sent = make(map[key]*resources, len(u.Put))
		s.config.stale = true
		clear(in.related)
	}
	// set records the resources that the proxy gets for a destination, and keeps in.related current. It takes the
	// destination out of previous, so that after a full update previous has only the destinations that are gone.
	set := func(name string, d *mesh.Destination, next *resources) {
		k := keyOf(name)
		old := cmp.Or(previous[k], none)
		delete(previous, k)
		if next != none {
			s.sent[k] = next
		}
		if old != next {
			differ(old, next)
		}
		if d != nil && in.relates(d) {
			s.config.stale = s.config.stale || !in.unaffected(in.related[name], d)
			in.related[name] = d
		} else if in.related[name] != nil {
			delete(in.related, name)
			s.config.stale = true
		}
	}
	for name, e := range u.Put {
		switch {
		case e.settings != nil:
			in.settings = *e.settings
			s.config.stale = true
		// Only these need a destination's shared resources. A proxy with capture gets the others by dial target.
		case in.dials(name), in.serves(e.destination), s.demand != nil && e.destination.DialedByName():
			set(name, e.destination, e.resourcesFor(in.client, s.style))
		default:
			set(name, e.destination, none)
		}
	}
	for _, name := range u.Removed {
		set(name, nil, none)
	}
	if u.Full {
		for _, old := range previous {
			differ(old, none)
		}
	}
}

// complete adapts the changes of one resource type to the state of its subscription. Before the proxy's first request
// it discards them. For the first response, it replaces them with the difference between all resources and those that
// the proxy already has. ofType selects the resources of that type.
func (s *stream) complete(sub *subscription, c *changes, ofType func(*resources) []*resource) {
	switch {
	case !sub.requested:
		*c = changes{}
	case sub.started:
		c.keepMoved()
	default:
		all := slices.Clone(ofType(s.configSent))
		for _, r := range s.sent {
			all = append(all, ofType(r)...)
		}
		for _, target := range s.targets() {
			all = append(all, ofType(target.current())...)
		}
		if sub == &s.listeners {
			s.announceDrain(all)
		}
		*c = sub.first(all)
	}
}

// accepted reports whether the proxy has answered its clusters and listeners, and has those that it cannot do without.
func (s *stream) accepted() bool {
	rejected := func(r *resource) bool { return s.listeners.rejected[r.Name] != "" }
	return s.clusters.started && s.listeners.started && len(s.clusters.unanswered)+len(s.listeners.unanswered) == 0 &&
		!slices.ContainsFunc(s.configSent.listeners, rejected)
}

// resourcesOf returns what the proxy gets for a dial target or a destination, or nil.
func (s *stream) resourcesOf(k key) *resources {
	if target := s.targets()[k]; target != nil {
		return target.resources
	}
	return s.sent[k]
}
