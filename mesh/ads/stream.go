package ads

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"io"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// A stream serves one proxy over incremental ADS. It combines three sets of resources: the proxy's own (own.go), those
// of whole destinations, which proxies share (catalog.go), and those of the addresses that the proxy has dialed
// (demand.go). handle records the proxy's requests, and update computes the responses that are due.

const (
	maxEndpointSubscriptions = 200_000
	maxRejections            = 5

	waitsForMesh = "the mesh's services"
)

var errTooManyNames = status.Errorf(codes.ResourceExhausted, "more than %d EDS names", maxEndpointSubscriptions)

type deltaConn = discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer

// key is the hash of a name. A stream has two entries for each destination, and must not keep their names.
type key uint64

var (
	seed = maphash.MakeSeed()
	none = new(resources) // stands for no resources, instead of nil
)

func keyOf(name string) key { return key(maphash.String(seed, name)) }

// edsName holds the hashes of an endpoint set's name and of its destination's. A proxy that stops reading must not make
// the stream keep long names.
type edsName struct{ destination, name key }

func edsNameOf(name string) edsName { return edsName{keyOf(destinationOf(name)), keyOf(name)} }

// stream is the state of one proxy's connection.
type stream struct {
	server   *Server
	workload *Workload
	ctx      context.Context
	logger   *slog.Logger // for records that the proxy can cause at will
	wake     chan struct{}
	updated  notify.Signal // after the responses of each update

	mu                             sync.Mutex // guards the rest
	clusters, endpoints, listeners subscription
	subscribed                     []key     // EDS names, sorted
	asked                          []edsName // those that were subscribed to since the last update
	waitsFor                       string    // names the data without which nothing is sent, or is empty
	closesAt                       time.Time // see announceDrain
	unguarded                      string    // see guard

	own      own
	ownStale bool               // the proxy's own resources must be built again
	ownSent  *resources         // the proxy's own resources, as last built
	style    *style             // nil until the proxy is first configured
	version  uint64             // the catalog's version that the stream has applied
	sent     map[key]*resources // the shared resources that the proxy gets, by destination
	topics   ownTopics
	demand   *demand // nil without capture
}

// inputs are the channels that are closed when a stream's inputs change.
type inputs struct{ client, policies, trust, closures, catalog, targets <-chan struct{} }

func newStream(ctx context.Context, s *Server, w *Workload) *stream {
	return &stream{
		server: s, workload: w, ctx: ctx, logger: s.logger(ctx), wake: make(chan struct{}, 1),
		clusters:  subscription{url: ClusterType, kind: "cluster"},
		endpoints: subscription{url: EndpointType, kind: "endpoint", started: true},
		listeners: subscription{url: ListenerType, kind: "listener"},
		own:       own{name: w.Name, related: map[string]*mesh.Destination{}, listening: map[uint16]bool{}},
		ownSent:   none, sent: map[key]*resources{},
	}
}

