package naming

import (
	"fmt"
	"hash/maphash"
	"net/netip"
	"slices"
)

// This file finds the pods behind the Endpoints of a Service without a selector.

// address is an 8-byte hash of an IP address, which saves memory because each pod has two. It is zero for none.
type address uint64

func addressOf(a netip.Addr) address {
	if !a.IsValid() {
		return 0
	}
	return address(maphash.Comparable(uidSeed, a) | 1)
}

// listing is a way for an endpoint to name a pod: by its namespace and address, or also by its name and UID.
type listing struct {
	pod     PodRef
	address address
}

// listings appends the listings that name the pod, if it has an identity. A pod on the host's network has its node's
// address, so that address alone does not name it.
func (p *pod) listings(all []listing) []listing {
	if p == nil || p.class == nil || p.class.id.IsZero() {
		return all
	}
	for _, a := range p.addresses {
		if a != 0 && !p.hostNetwork {
			all = append(all, listing{PodRef{Namespace: p.class.space.name}, a})
		}
		if a != 0 && p.uid != 0 {
			all = append(all, listing{PodRef{p.class.space.name, p.name, p.uid}, a})
		}
	}
	return all
}

// countListed adds the pod's identity to the slices that list it if by is 1, or removes it if by is -1.
func (p *pod) countListed(by int32) {
	for _, l := range p.listings(make([]listing, 0, 4)) {
		for _, s := range p.class.space.cluster.listed[l] {
			s.count(p.class.id, by)
		}
	}
}

// listingOf returns how an endpoint names its pod. Without a targetRef, it means an address in the slice's namespace.
func (s *source) listingOf(e Endpoint) listing {
	if e.Pod.Name == "" {
		e.Pod = PodRef{Namespace: s.space.name}
	}
	return listing{e.Pod, addressOf(e.Address)}
}

// resolve returns the listings of a slice's Endpoints, and the pods that each names. It searches the namespace, because
// an index by address would cost memory for every pod.
func (s *source) resolve() map[listing][]*pod {
	found := map[listing][]*pod{}
	bare := false
	for _, e := range s.object.(*Slice).Endpoints {
		l := s.listingOf(e)
		found[l] = nil
		if e.Pod.Name == "" {
			bare = true
		} else if other := s.space.cluster.spaces[e.Pod.Namespace]; other != nil {
			if p := other.pods.Get(e.Pod.Name); slices.Contains(p.listings(nil), l) {
				found[l] = []*pod{p}
			}
		}
	}
	if !bare {
		return found
	}
	for p := range s.space.pods.All() {
		for _, l := range p.listings(make([]listing, 0, 4)) {
			if pods, wanted := found[l]; wanted && l.pod.Name == "" {
				found[l] = append(pods, p)
			}
		}
	}
	return found
}

// setListing turns on or off whether a slice's Endpoints add identities. It is on while its Service has no selector.
func (s *source) setListing(on bool) {
	if s.listing == on {
		return
	}
	s.listing = on
	listed := s.space.cluster.listed
	for l, pods := range s.resolve() {
		by := int32(1)
		if on {
			listed[l] = append(listed[l], s)
		} else {
			without(listed, l, s)
			by = -1
		}
		for _, p := range pods {
			s.count(p.class.id, by)
		}
	}
}

// reported returns the problems to show for a source. A slice's only problem is that it names pods of other namespaces,
// and that is allowed if its Service has no selector.
func (s *source) reported() []string {
	if s.listing {
		return nil
	}
	return s.problems
}

// listed adds the reasons that a slice's Endpoints contribute, and says why the others add no identity.
func (w *why) listed(s *source) {
	found := s.resolve()
	for _, e := range s.object.(*Slice).Endpoints {
		endpoint := s.title() + ": endpoint " + e.Address.String()
		pods := found[s.listingOf(e)]
		for _, p := range pods {
			w.because(p.class.id, endpoint+" is pod "+p.class.space.name+"/"+p.name)
		}
		lacks := "no pod without hostNetwork in namespace " + s.space.name + " has that address"
		if e.Pod.Name != "" {
			lacks = fmt.Sprintf("no pod %.63s/%.253s has that address and that UID", e.Pod.Namespace, e.Pod.Name)
		}
		if len(pods) == 0 && len(w.wrong) < maxProblems {
			w.wrong = append(w.wrong, endpoint+" adds no identity: "+lacks)
		}
	}
}
