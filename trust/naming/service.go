package naming

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// serviceState is the state of one service, merged over all clusters and rules.
type serviceState struct {
	engine  *Engine
	name    string
	defs    int          // number of objects that define the service
	tallies tallies      // number of sources for each identity
	counted int          // tallies that are not zero
	leaving []graceEntry // the identities in their grace period
	sources []*source    // objects that refer to the service, including unauthorized ones, for Why
	dirty   bool         // the list must be rebuilt

	listed bool       // whether the service is in the index
	list   []trust.ID // the list that was built last

	// With several clusters, a service has a part for each cluster that gives it identities, and one for the rules. A
	// part uses only the fields that concern identities and grace periods.
	parts   []*serviceState
	whole   *serviceState // for a part, the service that it belongs to; otherwise nil
	cluster *Cluster      // for a part, its cluster; nil for the part of the rules
}

// graceEntry is an identity in its grace period.
type graceEntry struct {
	id    trust.ID
	until time.Time
}

// known reports whether the service belongs in the index: an object defines it, or an identity is in its grace period.
func (s *serviceState) known() bool { return s.defs > 0 || len(s.leaving) > 0 }

// empty reports whether nothing refers to the service any more, so that it can be deleted.
func (s *serviceState) empty() bool {
	return s.defs == 0 && len(s.tallies) == 0 && len(s.leaving) == 0 && len(s.sources) == 0 && len(s.parts) == 0
}

// count adjusts the number of sources of an identity. The list is rebuilt only if that number leaves or reaches zero.
func (s *serviceState) count(id trust.ID, by int32) {
	if before, after := s.tallies.add(id, by, true); (before == 0) != (after == 0) {
		s.counted += cmp.Compare(by, 0)
		s.engine.touch(s)
	}
}

// define adjusts the number of objects that define the service.
func (s *serviceState) define(by int) {
	s.defs += by
	s.engine.touch(s)
}

// identities returns the authorized identities and their aliases, sorted, and whether the list was truncated.
func (s *serviceState) identities() (ids []trust.ID, cut bool) {
	for _, t := range s.tallies {
		if t.n > 0 {
			ids = append(ids, s.engine.config.Identities.Aliases(t.id)...)
		}
	}
	for _, l := range s.leaving {
		ids = append(ids, s.engine.config.Identities.Aliases(l.id)...)
	}
	slices.SortFunc(ids, trust.CompareIDs)
	ids = slices.Compact(ids)
	if len(ids) > maxListed {
		return slices.Clone(ids[:maxListed]), true
	}
	return slices.Clip(ids), false
}

// publish rebuilds the list and reports whether it differs from the one in the index.
func (s *serviceState) publish() (c trust.NamingChange, differs bool) {
	if !s.known() {
		differs = s.listed
		s.listed = false
		s.list = nil
		return trust.NamingChange{Service: s.name, Gone: true}, differs
	}
	ids, _ := s.identities()
	if s.listed && slices.Equal(ids, s.list) {
		return c, false
	}
	s.listed = true
	s.list = ids
	return trust.NamingChange{Service: s.name, IDs: ids}, true
}

// tally is the reference count of an identity.
type tally struct {
	id   trust.ID
	n    int32
	held bool // it was published, so it gets a grace period
}

// tallies is a slice because a service runs under few service accounts.
type tallies []tally

// of returns the count of an identity.
func (ts tallies) of(id trust.ID) int32 {
	for i := range ts {
		if ts[i].id == id {
			return ts[i].n
		}
	}
	return 0
}

// add adjusts a count, and returns it before and after. An entry that reaches zero is removed, unless keep is set.
func (ts *tallies) add(id trust.ID, by int32, keep bool) (before, after int32) {
	for i := range *ts {
		if t := &(*ts)[i]; t.id == id {
			before = t.n
			after = t.n + by
			t.n = after
			if after == 0 && !keep {
				*ts = slices.Delete(*ts, i, i+1)
			}
			return before, after
		}
	}
	*ts = append(*ts, tally{id: id, n: by})
	return 0, by
}
