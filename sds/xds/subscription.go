package xds

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/text"
)

// Entry is the protocol state of one subscribed name. A service embeds it in a struct with its own state.
type Entry struct {
	Explicit bool      // subscribed to by name, not only through the wildcard
	Reported bool      // the client has been told that the resource does not exist
	Sent     *Resource // the last one sent; nil before the first and after a removal
}

func (e *Entry) protocol() *Entry { return e }

// entry is a pointer to a struct that embeds Entry.
type entry interface{ protocol() *Entry }

// Owner is the service's side of a Subscription. E is its state for one name, and R is what it records about each
// resource of a response until the client answers. The Subscription calls these methods synchronously. They are in
// sds/subscription.go for secrets, and in mesh/ecds/subscription.go for policies.
type Owner[E entry, R any] interface {
	// OnSubscribe returns the entry for a new name.
	OnSubscribe(name string) E
	// OnResubscribe reports that a delta request repeated a name. Its resource will be sent again.
	OnResubscribe(e E)
	// OnUnsubscribe reports that a name is about to be removed.
	OnUnsubscribe(name string, e E)
	// OnRestore reports that the client has e.Sent.Version from an earlier stream (initial_resource_versions).
	OnRestore(e E)
	// OnUpdate reports that the names of a request have been applied, and whether it subscribed to any.
	OnUpdate(subscribed bool)
	// OnAnswer reports the first answer to a response: an ACK if nack is nil. A rejected version is not sent again.
	OnAnswer(sent []R, nack *rpcstatus.Status)
}

// Subscription is the protocol state of one resource type on one stream. It is not safe for concurrent use: the owner
// guards it with the lock that guards its own state.
type Subscription[E entry, R any] struct {
	Node  string // the client's node ID, which is self-reported
	Names map[string]E
	// Resumed is set if a state-of-the-world client has resources from an earlier stream. It does not say which.
	Resumed bool

	typ      *Type
	owner    Owner[E, R]
	started  bool // a request has been applied
	named    bool // a request has listed a name; from then on an empty list means none instead of all
	wildcard bool
	due      bool // the names have changed since the last state-of-the-world response
	flights  Flights[R]
	bytes    int // of the names, and of the versions from an earlier stream
}

// entryBytes is roughly what an entry takes beyond its name.
const entryBytes = 256

// Bytes returns the memory that the client has made the subscription keep.
func (s *Subscription[E, R]) Bytes() int { return s.bytes }

// NewSubscription returns a subscription without names.
func NewSubscription[E entry, R any](t *Type, owner Owner[E, R]) *Subscription[E, R] {
	return &Subscription[E, R]{Names: map[string]E{}, typ: t, owner: owner}
}

// Wildcard reports whether the client subscribes to all resources. The owner then adds their names with Add.
func (s *Subscription[E, R]) Wildcard() bool { return s.wildcard }

// Identify records the node ID, which a client need only send in its first request.
func (s *Subscription[E, R]) Identify(node *corev3.Node) {
	if s.Node == "" {
		s.Node = text.Clip(node.GetId(), s.typ.MaxNodeID)
	}
}

// Handle applies a state-of-the-world request. An error is a gRPC status that must close the stream.
func (s *Subscription[E, R]) Handle(r *discoveryv3.DiscoveryRequest) error {
	if err := s.typ.CheckURL(r.GetTypeUrl()); err != nil {
		return err
	}
	s.Identify(r.GetNode())
	s.Resumed = s.Resumed || (!s.started && r.GetVersionInfo() != "")
	if nonce := r.GetResponseNonce(); nonce != "" && s.started { // a first request may have an old nonce
		if !s.answer(nonce, r.GetErrorDetail(), true) {
			return nil // stale: the client repeats its names when it answers the latest response
		}
	}
	return s.Replace(r.GetResourceNames())
}

// Replace sets the subscribed names to those of a state-of-the-world request or a Fetch call.
func (s *Subscription[E, R]) Replace(names []string) error {
	if err := s.typ.checkCount(names); err != nil {
		return err
	}
	if err := s.typ.checkLengths(names); err != nil {
		return err
	}
	s.named = s.named || len(names) > 0
	wildcard := s.typ.Wildcard && !s.named
	wanted := make(map[string]bool, len(names))
	for _, name := range names {
		if s.typ.isWildcard(name) {
			wildcard = true
		} else {
			wanted[name] = true
		}
	}
	s.due = s.due || !s.started || wildcard != s.wildcard
	s.started = true
	for name, e := range s.Names {
		if e.protocol().Explicit && !wanted[name] {
			s.Remove(name)
			s.due = true
		}
	}
	s.setWildcard(wildcard)
	subscribed := false
	for name := range wanted {
		if e := s.Add(name).protocol(); !e.Explicit {
			e.Explicit = true
			subscribed = true
			s.due = true
		}
	}
	s.owner.OnUpdate(subscribed)
	return nil
}