// serve runs until the stream closes. Requests are read separately, so that a proxy that writes before it reads cannot
// block responses. It calls started whenever the proxy has been sent its listeners.
func (s *stream) serve(conn deltaConn, first *discoveryv3.DeltaDiscoveryRequest, started func()) error {
	err := s.handle(first)
	failed := make(chan error, 1)
	go func() {
		for err == nil {
			var r *discoveryv3.DeltaDiscoveryRequest
			if r, err = conn.Recv(); err == nil {
				err = s.handle(r)
			}
		}
		failed <- err
	}()
	var sweep <-chan time.Time
	if s.demand != nil {
		sweep = time.Tick(s.own.usageInterval)
	}
	for {
		responses, changed := s.update()
		for _, r := range responses {
			if err := conn.Send(r); err != nil {
				return err
			}
			s.server.pushes.WithLabelValues(s.subscription(r.TypeUrl).kind).Inc()
		}
		s.updated.Notify()
		// Only this goroutine writes these. A client that does not begin with clusters is not a starting Envoy.
		if s.listeners.started || (!s.clusters.started && s.waitsFor == "") {
			started()
		}
		select {
		case <-s.wake:
		case <-changed.client:
		case <-changed.policies:
		case <-changed.trust:
		case <-changed.closures:
		case <-changed.catalog:
		case <-changed.targets:
		case <-sweep:
			s.mu.Lock()
			s.demand.sweep = true
			s.mu.Unlock()
		case <-s.own.modes.expired:
			s.mu.Lock()
			s.own.modes.earlier = nil
			s.ownStale = true
			s.mu.Unlock()
		case err := <-failed:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
}

func (s *stream) subscription(url string) *subscription {
	switch url {
	case ClusterType:
		return &s.clusters
	case EndpointType:
		return &s.endpoints
	case ListenerType:
		return &s.listeners
	}
	return nil
}

// handle applies a request. Clusters and listeners are always subscribed to as a whole.
func (s *stream) handle(r *discoveryv3.DeltaDiscoveryRequest) error {
	sub := s.subscription(r.GetTypeUrl())
	if sub == nil {
		return status.Errorf(codes.InvalidArgument, "type %.200q is not served over ADS", r.GetTypeUrl())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.account()
	// due says whether the request calls for an update. Once the proxy is ready, most ACKs do not.
	due := !sub.requested || !s.own.ready
	if !sub.requested && sub != &s.endpoints { // endpoints are sent again: a warming cluster may wait for them
		s.restore(sub, r.GetInitialResourceVersions())
	}
	sub.requested = true
	if nack := sub.answer(r); nack != "" {
		s.server.nacks.WithLabelValues(sub.kind).Inc()
		s.logger.Error("proxy rejected an update, and keeps the previous version",
			"workload", s.name(), "error", nack)
		due = true
	}
	due = due || (s.demand != nil && s.demand.overLimit())
	if sub == &s.endpoints {
		if err := s.subscribeEndpoints(r); err != nil {
			return err
		}
		due = due || len(r.GetResourceNamesSubscribe()) > 0
	}
	if due {
		notify.Wake(s.wake)
	}
	return nil
}

// restore recovers the stream's state from the clusters or listeners that the proxy had when it connected.
func (s *stream) restore(sub *subscription, versions map[string]string) {
	sub.restore(versions)
	if sub == &s.clusters && s.demand != nil {
		s.restoreTargets(versions)
	}
	if sub == &s.listeners {
		s.restoreListeners(versions)
	}
	s.restoreAnswered(versions)
	if _, had := versions[precheckName]; had {
		s.own.precheck.used = true
		s.ownStale = true
	}
	if _, had := versions[readyListener]; had {
		s.own.ready = true
		s.ownStale = true
	}
}

// subscribeEndpoints applies the EDS names that a request removes and adds.
func (s *stream) subscribeEndpoints(r *discoveryv3.DeltaDiscoveryRequest) error {
	if names := r.GetResourceNamesUnsubscribe(); len(names) > 0 {
		gone := map[key]bool{}
		for _, name := range names {
			if _, found := slices.BinarySearch(s.subscribed, keyOf(name)); found {
				gone[keyOf(name)] = true
			}
			delete(s.endpoints.rejected, name)
		}
		s.subscribed = slices.DeleteFunc(s.subscribed, func(k key) bool { return gone[k] })
	}
	if names := r.GetResourceNamesSubscribe(); len(names) > maxEndpointSubscriptions {
		return errTooManyNames
	} else if len(names) > 0 {
		for _, name := range names {
			s.subscribed = append(s.subscribed, keyOf(name))
			s.asked = append(s.asked, edsNameOf(name))
		}
		s.subscribed = collect.Distinct(s.subscribed)
	}
	if max(len(s.subscribed), len(s.asked)) > maxEndpointSubscriptions {
		return errTooManyNames
	}
	return nil
}

// account charges the memory that the proxy's requests make the stream keep to the connection's budget.
func (s *stream) account() {
	limits.Keep(s.ctx, 8*len(s.subscribed)+16*len(s.asked)+s.clusters.kept+s.listeners.kept)
}

// update returns the responses that are due. It adds clusters, endpoints and listeners in that order, and then removes
// listeners and clusters, so that no resource refers to a missing one. It never waits for an ACK, because Envoy
// withholds the ACK of a cluster while any cluster lacks its endpoints.
func (s *stream) update() (out []*response, changed inputs) {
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
	if s.ownStale {
		s.own.sortOutside()
	}
	if s.demand != nil {
		s.refresh(differ)
		s.preload()
		changed.targets = s.demand.catalog
	}
	if !s.own.ready && s.accepted() {
		s.own.ready = true
		s.ownStale = true
	}
	if s.ownStale {
		next := s.own.resources()
		clusters.add(s.ownSent.clusters, next.clusters)
		listeners.add(s.ownSent.listeners, next.listeners)
		s.ownSent = next
		s.ownStale = false
	}
	s.complete(&s.clusters, &clusters, func(r *resources) []*resource { return r.clusters })
	s.complete(&s.listeners, &listeners, func(r *resources) []*resource { return r.listeners })
	slices.SortStableFunc(listeners.put, func(a, b *resource) int { return rank(a) - rank(b) })
	out = s.clusters.send(out, clusters.put)
	out = s.endpoints.send(out, s.wanted(endpoints.put))
	out = s.listeners.send(out, listeners.put)
	out = s.listeners.remove(out, listeners.removed)
	hasContents := len(s.ownSent.listeners) > 0 && s.ownSent.listeners[0].Resource != nil
	if hasContents && s.clusters.started && s.listeners.started {
		s.ownSent = s.ownSent.versions() // only first responses need the contents, which take 250 kB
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

// state is a workload's current state.
type state struct {
	client   mesh.Client
	policies *policy.Effective
	trust    *Trust
	closures *closures.List
}

// poll returns the workload's state, and sets waitsFor if data is missing.
func (s *stream) poll() (current state, changed inputs) {
	current.client, changed.client = s.workload.Client()
	current.policies, changed.policies = s.workload.Policies()
	current.trust, changed.trust = s.workload.Trust()
	current.closures, changed.closures = s.server.cfg.Closures.Current()
	changed.catalog = s.server.catalog.entries.Changed()
	if s.style == nil {
		s.own.client = current.client // so that name works before the first update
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
func (s *stream) read() (u notify.Update[*entry], changed inputs) {
	current, changed := s.poll()
	if s.waitsFor != "" {
		return u, changed
	}
	s.subscribeTopics(current)
	c := &s.server.catalog
	c.mu.RLock() // so that the changes are those of the state that is checked
	defer c.mu.RUnlock()
	if !s.covered() {
		s.waitsFor = waitsForMesh
		changed.catalog = c.changed()
		return u, changed
	}
	o := &s.own
	client := current.client
	policies := current.policies
	client.Cluster = o.client.Cluster
	client.Waypoint = o.proxy.waypointName(policies)
	next := &style{trust: *current.trust, explicit: !o.proxy.captured()}
	next.trust.mldsa = o.mldsa
	next.trust.revoked = current.closures.Paths
	next.trust.settled = current.closures.Settled
	next.trust.family = familyOf(o.proxy.IPs...)
	if e, known := c.entries.Get(mesh.SettingsKey); known && e.settings != nil {
		next.trust.onlyTLS13 = e.settings.OnlyTLS13
		next.trust.cipherSuites = e.settings.CipherSuites
	}
	// Any resource may depend on these inputs. Version 0 makes the catalog return all its entries.
	if s.style == nil || !s.style.equal(next) || !reflect.DeepEqual(client, o.client) || !o.sameProviders(policies) {
		s.style = next
		s.version = 0
		o.client = client
		o.trust = next.trust
	}
	if o.policies != policies {
		o.policies = policies
		s.ownStale = true
		o.modes.set(&policies.Set().Peer)
	}
	u, changed.catalog = c.entries.Since(s.version)
	// The catalog may learn the cluster's name late, and the view of each destination depends on it.
	if cluster := c.clusterName(); cluster != o.client.Cluster {
		o.client.Cluster = cluster
		if !u.Full {
			u, changed.catalog = c.entries.Since(0)
		}
	}
	s.version = u.Version
	return u, changed
}

// sameProviders reports whether some policies have the ext_authz providers of the current ones.
func (o *own) sameProviders(next *policy.Effective) bool {
	return o.policies == next || reflect.DeepEqual(o.policies.Set().Mesh.Providers, next.Set().Mesh.Providers)
}

// follow applies changes of the catalog, and calls differ for each destination whose resources may have changed.
func (s *stream) follow(u notify.Update[*entry], differ func(old, next *resources)) {
	o := &s.own
	previous := s.sent
	if u.Full {
		s.sent = make(map[key]*resources, len(u.Put))
		s.ownStale = true
		clear(o.related)
	}
	// set records the resources that the proxy gets for a destination, and keeps o.related current. It takes the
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
		if d != nil && o.relates(d) {
			s.ownStale = s.ownStale || !o.unaffected(o.related[name], d)
			o.related[name] = d
		} else if o.related[name] != nil {
			delete(o.related, name)
			s.ownStale = true
		}
	}
	for name, e := range u.Put {
		switch {
		case e.settings != nil:
			o.settings = *e.settings
			s.ownStale = true
		// Only these need a destination's shared resources. A proxy with capture gets the others by dial target.
		case o.dials(name), o.serves(e.destination), s.demand != nil && e.destination.DialedByName():
			set(name, e.destination, e.resourcesFor(o.client, s.style))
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
		all := slices.Clone(ofType(s.ownSent))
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

// wanted returns the changed endpoint sets that the proxy subscribes to, and those that it has just asked for. The name
// of an earlier version of a cluster gets no answer, so that version keeps its endpoints.
func (s *stream) wanted(changed []*resource) (out []*resource) {
	if len(s.asked) > 0 {
		seen := make(map[*resource]bool, len(changed))
		for _, r := range changed {
			seen[r] = true
		}
		for _, asked := range s.asked {
			owner := s.sent[asked.destination]
			if target := s.targets()[asked.destination]; target != nil {
				owner = target.resources
			}
			if owner == nil {
				continue
			}
			r := collect.Find(owner.endpoints, func(r *resource) bool { return keyOf(r.Name) == asked.name })
			if r != nil && !seen[r] {
				seen[r] = true
				changed = append(changed, r)
			}
		}
		s.asked = nil
	}
	return slices.DeleteFunc(changed, func(r *resource) bool {
		_, subscribed := slices.BinarySearch(s.subscribed, keyOf(r.Name))
		return !subscribed
	})
}

// accepted reports whether the proxy has answered its clusters and listeners, and has those that it cannot do without.
func (s *stream) accepted() bool {
	rejected := func(r *resource) bool { return s.listeners.rejected[r.Name] != "" }
	return s.clusters.started && s.listeners.started && len(s.clusters.unanswered)+len(s.listeners.unanswered) == 0 &&
		!slices.ContainsFunc(s.ownSent.listeners, rejected)
}

func (s *stream) name() string { return s.own.client.Namespace + "/" + s.own.name }
