package naming

import (
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/trust"
)

const kindRule Kind = "rule"

// maxProblems limits the problems reported for one object.
const maxProblems = 20

// source is an object that contributes identities to services: a Service, an EndpointSlice, a ServiceEntry or a rule.
type source struct {
	kind      Kind
	space     *space // nil for a rule
	name      string
	live      bool            // false for a slice whose Service is missing or an ExternalName
	listing   bool            // true for a slice whose Service has no selector
	targets   []*serviceState // services that it contributes to
	refused   []*serviceState // services that it refers to but may not contribute to
	fixed     []trust.ID      // identities that it lists explicitly
	qualified []trust.ID      // those of fixed that are written with a trust domain
	selector  []label
	anchor    label    // the selector label under which it is indexed
	classes   []*class // classes that the selector matches
	refs      []ref    // of a slice
	tallies   tallies  // this source's reference count for each identity
	problems  []string
	object    Object // as received; for a slice, only its service and Endpoints
	broken    bool   // a later version was unreadable
	epoch     uint32 // the cluster's epoch when it was last put
	links     int    // how much of the namespace's maxLinks it uses
}

// ref is an endpoint's pod.
type ref struct {
	pod *pod
	uid UID
}

// is reports whether r refers to the same pod as o.
func (r ref) is(o PodRef) bool { return r.pod.name == o.Name && r.uid == o.UID && o.Namespace == "" }

// register registers a new source with its services. Its selector and endpoints are added afterwards.
func (s *source) register() {
	for _, t := range slices.Concat(s.targets, s.refused) {
		t.sources = append(t.sources, s)
	}
	if s.live {
		s.define(1)
	}
	for _, id := range s.fixed {
		s.count(id, 1)
	}
}

// unregister unregisters a source. Its selector and endpoints must have been removed.
func (s *source) unregister() {
	for _, id := range s.fixed {
		s.count(id, -1)
	}
	if s.live {
		s.define(-1)
	}
	for _, t := range slices.Concat(s.targets, s.refused) {
		t.sources = slices.DeleteFunc(t.sources, func(o *source) bool { return o == s })
		t.engine.touch(t)
	}
}

// define adjusts the targets' definition counts. An EndpointSlice does not define a service.
func (s *source) define(by int) {
	if s.kind == KindSlice {
		return
	}
	for _, t := range s.targets {
		t.define(by)
	}
}

// count adjusts the source's reference count for an identity. Its services are told only when that count leaves or
// reaches zero, so each counts the source once.
func (s *source) count(id trust.ID, by int32) {
	before, after := s.tallies.add(id, by, false)
	if !s.live || (before == 0) == (after == 0) {
		return
	}
	for _, t := range s.targets {
		s.countIn(t, id, int32(cmp.Compare(by, 0)))
	}
}

// setLive enables or disables a slice.
func (s *source) setLive(live bool) {
	if s.live == live {
		return
	}
	s.live = live
	by := int32(-1)
	if live {
		by = 1
	}
	for _, t := range s.tallies {
		for _, target := range s.targets {
			s.countIn(target, t.id, by)
		}
	}
}

// follow adds the identity of an endpoint's pod if by is 1, or removes it if by is -1.
func (s *source) follow(r ref, by int32) {
	if id, ok := r.names(); ok {
		s.count(id, by)
	}
}

// names returns the identity of an endpoint's pod, if the pod's UID still matches.
func (r ref) names() (trust.ID, bool) {
	if r.pod.class == nil || (r.uid != 0 && r.uid != r.pod.uid) {
		return trust.ID{}, false
	}
	return r.pod.class.id, !r.pod.class.id.IsZero()
}

// selects joins the source to the existing classes that its selector matches, and indexes the selector for future ones.
func (s *source) selects() {
	if len(s.selector) == 0 {
		return
	}
	sp := s.space
	s.anchor = leastUsed(sp.selectors, s.selector)
	sp.selectors[s.anchor] = append(sp.selectors[s.anchor], s)
	for _, c := range sp.byLabel[leastUsed(sp.byLabel, s.selector)] {
		if covers(c.labels, s.selector) {
			c.join(s)
		}
	}
}

// leastUsed returns the first label of a selector with the shortest list in an index.
func leastUsed[T any](index map[label][]T, selector []label) label {
	return slices.MinFunc(selector, func(a, b label) int { return len(index[a]) - len(index[b]) })
}

// forget reverses selects: it removes the selector from the index, and the identities of the classes that it matched.
func (s *source) forget() {
	if len(s.selector) == 0 {
		return
	}
	sp := s.space
	without(sp.selectors, s.anchor, s)
	for _, c := range s.classes {
		c.sources = slices.DeleteFunc(c.sources, func(o *source) bool { return o == s })
		if !c.id.IsZero() {
			s.count(c.id, -1)
		}
	}
	s.classes = nil
}