// HandleDelta applies a delta request. An error is a gRPC status that must close the stream.
func (s *Subscription[E, R]) HandleDelta(r *discoveryv3.DeltaDiscoveryRequest) error {
	if err := s.typ.CheckURL(r.GetTypeUrl()); err != nil {
		return err
	}
	s.Identify(r.GetNode())
	if nonce := r.GetResponseNonce(); nonce != "" {
		s.answer(nonce, r.GetErrorDetail(), false)
	}
	names := r.GetResourceNamesSubscribe()
	if err := s.typ.checkCount(names); err != nil && s.typ.LimitDeltaRequests {
		return err
	}
	if err := s.typ.checkLengths(names); err != nil {
		return err
	}
	first := !s.started
	s.started = true
	if first && len(names) == 0 {
		s.wildcard = s.typ.Wildcard
	}
	for _, name := range r.GetResourceNamesUnsubscribe() {
		if s.typ.isWildcard(name) {
			s.setWildcard(false)
		} else {
			s.Remove(name)
		}
	}
	for _, name := range names {
		if err := s.subscribe(name); err != nil {
			return err
		}
	}
	if first {
		s.restore(r.GetInitialResourceVersions())
	}
	s.owner.OnUpdate(len(names) > 0)
	return nil
}

// subscribe applies one name of a delta request. A repeated name is answered again, because the client may have
// dropped the resource.
func (s *Subscription[E, R]) subscribe(name string) error {
	if s.typ.isWildcard(name) {
		s.wildcard = true
		return nil
	}
	_, repeated := s.Names[name]
	e := s.Add(name)
	p := e.protocol()
	p.Explicit = true
	p.Reported = false
	if p.Sent != nil {
		p.Sent = &Resource{Name: name, Packed: p.Sent.Packed} // without a version, it differs from any resource
	}
	if repeated {
		s.owner.OnResubscribe(e)
	}
	if len(s.Names) > s.typ.MaxNames {
		return status.Errorf(codes.InvalidArgument, "stream subscribes to more than %d resource names", s.typ.MaxNames)
	}
	return nil
}

// restore records the versions that the client kept from an earlier stream, so that they are not sent again.
func (s *Subscription[E, R]) restore(versions map[string]string) {
	for name, version := range versions {
		s.bytes += len(version)
		if e, ok := s.Names[name]; ok {
			e.protocol().Sent = &Resource{Name: name, Version: version}
			s.owner.OnRestore(e)
		} else if s.wildcard && len(s.Names) < s.typ.MaxNames && len(name) <= s.typ.MaxNameLen {
			s.Add(name).protocol().Sent = &Resource{Name: name, Version: version}
		}
	}
}

// answer passes an ACK or NACK to the owner. It returns false if the nonce is stale.
func (s *Subscription[E, R]) answer(nonce string, nack *rpcstatus.Status, latestOnly bool) bool {
	sent, ok := s.flights.Land(nonce, latestOnly)
	if sent != nil {
		s.owner.OnAnswer(sent, nack)
	}
	return ok
}

// setWildcard turns the wildcard on or off. Turning it off removes the names that only the wildcard covered.
func (s *Subscription[E, R]) setWildcard(on bool) {
	s.wildcard = on
	for name, e := range s.Names {
		if !on && !e.protocol().Explicit {
			s.Remove(name)
		}
	}
}

// Add returns the entry for a name, creating it if necessary.
func (s *Subscription[E, R]) Add(name string) E {
	e, ok := s.Names[name]
	if !ok {
		e = s.owner.OnSubscribe(name)
		s.Names[name] = e
		s.bytes += entryBytes + len(name)
	}
	return e
}

// Remove removes a name, if it is present.
func (s *Subscription[E, R]) Remove(name string) {
	if e, ok := s.Names[name]; ok {
		s.owner.OnUnsubscribe(name, e)
		delete(s.Names, name)
		s.bytes -= entryBytes + len(name)
	}
}

// Clear removes all names. The owner calls it when the stream closes.
func (s *Subscription[E, R]) Clear() {
	for name := range s.Names {
		s.Remove(name)
	}
}
