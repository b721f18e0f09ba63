package naming

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
)

// Limits on what the objects of one namespace make the engine hold. Hosts, identities and selected pods multiply, so
// limits on single objects are not enough. An identity that is refused cannot serve, so the limits fail closed.
const (
	// maxLinks limits the links of a namespace. A link is a pair of a service and a listed identity, or of a service
	// and a selected class of pods.
	maxLinks = 200_000
	// hostLinks is the number of links that a host of a ServiceEntry counts as.
	hostLinks = 8
	// maxCounted is the number of identities at which a service takes no more from lists and selectors. It exceeds
	// maxListed, so that below it the truncation does not depend on the order of events.
	maxCounted = 2 * maxListed
	// maxGraces limits the running grace periods.
	maxGraces = 50_000
)

var overLimit = fmt.Sprintf("some of its identities are ignored: the namespace has more than %d pairs of a service "+
	"and an identity, or a service has more than %d identities", maxLinks, maxCounted)

// PairsUsage returns the pairs of a service and an identity that the fullest namespace has, and their limit.
func (e *Engine) PairsUsage() (used, limit int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.clusters {
		used = max(used, int64(c.links.Fullest().Count))
	}
	return used, maxLinks
}

// admit reserves links for a source. If a limit is reached, it records the source as starved and returns false. The
// objects here have no creation time to rank them by, so existing links stay: a service that is being served never
// loses an identity to another.
func (s *source) admit(links int) bool {
	sp := s.space
	// Only a full service of the source's own namespace counts. Otherwise a tenant could fill its service to starve a
	// ServiceEntry of the root namespace that also names the services of others.
	full := func(t *serviceState) bool { return t.countedIn(sp.cluster) >= maxCounted && t.namespace() == sp.name }
	if !slices.ContainsFunc(s.targets, full) && sp.cluster.links.Take(sp.name, quota.Cost{Count: links}) {
		s.links += links
		return true
	}
	if !sp.starved[s] {
		s.problems = append(s.problems, overLimit)
	}
	sp.starved = collect.Put(sp.starved, s, true)
	return false
}

// admitFixed drops the identities that a new source lists, unless they fit.
func (s *source) admitFixed() {
	if links := len(s.fixed) * len(s.targets); links > 0 && !s.admit(links) {
		s.fixed = nil
		s.qualified = nil
	}
}

// joinCost returns the links that the source needs for each class that it selects.
func (s *source) joinCost() int { return max(len(s.targets), 1) }

// release returns links that admit has reserved.
func (s *source) release(links int) {
	s.space.cluster.links.Release(s.space.name, quota.Cost{Count: links})
	s.links -= links
}

// halfFree reports whether the namespace uses at most half of maxLinks.
func (sp *space) halfFree() bool {
	return sp.cluster.links.Fits(sp.name, quota.Cost{Count: maxLinks / 2})
}

// readmit adds the starved sources again once half of the limits is free. The margin keeps a namespace that stays near
// a limit from repeating that work for each change.
func (sp *space) readmit() {
	if len(sp.starved) == 0 || !sp.halfFree() {
		return
	}
	crowded := func(t *serviceState) bool { return t.countedIn(sp.cluster) > maxCounted/2 && t.namespace() == sp.name }
	byName := func(a, b *source) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.kind, b.kind)) }
	for _, s := range slices.SortedFunc(maps.Keys(sp.starved), byName) {
		if !sp.halfFree() || s.broken || slices.ContainsFunc(s.targets, crowded) {
			continue
		}
		sp.remove(s)
		switch o := s.object.(type) {
		case *Service:
			sp.setService(o)
			sp.services[s.name].epoch = s.epoch // a running Replace may not list it
		case *Entry:
			sp.setEntry(o)
			sp.entries[s.name].epoch = s.epoch
		}
	}
}

// namespace returns the namespace in the service's name.
func (s *serviceState) namespace() string {
	namespace, _, _ := strings.Cut(s.name, "/")
	return namespace
}

// graceKey names what shares maxGraces: the services of a namespace, or their parts in one cluster.
type graceKey struct {
	namespace string
	cluster   *Cluster
}

func (s *serviceState) graceKey() graceKey { return graceKey{s.namespace(), s.cluster} }

// admitGrace reserves a grace period for an identity of a service, if there is room.
func (e *Engine) admitGrace(s *serviceState) bool {
	return len(s.leaving) < maxListed && e.graces.Take(s.graceKey(), quota.Cost{Count: 1})
}

// releaseGrace reverses admitGrace.
func (e *Engine) releaseGrace(s *serviceState) { e.graces.Release(s.graceKey(), quota.Cost{Count: 1}) }
