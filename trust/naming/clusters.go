package naming

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// This file keeps the identities of each cluster apart, so that no cluster can add one to another cluster's service.
// With several clusters, a service has one part for each cluster that gives it identities, and one for the rules. A
// part is a serviceState of its own.

// LookupIn returns the identities that may serve a service, for the clients of one cluster. If that cluster, or the
// shared one, gives the service identities, they get only those and the rules' identities. Otherwise they get those of
// all clusters. The result is trust.NamingUnread while their cluster has not synced, or while the list is empty and
// another cluster has not synced.
func (e *Engine) LookupIn(cluster, service string) ([]trust.ID, trust.NamingStanding) {
	if !e.several {
		return e.config.Naming.Lookup(service)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	ids, standing := e.config.Naming.Lookup(service)
	c := e.clusters[cluster]
	ownUnread := c != nil && !c.synced()
	mayBeInUnread := e.unread > 0 && len(ids) == 0
	if standing == trust.NamingUnread || ownUnread || mayBeInUnread {
		return nil, trust.NamingUnread
	}
	if own, declared := e.services[service].listIn(c); declared && standing == trust.NamingKnown {
		return own, standing
	}
	return ids, standing
}

// InheritsIn reports whether a cluster's clients can have a service's identity only from the list of all clusters. The
// answer is also right for an identity from an earlier LookupIn.
func (e *Engine) InheritsIn(cluster, service, id string) bool {
	if !e.several {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	own, declared := e.services[service].listIn(e.clusters[cluster])
	return !declared || !slices.ContainsFunc(own, func(x trust.ID) bool { return x.String() == id })
}

// listIn returns the identities that cluster c, the shared cluster and the rules give a service. declared reports
// whether one of those clusters gives any. s and c may be nil.
func (s *serviceState) listIn(c *Cluster) (ids []trust.ID, declared bool) {
	if s == nil || c == nil {
		return nil, false
	}
	for _, p := range s.parts {
		if p.cluster == nil || p.cluster == c || p.cluster.shared {
			ids = append(ids, p.list...)
			declared = declared || (p.cluster != nil && len(p.list) > 0)
		}
	}
	slices.SortFunc(ids, trust.CompareIDs)
	ids = slices.Compact(ids)
	return ids[:min(len(ids), maxListed)], declared
}

// Conflicts describes, in sorted lines, each service for which a cluster's clients reject an identity that another
// cluster gives it.
func (e *Engine) Conflicts() (all []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.services {
		for _, p := range s.parts {
			if p.cluster == nil || p.cluster.shared || len(s.parts) == 1 {
				continue
			}
			own, _ := s.listIn(p.cluster)
			rejected := func(t tally) bool {
				_, found := slices.BinarySearchFunc(own, t.id, trust.CompareIDs)
				return t.n > 0 && !found
			}
			if i := slices.IndexFunc(s.tallies, rejected); i >= 0 && len(p.list) > 0 {
				all = append(all, fmt.Sprintf("the clients of %s in cluster %s reject %s", s.name, p.cluster.name,
					s.tallies[i].id))
			}
		}
	}
	slices.Sort(all)
	return all
}

// Proceed makes an engine with several clusters stop waiting for all of them to sync. Lists are then published once the
// shared cluster and any other one have synced.
func (e *Engine) Proceed() { e.change(func() { e.partial = e.several }) }

// synced reports whether every kind of the cluster has synced.
func (c *Cluster) synced() bool { return len(c.read) >= len(Kinds) }

// progress reports whether lists are published and, if so, how many clusters have synced.
func (e *Engine) progress() (synced int, publishes bool) {
	if e.unread == 0 || !e.partial {
		return len(e.clusters), e.unread == 0
	}
	for _, c := range e.clusters {
		if c.synced() {
			synced++
			publishes = publishes || !c.shared
		} else if c.shared {
			return 0, false
		}
	}
	return synced, publishes
}

// countIn adjusts the number of sources that give service t an identity. With several clusters, it also adjusts the
// count in the part of the source's cluster.
func (s *source) countIn(t *serviceState, id trust.ID, by int32) {
	t.count(id, by)
	if !t.engine.several {
		return
	}
	var c *Cluster
	if s.space != nil {
		c = s.space.cluster
	}
	p := t.part(c)
	if p == nil {
		p = &serviceState{engine: t.engine, name: t.name, whole: t, cluster: c}
		t.parts = append(t.parts, p)
	}
	p.count(id, by)
}

// part returns a cluster's part of a service, or nil.
func (s *serviceState) part(c *Cluster) *serviceState {
	return collect.Find(s.parts, func(p *serviceState) bool { return p.cluster == c })
}

// countedIn returns the number of identities that count towards a cluster's limit for the service.
func (s *serviceState) countedIn(c *Cluster) int {
	if !s.engine.several {
		return s.counted
	} else if p := s.part(c); p != nil {
		return p.counted
	}
	return 0
}

// rebuildParts rebuilds the lists of the parts that were touched, and reports whether any has changed.
func (s *serviceState) rebuildParts(now time.Time) (changed bool) {
	s.parts = slices.DeleteFunc(s.parts, func(p *serviceState) bool {
		if p.dirty {
			p.dirty = false
			s.engine.updateGrace(p, now)
			ids, _ := p.identities()
			changed = changed || !slices.Equal(ids, p.list)
			p.list = ids
		}
		return p.empty()
	})
	return changed
}
